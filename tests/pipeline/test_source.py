"""A cluster as Spark's sink and source: rows become events, and notifications become rows."""

from __future__ import annotations

import json
import pickle
import time
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pytest

from pubsub_cluster.base.errors import CallerError, ClusterError, EventError, LimitError, QuotaError
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.language.schema import Schema
from tests.support.proxy import tcp_cluster

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

import subprocess
import sys
from unittest.mock import MagicMock

from pubsub_cluster.client.listener import NOTIFICATIONS_QUEUED_MAX
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.pipeline.matching.events import Events, json_payload
from pubsub_cluster.pipeline.source import FORMAT, ClusterSource, register
from pubsub_cluster.pipeline.streaming import source_reader
from pubsub_cluster.pipeline.streaming.publishing import WriteOptions, publish_rows
from pubsub_cluster.pipeline.streaming.scale_out import Forwarder
from pubsub_cluster.pipeline.streaming.source_reader import NotificationReader
from pubsub_cluster.pipeline.streaming.source_writer import ClusterWriter
from tests.external.servers import free_ports

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

WAIT_S = 60
SCHEMA = Schema.from_json({"attributes": [{"name": "price", "domain": "integer"}]})


# -- without Spark ---------------------------------------------------------------------------------


class FakeClient:
    """Accepts batches of at most four events and refuses a price of 13; answers are deferred."""

    def __init__(self, late: bool) -> None:
        self.late = late
        self.taken: dict[str, list[int]] = {}

    def publish_soon(self, batch: pa.RecordBatch, *, answer: str, batch_id: str) -> FakeClient.Answer:
        assert answer == "none"
        if not self.late:
            self._check(batch)
        return FakeClient.Answer(self, batch, batch_id)

    def _check(self, batch: pa.RecordBatch) -> None:
        if batch.num_rows > 4 or 99 in batch.column("price").to_pylist():
            raise LimitError("too much")

    class Answer:
        """A deferred answer."""

        def __init__(self, client: FakeClient, batch: pa.RecordBatch, batch_id: str) -> None:
            self.client, self.batch, self.batch_id = client, batch, batch_id
            self.match_count = batch.num_rows
            prices = batch.column("price").to_pylist()
            self.refused = {at: EventError("odd") for at, price in enumerate(prices) if price == 13}

        def result(self, strict: bool) -> FakeClient.Answer:
            self.client._check(self.batch)
            self.client.taken[self.batch_id] = self.batch.column("price").to_pylist()
            return self


def batches(prices: list[int], size: int) -> Iterator[pa.RecordBatch]:
    for start in range(0, len(prices), size):
        yield pa.RecordBatch.from_pydict({"price": prices[start : start + size]})


@pytest.mark.parametrize("late", [False, True])
def test_each_row_is_published_once_and_refused_ones_are_named(late: bool) -> None:
    prices = [*range(30), 99, 7, 7, 7, 7, 7, 7, 7, 7]
    client = FakeClient(late)
    done = publish_rows(client, batches(prices, 11), WriteOptions({}, event_id="price"), "0")
    taken = sorted(price for piece in client.taken.values() for price in piece)
    assert taken == sorted(price for price in prices if price != 99)
    assert (done.events, done.refused) == (len(prices), 2)
    assert sorted(name.split(":")[0] for name in done.named) == ["13", "99"]
    assert len(client.taken) > 9


def test_batch_ids_are_stable_for_repeats_and_differ_otherwise() -> None:
    first, again, other, moved = (FakeClient(False) for _ in range(4))
    for client, prices, prefix in (
        (first, [1, 2, 1, 2], "0"),
        (again, [1, 2, 1, 2], "0"),
        (other, [1, 2, 2, 1], "0"),
        (moved, [1, 2, 1, 2], "1"),
    ):
        publish_rows(client, batches(prices, 2), WriteOptions({}), prefix)
    assert len(first.taken) == 2  # equal content is not a retry
    assert list(first.taken) == list(again.taken)
    assert len(set(first.taken) & set(other.taken)) == 1
    assert not set(first.taken) & set(moved.taken)
    writer = ClusterWriter(WriteOptions({}))
    assert pickle.loads(pickle.dumps(writer)).job == writer.job != ClusterWriter(WriteOptions({})).job


