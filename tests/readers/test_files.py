"""Containers, encodings, JSON layouts, columnar formats and limits."""

import bz2
import gzip
import io
import json
import lzma
import math
import os
import sys
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyarrow import parquet

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.readers import Format, containers, read_events, register_format, source, streams
from pubsub_cluster.readers.formats import registry
from pubsub_cluster.readers.formats.json_cursor import JsonCursor
from tests.readers.reading import Read, tarred, zipped
from tests.support.event_files import written

EVENTS = [{"city": "Berlin", "price": 120.5}, {"city": "Köln", "price": 80}]
TEXTS = {
    "ndjson": "\n".join(json.dumps(each, ensure_ascii=False) for each in EVENTS),
    "array": json.dumps(EVENTS),
    "pretty array": json.dumps(EVENTS, indent=2, ensure_ascii=False),
    "pretty": "\n".join(json.dumps(each, indent=0) for each in EVENTS),
    "concatenated": "".join(map(json.dumps, EVENTS)),
    "csv": "city,price\nBerlin,120.5\nKöln,80\n",
}
PACKERS = {
    "plain": bytes,
    "gzip": lambda data: gzip.compress(data[:9]) + gzip.compress(data[9:]),
    "bz2": bz2.compress,
    "xz": lzma.compress,
    "zstd": lambda data: pa.compress(data, "zstd", asbytes=True),
    "zip": lambda data: zipped({"a/b": data, "__MACOSX/a/._b": b"\0\1"}),
    "nested": lambda data: gzip.compress(tarred({"a.zip": zipped({"b.gz": gzip.compress(data)})})),
}


@pytest.fixture(params=[1 << 20, 3])
def chunk_size(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams, "CHUNK_SIZE_BYTES", request.param)


@pytest.mark.parametrize("packer", PACKERS)
def test_every_format_is_read_in_every_container(packer: str) -> None:
    table = pa.Table.from_pylist(EVENTS)
    binary = [written(table, each) for each in (parquet.ParquetWriter, pa.ipc.new_file, pa.ipc.new_stream)]
    for data in [*map(str.encode, TEXTS.values()), *binary]:
        read = Read(PACKERS[packer](data))
        assert (read.events, read.errors, read.notes) == (EVENTS, "", "")


@pytest.mark.usefixtures("chunk_size")
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1252"])
def test_all_encodings_and_line_ends_are_read(encoding: str) -> None:
    has_mark = bool("".encode(encoding))
    for text in TEXTS.values():
        for end in ("\n", "\r\n", "\r"):
            read = Read(text.replace("\n", end).encode(encoding), encoding=None if has_mark else encoding)
            assert (read.events, read.errors) == (EVENTS, "")


def test_explicit_encoding_and_lone_surrogate_are_handled() -> None:
    assert Read('{"a": "Тест"}'.encode("cp1251"), encoding="cp1251").events == [{"a": "Тест"}]
    read = Read(r'{"a": "x\ud83d"}')
    assert read.events == [{"a": "x\ufffd"}] and "surrogate" in read.notes
    assert not Read(r'{"a": "\ud83d\ude00"}').notes


@pytest.mark.usefixtures("chunk_size")
@pytest.mark.parametrize(
    "first", ['{"a": ', 'cut": 1, "b": 2}', "{", "[1]", "Starting, please wait", '{"a": [']
)
def test_damaged_first_line_does_not_affect_others(first: str) -> None:
    read = Read(first + '\n{"a": 1}\r\n\r\n{"a": 2}')
    assert (read.numbers, [each.line for each in read.bad]) == ([2, 4], [1])


