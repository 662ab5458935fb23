"""What a row means, without a JVM: Arrow values, pruning, partitions and the workers' own readers."""

from decimal import Decimal
from pathlib import Path

import msgspec
import pyarrow as pa
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Attribute, Cluster, Engine, Schema
from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.listing import Listing, listing_of, skipping_bad_files
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.column_types import TableColumn
from pubsub_cluster.pipeline.matching.documents import with_members
from pubsub_cluster.pipeline.matching.engine import PartsEngine
from pubsub_cluster.pipeline.matching.footers import Footers, read_footers
from pubsub_cluster.pipeline.matching.job import needs_of
from pubsub_cluster.pipeline.matching.needs import Needs
from pubsub_cluster.pipeline.matching.plan import FileSlice, assign_files
from pubsub_cluster.pipeline.matching.slices import read_lines
from pubsub_cluster.protocol.batch import decode_payload, payload_from_columns
from pubsub_cluster.protocol.batch.arrow_msgpack import encoded_values
from pubsub_cluster.protocol.batch.arrow_values import json_values
from pubsub_cluster.readers.partitions import partition_of, partition_types
from tests.pipeline.folders import write_folder
from tests.pipeline.random_tables import RandomTable


@pytest.mark.long
@pytest.mark.parametrize("seed", range(40))
def test_nested_rows_become_their_documents(seed: int) -> None:
    for _, table, events in RandomTable(seed).files:
        rows = table.to_batches()[0].to_struct_array().slice(3)
        assert json_values(rows) == list(map(msgspec.msgpack.decode, encoded_values(rows))) == events[3:]


@pytest.mark.parametrize("size", [127, 128, 255, 256, 2**15, 2**16])
def test_values_are_encoded_at_each_width(size: int) -> None:
    row = {"text": "x" * size, "list": [True] * size, "up": size, "down": -size - 1, "long": size << 40}
    assert msgspec.msgpack.decode(encoded_values(pa.array([row]))[0]) == row
    assert encoded_values(pa.array([[Decimal(size << 64)]])) == [[size << 64]]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(20))
