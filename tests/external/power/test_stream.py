"""A stream on a local disk starts by itself after a power loss, and reports each alert once.

Only the driver syncs, and this process is the driver.
"""

import json
import os
import re
import shutil
from contextlib import contextmanager

import pyarrow.parquet as pq
import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline import arriving_files, match_stream
from pubsub_cluster.pipeline.stream import QueryFailed
from pubsub_cluster.pipeline.streaming.records import GOING_BACK
from tests.external.power.disk import Disk, check_each
from tests.pipeline.conftest import spark
from tests.pipeline.keyed_site import WARM

__all__ = ["spark"]
pytestmark = pytest.mark.external
BATCH_COUNT = 3


@contextmanager
def recording(root, promised):
    def fsync(descriptor):
        disk.sync(f"/proc/self/fd/{descriptor}")

    with Disk(root, promised) as disk, pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", fsync)
        yield disk


class Stream:
    """File N opens the alarm of room N, and repeats the warm reading of room 0."""

    def __init__(self, spark, folder, kind):
        self.spark, self.folder, self.kind, self.root = spark, folder, kind, folder / "root"
        self.checkpoint, self.output = self.root / "state/checkpoint", self.root / "results/alarms"
        self.ended_count = 0
        for one in (self.root, folder / "in"):
            one.mkdir()
        (folder / "rules.ndjson").write_text(json.dumps(WARM | {"clear_when": None}))

    def arrive(self, number):
        lines = [{"room": room, "event_id": 10 * number + room, "celsius": 9} for room in {0, number}]
        (self.folder / "draft").write_text("\n".join(map(json.dumps, lines)))
        (self.folder / "draft").rename(self.folder / f"in/{number}.ndjson")

    def start(self, **options):
        if self.kind == "own state":
            events = self.spark.readStream.schema("room long, event_id long, celsius long")
            events = events.json(str(self.folder / "in")).dropDuplicates(["room"])
            events = events.selectExpr("11 * room event_id", "celsius")  # whichever reading it has kept
        else:
            events, own = arriving_files(self.spark, self.folder / "in", kind="ndjson")
            options |= own | ({"key": "room", "order_by": "event_id"} if self.kind == "keyed" else {})
        return match_stream(events, self.folder / "rules.ndjson", self.output, self.checkpoint, **options)

    def run(self, count):
        for number in range(count):
            self.arrive(number)
            self.start(once=True).awaitTermination()
        self.ended_count = count

    def expected(self, number):
        return sorted({11 * number, *([10 * number] if self.kind == "plain" else [])})

    def events_of(self, batch_id="*"):
        files = self.output.glob(f"batch_id={batch_id}/outcome=match/part-*")
        return sorted(int(one.as_py()) for file in files for one in pq.ParquetFile(file).read()["event_id"])

    def files_of(self, batch_id):
        return set(self.output.glob(f"batch_id={batch_id}/*/part-*"))

    def promised(self):
        """Return how many micro-batches a reader may have seen, are committed, and must not be repeated."""
        seen, committed = (
            len(list(self.root.glob(one))) for one in ("*/*/batch_id=*/_SUCCESS", "*/*/commits/[0-9]*")
        )
        return seen, committed, max(seen - 1, self.ended_count)

    def check_output(self, count):
        assert [*map(self.events_of, range(count))] == [*map(self.expected, range(count))]

    def check_start(self, promised):
        seen, committed, settled = promised
        self.check_output(committed)
        before = [*map(self.files_of, range(settled))]
        self.start(once=True).awaitTermination()
        assert [*map(self.files_of, range(settled))] == before
        self.check_output(seen)
        assert self.events_of() == [one for n in range(BATCH_COUNT + 1) for one in self.expected(n)]


@pytest.mark.parametrize(("kind", "sample_size"), [("keyed", 6), ("plain", 3), ("own state", 1)])
def test_a_streams_life(spark, tmp_path, kind, sample_size):
    stream = Stream(spark, tmp_path, kind)
    stream.arrive(0)
    with recording(stream.root, stream.promised) as disk:
        query = stream.start(every="100 milliseconds")
        try:
            for number in range(1, BATCH_COUNT):
                query.processAllAvailable()
                stream.arrive(number)
            query.processAllAvailable()
            disk.mark("after the last commit")
        finally:
            query.stop()
        stream.ended_count = BATCH_COUNT
        disk.mark("after the stop")
    stream.arrive(BATCH_COUNT)
    check_each(disk.images(sample_size), stream.root, stream.check_start)


@pytest.mark.parametrize("kind", ["keyed", "plain"])
def test_a_start_after_the_querys_id_was_torn(spark, tmp_path, kind):
    stream = Stream(spark, tmp_path, kind)
    stream.checkpoint.mkdir(parents=True)
    (stream.checkpoint / "metadata").touch()
    stream.arrive(0)
    stream.start(once=True).awaitTermination()
    stream.check_output(1)


def test_a_start_on_a_fresh_copy(spark, tmp_path):
    stream = Stream(spark, tmp_path, "keyed")
    stream.run(BATCH_COUNT)
    original = stream.checkpoint.rename(tmp_path / "original")
    query = None  # until it has started, the operator copies the checkpoint again
    with recording(stream.root, lambda: query and stream.promised()) as disk:
        shutil.copytree(original, stream.checkpoint)
        query = stream.start(once=True)
        query.awaitTermination()
        disk.mark("after the start")
    stream.arrive(BATCH_COUNT)
    check_each(disk.images(0), stream.root, stream.check_start)


@pytest.mark.parametrize("damaged", ["pubsub_cluster/alerts-2/2/*/part-*", "[ocs]*/**/[12]"])
def test_the_manuals_way_back(spark, tmp_path, damaged):
    """A release that synced no log may have left several of their files empty."""
    stream = Stream(spark, tmp_path, "keyed")
    stream.run(BATCH_COUNT)
    for file in stream.checkpoint.glob(damaged):
        file.write_bytes(b"")
    stream.arrive(BATCH_COUNT)
    with pytest.raises((StoreError, QueryFailed), match=re.escape(GOING_BACK)):
        stream.start(once=True).awaitTermination()
    for pattern in ("offsets/[1-9]", "commits/[1-9]", "pubsub_cluster/batch-*[1-9].json"):
        for file in stream.checkpoint.glob(pattern):
            file.unlink()
    stream.output = stream.root / "new"
    stream.start(once=True).awaitTermination()
    assert stream.events_of() == [11, 22, 33]


def test_a_table_in_the_catalog(spark, tmp_path):
    stream = Stream(spark, tmp_path, "plain")
    stream.output = "power.alarms"
    stream.arrive(0)
    spark.sql(f"CREATE DATABASE power LOCATION '{stream.root}/tables'")
    try:
        with recording(stream.root, lambda: ()) as disk:
            stream.start(once=True, output_format="table").awaitTermination()
            disk.mark("after the stop")
        disk.images(0)[0].write(stream.root)
        assert pq.read_table(stream.root / "tables/alarms").num_rows == 1
    finally:
        spark.sql("DROP DATABASE power CASCADE")