def test_a_long_line_is_skipped(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(source, "LINE_SIZE_BYTES_MAX", 1 << 21)
    read = Read('{"a": 1}\n{"a": "' + "x" * (1 << 22) + '"}\n{"a": 3}\n')
    assert read.numbers == [1, 3]
    assert [(each.line, each.error.limit) for each in read.bad] == [(2, 1 << 21)]


def test_json_may_be_split_at_any_byte() -> None:
    values = [r'{"a": "]\"\u00e4", "b": [true, {}]}', "-12.5e+3", "null", "{\n}"]
    data = ('{"n": 10.5, "x": {"y": [' + " ,\n".join(values) + ']}, "z": []}').encode()
    for size in range(1, 20):
        chunks = (data[i : i + size] for i in range(0, len(data), size))
        assert list(filter(None, JsonCursor(chunks).records(["x", "y"]))) == values


def test_malformed_json_keeps_the_records_before_it() -> None:
    read = Read('[\n{"a": 1},\n{"a": 2,},\n{"a": 3}]')
    assert read.events == [{"a": 1}] and "not valid JSON at line 3" in read.errors


@pytest.mark.parametrize("indent", [None, 1])
def test_wrappers_are_opened_only_on_request(indent: int | None) -> None:
    document = {"meta": {"n": [2]}, "Records": EVENTS}
    text = json.dumps(document, indent=indent)
    assert Read(text).events == [document] and "--records Records" in Read(text).notes
    assert Read(f"{text}\n{text}", records="Records").events == EVENTS * 2
    assert Read(text, wrappers=["Records"]).events == EVENTS
    assert not Read(text, records=".").notes
    assert "no member 'data'" in Read(text, records="data").errors


def test_an_event_after_a_detected_wrapper_is_reported() -> None:
    read = Read('{"Records": [{"a": 1}]}\n{"a": 2}\n', wrappers=["Records"])
    assert read.events == [{"a": 1}] and "no member 'Records'" in read.errors


def test_parquet_values_and_partitions_are_read() -> None:
    columns = {
        "null": [None],
        "at": [datetime(2026, 1, 2, tzinfo=UTC)],
        "day": [date(2026, 1, 2)],
        "money": [Decimal("1.50")],
        "tags": pa.array([[("k", b"v")]], pa.map_(pa.string(), pa.binary())),
        "items": [[{"n": 1}]],
    }
    assert Read(written(pa.table(columns)), "t/year=2026/city=New%20York/part").events == [
        {
            "at": "2026-01-02T00:00:00Z",
            "day": "2026-01-02",
            "money": 1.5,
            "tags": {"k": "v"},
            "items": [{"n": 1}],
            "year": 2026,
            "city": "New York",
        }
    ]


@pytest.mark.parametrize(
    "column",
    [
        pa.array([1.0, math.nan, None]),
        pa.array([[{"y": 1.0}], [{"y": 2.0}, {"y": math.nan}], None]),
        pa.array([[], [("k", math.nan)], None], pa.map_(pa.string(), pa.float32())),
    ],
)
def test_nan_is_a_missing_value(column: pa.Array) -> None:
    read = Read(written(pa.table({"n": [1, 2, 3], "x": column, "again": column})))
    assert read.numbers == [event["n"] for event in read.events] == [1, 2, 3]
    assert not read.bad and read.events[1].get("x") in (None, [{"y": 2.0}, {"y": None}], {"k": None})


def test_spark_timestamps_are_read() -> None:
    file, end = io.BytesIO(), datetime(9999, 12, 31, tzinfo=UTC)
    table = pa.table({"at": [end], "inner": [{"at": end}]})
    parquet.write_table(table, file, use_deprecated_int96_timestamps=True, store_schema=False)
    expected = {"at": "9999-12-31T00:00:00Z"}
    assert Read(file.getvalue()).events == [{**expected, "inner": expected}]


def test_only_columnar_formats_need_pyarrow(monkeypatch: pytest.MonkeyPatch) -> None:
    data = written(pa.Table.from_pylist(EVENTS))
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    assert "install 'pyarrow>=" in Read(data).errors
    assert len(Read("a,b\n" + f"1,{'x' * 200}\n" * 1000).events) == 1000


@pytest.mark.parametrize(
    ("name", "data"),
    [
        ("Excel", zipped({"xl/workbook.xml": b""})),
        ("Avro", b"Obj\x01\n\n"),
        ("XML", b"<?xml version='1.0'?>\n<a/>"),
        ("binary", bytes(range(64))),
        ("text", b"Hello, world\n"),
        ("text", b"2026-01-01 10:00:00,123 INFO up\n2026-01-01 10:00:01,456 INFO down\n"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_an_unsupported_format_is_named_once(name: str, data: bytes) -> None:
    read = Read(data)
    assert len(read.bad) == 1 and name in read.errors and not read.events


def test_folders_name_what_they_skip(tmp_path: Path) -> None:
    (tmp_path / "a.pdf").write_bytes(b"%PDF-1")
    assert "none of the files" in Read(tmp_path).errors
    for name in ("e.log.1", "e.txt"):
        (tmp_path / name).write_text("{}\n")
    read = Read(tmp_path)
    assert read.paths == [f"{tmp_path}/e.log.1", f"{tmp_path}/e.txt"] and not read.bad
    assert read.notes == f"{tmp_path}/a.pdf: skipped: this is PDF."


def test_damaged_file_does_not_affect_others() -> None:
    good = b'{"a": 1}\n'
    damaged = {name: PACKERS[name](good)[:-5] for name in ("gzip", "bz2", "xz", "zstd", "zip")}
    damaged["parquet"] = written(pa.Table.from_pylist(EVENTS))[:-5]
    damaged["crc"] = zipped({"crc": good}).replace(b": 1", b": 7")
    read = Read(tarred({**damaged, "good": good}))
    assert [each.file for each in read.bad] == list(damaged) and read.paths[-1] == "data/good"


def test_archive_limits_are_enforced(monkeypatch: pytest.MonkeyPatch) -> None:
    data = b"{}" + b" " * 500_000
    monkeypatch.setattr(containers, "UNCHECKED_SIZE_BYTES", 1000)
    assert "--expansion-max" in Read(bz2.compress(data)).errors
    assert Read(bz2.compress(data), expansion_max=100_000).events == [{}]
    for _ in range(containers.NESTING_MAX + 1):
        data = gzip.compress(data)
    assert "nested too deeply" in Read(data).errors


@pytest.mark.parametrize("text", ['{"a": 1, "b": 2}\n', '{\n "a": 1,\n "b": 2\n}\n', "a,b\n1,2\n"])
def test_a_pipe_is_read_before_it_ends(text: str) -> None:
    out, into = os.pipe()
    with open(out, "rb") as file, open(into, "wb", buffering=0) as writer:
        writer.write(text.encode())
        assert next(read_events(file)) == {"a": 1, "b": 2}


def test_python_raises_and_warns_by_default() -> None:
    with pytest.raises(EventError, match=r"^<stream>/e\.csv:2: the row has more"):
        list(read_events(io.BytesIO(zipped({"e.csv": b"a,b\n1,2,3\n4,5\n"}))))
    with pytest.warns(UserWarning, match="line 2 is the header"):
        list(read_events(io.BytesIO(b"Title\na,b\n1,2\n")))


def test_a_registered_format_gets_unpacked_text(monkeypatch: pytest.MonkeyPatch) -> None:
    def read(given: source.Source) -> Any:
        for block in given.line_blocks():
            yield from given.blocks((number, {"text": line.decode()}) for number, line in block.numbered())

    monkeypatch.setattr(registry, "_formats", dict(registry._formats))
    register_format(Format("bang", lambda head: head.startswith(b"!"), read))
    assert Read(gzip.compress("!ö".encode("utf-16"))).events == [{"text": "!ö"}]