def test_a_split_batch_counts_before_later_ones() -> None:
    client = FakeClient(late=True)
    publish_rows(client, batches([*range(12)], 10), WriteOptions({}), "0")
    assert [price for piece in client.taken.values() for price in piece] == [*range(12)]


def test_a_retry_is_published_in_full_from_its_first_difference() -> None:
    client = FakeClient(late=True)
    for prices in ([9, 5, 12], [9, 4, 12]):
        publish_rows(client, batches(prices, 1), WriteOptions({}), "0")
    assert list(client.taken.values()) == [[9], [5], [12], [4], [12]]


def test_forwarding_tells_equal_readings_from_a_replay() -> None:
    cluster = MagicMock()
    for event_id in (1, 2, 1):
        with Forwarder(cluster, "job")(MagicMock()) as send:
            send(Events(json_payload(pa.array(['{"price": 9}'])), pa.array([event_id]), None))
    calls = cluster.client().__enter__().publish_soon.call_args_list
    first, second, replayed = (call.kwargs["batch_id"] for call in calls)
    assert first == replayed != second


@pytest.mark.long
def test_forwarding_needs_no_data_source_api() -> None:
    code = f"import sys, pyspark; sys.modules['pyspark.sql.datasource'] = None; import {Forwarder.__module__}"
    subprocess.run([sys.executable, "-c", code], check=True)


class ThrottledClient(FakeClient):
    """Its quota admits one batch at a time, or none once `accepted_max` are in."""

    def __init__(self, accepted_max: int) -> None:
        super().__init__(late=True)
        self.accepted_max, self.unanswered, self.sizes = accepted_max, 0, set()

    def publish_soon(self, batch: pa.RecordBatch, *, answer: str, batch_id: str) -> FakeClient.Answer:
        self.unanswered += 1
        self.sizes.add(batch.num_rows)
        return super().publish_soon(batch, answer=answer, batch_id=batch_id)

    def _check(self, batch: pa.RecordBatch) -> None:
        self.unanswered -= 1
        if self.unanswered or len(self.taken) == self.accepted_max:
            raise QuotaError("over the quota", limit=5, limit_name="event_rate", retry_after_s=1.0)


@pytest.mark.parametrize("ordered", [False, True])
def test_a_quota_neither_splits_nor_refuses(ordered: bool) -> None:
    client = ThrottledClient(accepted_max=100)
    done = publish_rows(client, batches([*range(20, 60)], 4), WriteOptions({}, ordered=ordered), "0")
    assert (done.events, done.refused, client.sizes) == (40, 0, {4})
    assert sorted(price for piece in client.taken.values() for price in piece) == [*range(20, 60)]
    with pytest.raises(QuotaError, match="option `timeout`"):
        publish_rows(ThrottledClient(accepted_max=3), batches([*range(20, 60)], 4), WriteOptions({}), "0")


@pytest.mark.cluster
def test_a_task_waits_for_the_rate_quota() -> None:
    with Cluster(pin=False) as cluster, cluster.client() as client:
        client.publish([{}])  # the first answer is slow, and the quota would recover meanwhile
        client.quota("default", event_rate=500)
        writer = ClusterWriter(WriteOptions({"data_dir": cluster.data_dir, "timeout_s": WAIT_S}))
        done = writer.write(batches([*range(1_010)], 1_010))
        assert (done.events, done.refused) == (1_010, 0)
        assert client.status()["counters"]["events_matched"] == 1_011