def test_engine_and_direct_route_equal_the_naive_matcher(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if seed >= 10:
        monkeypatch.setattr("pubsub_cluster.protocol.batch.from_arrow.ENCODED_ROWS_MIN", 1)
    lake = RandomTable(seed)
    engine = Engine()
    for one in lake.subscriptions:
        engine.subscribe(one["expr"], id=one["id"])
    found = [handles for file in lake.files for handles in engine.publish(file.whole_table())]
    assert (
        sorted((at, f"s{handle - 1}") for at, handles in enumerate(found) for handle in handles)
        == lake.expected()
        != []
    )

    generation = write_folder(tmp_path / "layout", lake.subscriptions)
    needs, parts, pairs = needs_of(generation, "event_id"), PartsEngine(generation, (0,)), []
    form = "parquet" if seed % 3 else "ndjson"
    listing = listing_of(lake.write(tmp_path / "events", form), form, str(tmp_path))
    footers = read_footers(listing, needs)
    assert isinstance(footers, Footers) and (form == "ndjson" or not needs.without_column(footers.columns))
    read = footers.reader(listing, needs, assign_files(footers.sizes, 1, 3))
    for events in read([pa.record_batch({"task": [0, 1, 2]})], Rejects()):
        matched = parts.match(events.payload, 0)
        pairs += zip(
            events.ids.take(matched.event).cast("int64").to_pylist(),
            parts.texts(matched, "id").to_pylist(),
            strict=True,
        )
    assert sorted(pairs) == lake.expected()


@pytest.mark.cluster
def test_a_cluster_equals_the_naive_matcher() -> None:
    lake = RandomTable(1)
    with Cluster(shards=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe_many(lake.subscriptions)
        replies = [client.publish(file.whole_table(), ids=True) for file in lake.files]
    found = [reply.ids_of(at) for reply in replies for at in range(len(reply))]
    assert sorted((at, name) for at, names in enumerate(found) for name in names) == lake.expected()


def test_any_split_reads_each_line_once(tmp_path: Path) -> None:
    size = (tmp_path / "a").write_bytes(b"\xef\xbb\xbfab\r\n\nc\n \ndef")
    for step in range(1, size + 1):
        slices = [FileSlice(str(tmp_path / "a"), 0, at, at + step, size) for at in range(0, size, step)]
        assert [line for one in slices for lines in read_lines(one) for line in lines] == [
            b"ab\r\n",
            b"c\n",
            b"def",
        ]


def test_invalid_utf8_refuses_only_its_event() -> None:
    texts = pa.array([b"\xff", b"ok"]).view(pa.string())
    for column in (texts, pa.StructArray.from_arrays([texts], ["b"])):
        header, buffers, _ = payload_from_columns({"a": column})
        assert list(decode_payload(header, buffers).refused) == [0]


def test_pruning_keeps_columns_that_affect_the_result() -> None:
    columns = [TableColumn(name, "", (name,)) for name in ("id", "use", "a.b", "seats", "ratio")]
    columns += [
        TableColumn("user", "", ("user.name",)),
        TableColumn("labels", "", ("labels.",)),
    ]
    schema = Schema((Attribute("seats", "integer"),))
    needs = Needs(["user.name", "user.age", "a", "labels.x.y", "other"], schema, event_id="id")
    assert [one.name for one in columns if not needs.keeps(one)] == ["id", "use", "ratio"]
    assert needs.without_column(columns) == ["other", "user.age"]
    closed = Needs([], Schema(schema.attributes, closed=True), event_id="id", drop=["ratio"])
    assert [one.name for one in columns if not closed.keeps(one)] == ["id", "ratio"]


@pytest.mark.parametrize(
    ("texts", "kind"),
    [
        ("01 12", "long"), ("01234 10115", "string"), ("1 2.5", "double"), ("true false", "boolean"),
        ("2026-01-02", "date"), ("2026-02-30", "string"), ("1e5 nan", "string"), ("9" * 20, "string"),
        ("2026-01-02%2003%3A00%3A00", "timestamp"),
    ],
)  # fmt: skip
def test_partition_values_get_their_types(texts: str, kind: str) -> None:
    partitions = [partition_of(f"/env=prod/t/p={text}", "/env=prod/t") for text in texts.split()]
    assert partition_types(partitions, Schema()) == {"p": kind}
    assert partition_types(partitions, Schema((Attribute("p", "string"),))) == {"p": "string"}


def test_partition_members_do_not_repair_a_line() -> None:
    lines = [b"{ }\r", b'{"a":{}}', b'{"a":1,}', b'{"a":1']
    assert with_members(lines, {"p": 1}) == [b'{"p":1}', b'{"a":{},"p":1}', b'{"a":1,,"p":1}', b'{"a":1']


def test_only_damaged_files_are_skipped() -> None:
    def run(listing: Listing) -> Listing:
        if "/a b.gz" in listing.files:
            raise RuntimeError(
                "[FAILED_READ_FILE.NO_HINT] Encountered error while reading file file:///a%20b.gz.  "
                f"SQLSTATE: KD001\n\tat a.b.C(D.scala:1)\nCaused by: {cause}\n\tat e.f"
            )
        return listing

    listing = listing_of(["/a b.gz", "/c.gz"], "ndjson", "/")
    cause = "java.io.IOException: not a gzip file"
    assert skipping_bad_files(listing, run).bad == (BadFile("/a b.gz", "not a gzip file"),)
    cause = "java.net.SocketTimeoutException: Read timed out"
    with pytest.raises(RuntimeError, match="timed out"):
        skipping_bad_files(listing, run)


def test_an_interval_that_a_rule_names_is_left_to_spark(tmp_path: Path) -> None:
    duckdb, path = pytest.importorskip("duckdb"), tmp_path / "events.parquet"
    duckdb.execute(f"COPY (SELECT 1 AS event_id, 2 AS n, INTERVAL 1 DAY AS age) TO '{path}'")
    listing = listing_of([str(path)], "parquet", str(tmp_path))
    for name in "n", "age":
        generation = write_folder(tmp_path / name, [{"id": "a", "expr": f"{name} = 2"}])
        footers = read_footers(listing, needs_of(generation, "event_id"))
        assert (footers == f"{path} has a column of type INTERVAL") == (name == "age")
