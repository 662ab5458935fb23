"""Small files cannot cost the reader much: limits on headers, fields and columns."""

import csv
import gzip
import io
import random
import tarfile
import tracemalloc
import zipfile
from collections.abc import Callable
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import feather, parquet

from pubsub_cluster import Engine, read_batches, read_subscriptions
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers import Reader, archives, columns, streams
from pubsub_cluster.readers.formats import csv_rows
from pubsub_cluster.readers.rules import yaml_text
from tests.readers.reading import Read, tarred, zipped

pytestmark = pytest.mark.long

EVENT = b'{"x": 1}\n'


def wide_csv(names: list[str], row_count: int = 2) -> str:
    return ",".join(names) + ("\n" + ",".join("2" * len(names))) * row_count


def wide_file(kind: str, names: list[str]) -> io.BytesIO:
    file = io.BytesIO(wide_csv(names).encode() if kind == "csv" else b"")
    if kind != "csv":
        write = parquet.write_table if kind == "parquet" else feather.write_feather
        write(pa.table({name: [2, 2] for name in names}), file)
    file.seek(0)
    return file


def peak_bytes(work: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("line", ["a\n", 'a""\n', '",b,"\n'])
def test_an_open_quote_is_not_parsed_again_and_again(line: str, monkeypatch: pytest.MonkeyPatch) -> None:
    parse, calls = csv_rows.CsvParser.rows, []
    monkeypatch.setattr(csv_rows.CsvParser, "rows", lambda *given: calls.append(None) or parse(*given))
    read = Read('x,y\n1,2\n1,"' + line * ((18 << 20) // len(line)), "data.csv")
    assert read.events == [{"x": 1, "y": 2}] and "the row on line 3 is too long" in read.errors
    assert len(calls) <= 1


@pytest.mark.parametrize("arrow", [False, True])
@pytest.mark.parametrize("separator", [",", ", ", "|", "\t"])
def test_rows_do_not_depend_on_where_chunks_end(
    separator: str, arrow: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    rng = random.Random(44)

    def cell() -> str:
        text = "".join(rng.choices(["a", '""', "\n", "\n", separator], k=rng.randrange(12)))
        return rng.choice([f'"x{text}"', f'"x{text}"', "bare", 'in"side'])

    text = "\n".join([separator.join("abc"), *(separator.join(cell() for _ in "abc") for _ in range(150))])
    reader = csv.reader(io.StringIO(text), delimiter=separator[0], skipinitialspace=len(separator) > 1)
    header, *rows = [(reader.line_num + 1, dict(zip("abc", cells, strict=True))) for cells in reader]
    monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", 9)
    monkeypatch.setattr(csv_rows, "ARROW_SIZE_BYTES_MIN", 0 if arrow else 1 << 30)
    monkeypatch.setattr("pubsub_cluster.readers.source.SAMPLE_SIZE_BYTES", 20)
    read = Read(text, "data.csv", separator=separator[0], quotes="double", header_line=1, text_columns=["*"])
    assert (read.errors, read.events) == ("", [event for _, event in rows])
    assert read.numbers == [next_line for next_line, _ in (header, *rows[:-1])]


def test_short_rows_are_not_padded_to_a_wide_header() -> None:
    text, reads = wide_csv([f"c{n}" for n in range(2_000)], 0) + "\n1" * 5_000, []
    assert peak_bytes(lambda: reads.append(Read(text, "data.csv", header_line=1))) < 20 << 20
    assert reads[0].events == [{"c0": 1}] * 5_000


@pytest.mark.parametrize("kind", ["csv", "parquet", "arrow"])
def test_a_file_with_more_columns_than_a_batch_is_read_as_rows(kind: str) -> None:
    names = [f"a_long_name_of_the_column_{n:05}" for n in range(4_100)]
    engine = Engine()
    engine.subscribe(f"{names[-1]} = 2")
    assert sum(engine.publish(batch).match_count for batch in read_batches(wide_file(kind, names))) == 2


@pytest.mark.parametrize("kind", ["csv", "parquet", "arrow"])
def test_too_many_columns_or_a_long_name_refuse_the_file(kind: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(columns, "COLUMNS_MAX", 3)
    assert len(Read(wide_file(kind, ["a", "b", "c" * 16_384])).events) == 2
    for names, message in ((list("abcd"), "too many columns; seen 4"), (["a", "b" * 16_385], "is too long")):
        read = Read(wide_file(kind, names))
        assert (read.events, len(read.bad)) == ([], 1) and message in read.errors


def test_refused_w3c_fields_do_not_leave_the_earlier_ones_in_use() -> None:
    read = Read(f"#Fields: a b\n1 2\n#Fields: a {'b' * 20_000}\n3 4\n")
    assert read.events == [{"a": "1", "b": "2"}] and [bad.line for bad in read.bad] == [3, 4]


def test_a_csv_header_may_be_longer_than_the_sample() -> None:
    names = [f"{'question ' * 3}{n}" for n in range(10_000)]
    assert Read(wide_csv(names), "data.csv").events == [dict.fromkeys(names, 2)] * 2


@pytest.mark.parametrize("header", ["name," * 250_000, 'a,"' + "b\n" * 600_000], ids=["wide", "open quote"])
def test_an_endless_csv_header_is_refused(header: str) -> None:
    read = Read(header + "\n1,2\n", "data.csv")
    assert len(read.bad) == 1 and "the CSV header is too long" in read.errors


def test_tables_are_short_where_names_are_long(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(columns, "REPEATED_NAMES_LENGTH_MAX", 2_000_000)
    file = io.BytesIO(wide_csv(["a" * 100, "b" * 100], 40_000).encode())
    blocks = list(Reader(file).blocks(tables=True))
    assert all(len(block.table) == len(block.numbers) <= 10_000 for block in blocks)
    assert [number for block in blocks for number in block.numbers] == list(range(2, 40_002))


@pytest.mark.parametrize("format", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_a_huge_tar_header_ends_the_archive(format: Any) -> None:
    file = io.BytesIO()
    with tarfile.open(fileobj=file, mode="w", format=format) as archive:
        for name, data in (
            ("a" * 5_000, EVENT),
            (".DS_Store", bytes(3 << 20)),
            ("b", EVENT),
            ("c" * (2 << 20), EVENT),
        ):
            entry = tarfile.TarInfo(name)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    read = Read(gzip.compress(file.getvalue(), 1))
    assert len(read.events) == 2 and "the header of a tar member is too large" in read.errors


def test_the_first_and_global_tar_headers_are_limited_too() -> None:
    assert "too large" in Read(tarred({"a" * (2 << 20): EVENT})).errors
    member = tarred({"a": EVENT})[:1_024]
    shared = (tarfile.TarInfo.create_pax_global_header({key: "v" * 600_000}) + member for key in "ab")
    read = Read(b"".join(shared))
    assert len(read.events) == 1 and "too large" in read.errors


def test_the_directory_of_a_packed_zip_file_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(archives, "ZIP_DIRECTORY_BYTES_MAX", 2_000)
    many = zipped({str(n): EVENT for n in range(100)})
    assert len(Read(many).events) == 100
    assert "the directory of the zip file is too large" in Read(gzip.compress(many)).errors
    assert len(Read(gzip.compress(zipped({"a": EVENT * 1_000}))).events) == 1_000


def packed(method: int, data: bytes) -> io.BytesIO:
    with zipfile.ZipFile(file := io.BytesIO(), "w", method) as archive:
        archive.writestr("a.ndjson", data)
    return file


@pytest.mark.parametrize("method", [zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_a_zip_member_is_unpacked_in_pieces(method: int) -> None:
    file = packed(method, (EVENT + b" " * 1_000) * 16_000)
    file.seek(0)
    dictionary_bytes = (8 << 20) * (method == zipfile.ZIP_LZMA)
    assert peak_bytes(lambda: next(iter(Reader(file).blocks()))) < (12 << 20) + dictionary_bytes


@pytest.mark.parametrize("method", [zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_a_zip_member_is_compared_with_its_checksum(method: int) -> None:
    data = bytearray(packed(method, EVENT * 3).getvalue())
    read = Read(bytes(data))
    assert (read.events, read.errors) == ([{"x": 1}] * 3, "")
    data[data.rindex(b"PK\x01\x02") + 16] ^= 1
    assert "Bad CRC-32" in Read(bytes(data)).errors


def test_an_lzma_dictionary_may_have_any_size_up_to_a_limit() -> None:
    data = packed(zipfile.ZIP_LZMA, EVENT).getvalue()
    for size_mib, events in (5, [{"x": 1}]), (1_024, []):
        read = Read(data.replace(b"]\0\0\x80\0", b"]" + (size_mib << 20).to_bytes(4, "little")))
        assert read.events == events and ("limit" in read.errors) == (not events)


def test_a_long_yaml_value_is_refused_before_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(yaml_text, "RECORD_SIZE_MAX", 50_000)
    file = io.BytesIO(b"- expr: a = 1\n" * 5_000 + b'- expr: "' + b"x" * 100_000)
    file.name = "rules.yaml"
    with pytest.raises(EventError, match="line 5001: the next YAML value is too long"):
        list(read_subscriptions(file))