def test_invalid_options_are_refused() -> None:
    from pyspark.sql.types import LongType, StructField, StructType

    schema = StructType([StructField("price", LongType())])
    with pytest.raises(CallerError, match="cannot be overwritten"):
        ClusterSource({}).writer(schema, overwrite=True)
    with pytest.raises(CallerError, match="no such column"):
        ClusterSource({"json": "body"}).writer(schema, overwrite=False)
    with pytest.raises(CallerError, match="invalid value for the option `refused`"):
        ClusterSource({"refused": "no"}).writer(schema, overwrite=False)
    with pytest.raises(CallerError, match="must be a number of seconds"):
        ClusterSource({"timeout": "soon"}).writer(schema, overwrite=False)
    with pytest.raises(CallerError, match="`owner` is required"):
        ClusterSource({}).simpleStreamReader(schema)


def test_losses_are_reported(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    reader = NotificationReader("ann", {"data_dir": str(tmp_path), "timeout_s": 1.0})
    assert list(reader.readBetweenOffsets({"taken": 0}, {"taken": 0})) == []
    assert [row[-1] for row in reader.readBetweenOffsets({"taken": 3}, {"taken": 7})] == [4]
    with pytest.raises(ClusterError):
        reader.initialOffset()  # there is no cluster
    monkeypatch.setattr(source_reader.BackgroundListener, "_listen", lambda self, *_: self._begun.set())
    queue = source_reader.BackgroundListener("ann", {})
    for number in range(NOTIFICATIONS_QUEUED_MAX + 5):
        queue._queued.put(Notification("ann", "p", "b", number, (1,), ("x",), {}, number, 0))
    assert len(queue.take(NOTIFICATIONS_QUEUED_MAX)) == NOTIFICATIONS_QUEUED_MAX
    queue._queued.put(Notification("ann", "p", "b", 0, (1,), ("x",), {}, 0, 2))
    assert [one.dropped for one in queue.take(10)] == [7]


# -- with Spark and a cluster ----------------------------------------------------------------------


def wait_until(condition: Any) -> None:
    deadline_s = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline_s, "timed out"
        time.sleep(0.05)


def test_sink_publishes_events_and_source_reads_notifications(spark: SparkSession, tmp_path: Path) -> None:
    register(spark)
    events = [(n, n % 7, None if n % 3 else "tea") for n in range(20)]
    frame = spark.createDataFrame(events, "event_id long, price long, item string").repartition(2, "event_id")
    with Cluster(schema=SCHEMA) as cluster, cluster.client() as client:
        client.subscribe("price < 3", id="cheap", owner="ann")
        client.subscribe("item = 'tea'", id="tea", owner="ann")
        client.subscribe("price >= 0", id="all", owner="bob")
        options = {"dataDir": str(cluster.data_dir), "eventIdColumn": "event_id"}
        reported = spark.readStream.format(FORMAT).options(**options).option("owner", "ann").load()
        table = reported.writeStream.format("memory").queryName("told").outputMode("append")
        query = table.option("checkpointLocation", str(tmp_path / "checkpoint")).start()
        try:
            wait_until(lambda: client.status()["listeners"] == 1)
            frame.write.format(FORMAT).options(**options).mode("append").save()
            expected = sorted(
                (n, sorted(["cheap"] * (price < 3) + ["tea"] * (item == "tea")))
                for n, price, item in events
                if price < 3 or item == "tea"
            )
            wait_until(lambda: spark.table("told").count() >= len(expected) or query.exception())
            assert query.exception() is None
            rows = spark.table("told").collect()
        finally:
            query.stop()
        assert sorted((json.loads(row["event"])["event_id"], sorted(row["ids"])) for row in rows) == expected
        assert {(row["owner"], row["dropped"]) for row in rows} == {("ann", 0)}

        texts = [(100, '{"price": 10}'), (101, '{"price": "ten"}')]
        bad = spark.createDataFrame(texts, "event_id long, body string").coalesce(1)
        options["json"] = "body"
        with pytest.raises(Exception, match=r"1 of 2 events were refused.*101"):
            bad.write.format(FORMAT).options(**options).mode("append").save()
        bad.write.format(FORMAT).options(**options, refused="ignore").mode("append").save()
        counters = client.status()["counters"]
        assert (counters["events_matched"], counters["events_refused"]) == (22, 2)


def test_an_account_writes_and_reads_over_tcp(spark: SparkSession, tmp_path: Path) -> None:
    register(spark)
    endpoint, file = f"tcp://127.0.0.1:{free_ports(1)[0]}", tmp_path / "account.json"
    with tcp_cluster(endpoint) as cluster, cluster.client() as owner:
        account = owner.account_add("spark", roles=["publisher", "subscriber"], tenant="acme")
        file.write_text(json.dumps(account))
        with Client(endpoint=endpoint, credentials=file, timeout_s=WAIT_S) as client:
            client.subscribe("id = 1", id="one", owner="ann")
        options = {"endpoint": endpoint, "credentials": str(file)}
        reported = spark.readStream.format(FORMAT).options(**options, owner="ann").load()
        table = reported.writeStream.format("memory").queryName("of_account")
        query = table.option("checkpointLocation", str(tmp_path / "checkpoint")).start()
        try:
            wait_until(lambda: owner.status()["listeners"] == 1 or query.exception())
            assert query.exception() is None
            spark.range(3, numPartitions=1).write.format(FORMAT).options(**options).mode("append").save()
            wait_until(lambda: spark.table("of_account").count() or query.exception())
        finally:
            query.stop()
    assert [row["ids"] for row in spark.table("of_account").collect()] == [["one"]]
    shipped = pickle.dumps(ClusterSource(options).writer(reported.schema, overwrite=False))
    assert not any(account[name].encode() in shipped for name in ("secret_key", "token"))


def test_a_micro_batch_that_is_replayed_is_not_matched_again(spark: SparkSession, tmp_path: Path) -> None:
    register(spark)
    schema = "event_id long, price long"
    spark.createDataFrame([(n, n) for n in range(6)], schema).write.parquet(str(tmp_path / "events"))
    with Cluster() as cluster, cluster.client() as client, client.listen("bob", timeout_s=WAIT_S) as notified:
        client.subscribe("price >= 3", id="s", owner="bob")
        for _ in range(2):
            events = spark.readStream.schema(schema).parquet(str(tmp_path / "events"))
            sink = events.writeStream.format(FORMAT).option("dataDir", str(cluster.data_dir))
            sink = sink.option("checkpointLocation", str(tmp_path / "checkpoint")).trigger(availableNow=True)
            assert sink.start().awaitTermination(WAIT_S)
            (tmp_path / "checkpoint" / "commits" / "0").unlink()  # simulates a kill before the commit
            (tmp_path / "checkpoint" / "commits" / ".0.crc").unlink(missing_ok=True)
        reported = [next(notified) for _ in range(3)]
        notified.timeout_s = 0.2
        assert sorted(one.event["event_id"] for one in [*reported, *notified]) == [3, 4, 5]
        assert client.status()["counters"]["events_matched"] == 6


def test_each_write_inside_foreach_batch_counts_once(spark: SparkSession, tmp_path: Path) -> None:
    register(spark)
    (tmp_path / "events").mkdir()
    (tmp_path / "events" / "0.json").write_text('{"price": 9}')
    counts: list[int] = []
    with Cluster(workers=1, pin=False) as cluster, cluster.client() as client:

        def publish(batch: Any, _: int) -> None:
            writer = batch.write.format(FORMAT).option("dataDir", str(cluster.data_dir)).mode("append")
            writer.save()
            writer.save()
            if counts:
                batch.collect()  # shifts the next write's place in the replay
            writer.option("writeId", "last").save()
            counts.append(client.status()["counters"]["events_matched"])

        events = spark.readStream.schema("price long").json(str(tmp_path / "events"))
        sink = events.writeStream.foreachBatch(publish).trigger(availableNow=True)
        for _ in range(2):
            assert sink.start(checkpointLocation=str(tmp_path / "checkpoint")).awaitTermination(WAIT_S)
            for commit in (tmp_path / "checkpoint" / "commits").iterdir():
                commit.unlink()
    assert counts == [3, 3]
