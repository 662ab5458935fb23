"""A stream runs its valid rules, reports the others once, and fails rather than lose or invent anything."""

import json
import logging
import os
import queue
import shutil
import threading
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.errors import StreamingQueryException
from pyspark.sql import SparkSession
from pyspark.sql.streaming.listener import StreamingQueryListener

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.pipeline import (
    RuleFiles,
    RuleTable,
    RunningCluster,
    arriving_files,
    match,
    match_stream,
    results,
    stream_metrics,
)
from pubsub_cluster.pipeline.reading.sources import read_rules
from pubsub_cluster.pipeline.rules import changes, following
from pubsub_cluster.pipeline.rules.problems import InvalidRule, newly_invalid
from pubsub_cluster.pipeline.streaming.kept_columns import with_fixed_types
from pubsub_cluster.pipeline.streaming.publishing import WriteOptions, publish_rows
from pubsub_cluster.pipeline.streaming.records import BatchRecord, read_batch, write_batch
from tests.support.followed_stream import Stream, rule

WAIT_S = 120
ANN, BOB = {"id": "ann", "expr": "price < 100"}, {"id": "bob", "expr": "price < 50"}
TYPO = {"id": "typo", "owner": "eve", "expr": "price <"}
MISFIT = {"id": "misfit", "owner": "joe", "expr": "price = 'low'"}


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(changes, "EMPTY_FOR_S", 0)
    Path("in").mkdir()


def arrive(rules: list[dict[str, Any]], **event: Any) -> None:
    """Replace the rules, and then add one event."""
    Path("next").write_text(json.dumps(rules))
    os.rename("next", "rules.json")
    number = len(os.listdir("in"))
    pq.write_table(pa.Table.from_pylist([{"event_id": number, "price": 20} | event]), "next")
    os.rename("next", f"in/{number}.parquet")


def start(spark: SparkSession, output: Any = "out", **options: Any) -> Any:
    events, of_files = arriving_files(spark, "in")
    return match_stream(events, "rules.json", output, "checkpoint", every="0 seconds", **of_files, **options)


def once(spark: SparkSession, output: Any = "out", **options: Any) -> None:
    assert start(spark, output, once=True, **options).awaitTermination(WAIT_S)


def matched(*columns: str) -> list[tuple[Any, ...]]:
    rows = [row for row in pq.read_table("out").to_pylist() if row["outcome"] == "match"]
    return sorted(tuple(row[name] for name in ("event_id", "id", *columns)) for row in rows)


def test_edits_apply_and_each_invalid_rule_is_one_row(spark: SparkSession, caplog: Any) -> None:
    class Listener(StreamingQueryListener):
        def onQueryProgress(self, event: Any) -> None:
            if event.progress.numInputRows:
                heard.put(stream_metrics(spark, "checkpoint", event.progress))

        def onQueryStarted(self, event: Any) -> None: ...

        def onQueryTerminated(self, event: Any) -> None: ...

    heard, metrics = queue.Queue[Any](), []
    lonely = {"id": "lonely", "expr": "colour = 'red'"}
    spark.streams.addListener(listener := Listener())
    arrive([ANN, MISFIT, lonely])
    with caplog.at_level(logging.WARNING, "pubsub_cluster.pipeline"):
        query = start(spark, keep=["*"], at_us=datetime(2026, 1, 1, tzinfo=UTC))
        try:
            metrics.append(heard.get(timeout=WAIT_S))
            arrive([BOB, MISFIT, TYPO, lonely])
            metrics.append(heard.get(timeout=WAIT_S))
            assert query.lastProgress["observedMetrics"]["pubsub_cluster"]["invalid_rules"] == 2
            arrive([])
            metrics.append(heard.get(timeout=WAIT_S))
        finally:
            query.stop()
            spark.streams.removeListener(listener)
    assert matched("price") == [(0, "ann", 20), (1, "bob", 20)]
    rejects = results.rejects(spark.read.parquet(os.path.abspath("out"))).orderBy("id").collect()
    assert [(row.id, row.owner) for row in rejects] == [("misfit", "joe"), ("typo", "eve")]
    assert "price" in rejects[0].reason
    assert [tuple(one) for one in metrics] == [(1, 1, 0, 1, 0), (1, 1, 0, 2, 0), (1, 0, 0, 0, 0)]
    assert sum("no column: colour" in text for text in caplog.messages) == 1
    assert read_batch(Path("checkpoint"), 0).at_us == 1_767_225_600 * 10**6


def test_a_problem_is_new_in_one_micro_batch_and_its_replays(tmp_path: Path) -> None:
    a, b = InvalidRule("a", "ann", "", "wrong"), InvalidRule("b", "bob", "", "wrong")
    edited = a._replace(message="wrong in another way")
    for batch_id, invalid, new in [
        (0, [a], [a]), (0, [a], [a]), (1, [a, b], [b]), (1, [a, b], [b]), (2, [edited, b], [edited]),
        (3, [edited], []), (4, [edited, b], [b]), (3, [edited, b], [b]),
    ]:  # fmt: skip
        assert newly_invalid(invalid, tmp_path, batch_id) == new


def test_an_idle_stream_still_counts_its_invalid_rules(spark: SparkSession, tmp_path: Path) -> None:
    assert stream_metrics(spark, tmp_path, {"batchId": 0, "durationMs": {}}) is None
    write_batch(tmp_path, BatchRecord(0, "", 1, 1, events=5, matches=3, invalid_rules=2))
    assert tuple(stream_metrics(spark, tmp_path, {"batchId": 1, "durationMs": {}})) == (0, 0, 0, 2, 0)


def test_a_function_refuses_invalid_rules_only_on_a_new_checkpoint(spark: SparkSession) -> None:
    def take(found: Any, _: int) -> None:
        seen.extend(row.id for row in found.collect())

    seen: list[str] = []
    arrive([ANN, MISFIT])
    with pytest.raises(CallerError, match=r"'misfit'.*skip_invalid_rules"):
        once(spark, take)
    once(spark, take, skip_invalid_rules=True, strict=True)
    arrive([BOB, MISFIT, TYPO])
    with pytest.raises(StreamingQueryException, match=r"2 rule.* invalid: 'misfit'"):
        once(spark, take, strict=True)
    arrive([BOB, TYPO])  # the restart takes the corrections
    once(spark, take)
    records = [read_batch(Path("checkpoint"), number) for number in range(2)]
    assert [(one.invalid_rules, [it["id"] for it in one.rejects]) for one in records] == [
        (1, []),
        (1, ["typo"]),
    ]
    assert seen[:2] == ["ann", "bob"]


def test_a_keyed_stream_loses_no_alarm_to_a_damaged_file(spark: SparkSession, monkeypatch: Any) -> None:
    monkeypatch.setattr(following, "PATIENCE_S", 0)
    arrive([ANN, TYPO], stock="a")
    query = start(spark, key="stock", order_by="event_id", notify_cleared=True)
    query.processAllAvailable()
    Path("rules.json").write_text(json.dumps([TYPO, ANN])[:-9])
    pq.write_table(pa.Table.from_pylist([{"event_id": 1, "stock": "a", "price": 200}]), "next")
    os.rename("next", "in/1.parquet")
    with pytest.raises(StreamingQueryException, match=r"rules\.json cannot be read"):
        query.awaitTermination(WAIT_S)
    Path("rules.json").write_text(json.dumps([ANN, TYPO]))
    query = start(spark, key="stock", order_by="event_id", notify_cleared=True)
    try:
        query.processAllAvailable()
        arrive([], stock="a")
        query.processAllAvailable()
    finally:
        query.stop()
    assert matched("state") == [(0, "ann", "matched"), (1, "ann", "cleared")]
    assert [row.id for row in results.rejects(spark.read.parquet(os.path.abspath("out"))).collect()] == [
        "typo"
    ]


@pytest.mark.parametrize("damage", ["", "[", '{"id": "a", "ex', None])
def test_a_micro_batch_waits_for_a_file_that_is_being_written(
    spark: SparkSession, tmp_path: Path, monkeypatch: Any, damage: str | None
) -> None:
    (path := tmp_path / "rules.json").write_text(json.dumps([rule("a", 1)]))
    stream = Stream(spark, tmp_path / "state", RuleFiles(path))
    assert stream.next() == {"a": 1}
    path.unlink() if damage is None else path.write_text(damage)
    with monkeypatch.context() as patch, pytest.raises(StoreError, match="cannot update its rules"):
        patch.setattr(following, "PATIENCE_S", 0)
        stream.next()
    monkeypatch.setattr(following, "RETRY_S", 0.02)
    threading.Timer(0.1, path.write_text, [json.dumps([rule("b", 2)])]).start()
    assert stream.next(0) == {"b": 2}
    stream.follower.close()


def test_a_table_has_no_rules_only_if_it_is_really_empty(
    spark: SparkSession, tmp_path: Path, monkeypatch: Any
) -> None:
    place, table = tmp_path / "my rules", RuleTable("last_rule")
    spark.sql(f"CREATE TABLE last_rule (id STRING, expr STRING) USING parquet LOCATION '{place}'")
    try:
        with pytest.raises(StoreError, match="is missing"):
            read_rules(table, spark)
        (place / "_temporary").mkdir(parents=True)
        with pytest.raises(StoreError, match="a job is writing"), changes.reading(table, spark, ""):
            pass
        shutil.rmtree(place / "_temporary")
        with changes.reading(table, spark, "") as found:
            assert found.rows == []
        refill = pa.Table.from_pylist([ANN])
        clock = SimpleNamespace(sleep=lambda _: pq.write_table(refill, place / "a.parquet"))
        monkeypatch.setattr(changes, "time", clock)
        with pytest.raises(StoreError, match="changed while"), changes.reading(table, spark, ""):
            pass
    finally:
        spark.sql("DROP TABLE last_rule")


def test_an_empty_folder_has_no_rules_and_a_missing_one_is_an_error(spark: SparkSession) -> None:
    events = spark.sql("SELECT 1 event_id, 20 price")
    with pytest.warns(PubSubWarning, match="no rules were found"):
        assert match(events, "in").count() == 0
    with pytest.raises(StoreError):
        match(events, "missing")
    for command in "match", "stream":  # a failed build leaves an empty folder
        assert "not a layout" in str(
            CliRunner().invoke(pipeline, [command, "in", "--layout", "in"]).exception
        )


def test_a_kept_value_that_does_not_fit_fails_until_it_gets_a_new_column(spark: SparkSession) -> None:
    arrive([ANN])
    query = start(spark, keep=["price"])
    query.processAllAvailable()
    arrive([ANN], price=19.99)
    with pytest.raises(StreamingQueryException, match=r"'price' is bigint .* cannot hold 19\.99"):
        query.awaitTermination(WAIT_S)
    with pytest.warns(PubSubWarning, match="mergeSchema"):
        once(spark, keep={"price": "exact"})
    rows = (
        spark.read.option("mergeSchema", True).parquet(os.path.abspath("out")).orderBy("event_id").collect()
    )
    assert [(row.price, row.exact) for row in rows] == [(20, None), (None, 19.99)]


@pytest.mark.parametrize(
    ("first", "fits", "misfits"),
    [
        ("1", "2.0D", "'x'"), ("1.5D", "2", "9007199254740993"), ("array(1)", "array(2Y)", "array(2.5D)"),
        ("DATE '2026-01-01'", "TIMESTAMP '2026-01-02'", "TIMESTAMP '2026-01-02 10:00:00'"),
    ],
)  # fmt: skip
def test_kept_values_are_never_changed(
    spark: SparkSession, tmp_path: Path, first: str, fits: str, misfits: str
) -> None:
    def kept(value: str) -> Any:
        frame = spark.sql(f"SELECT {value} v")
        return with_fixed_types(frame, {"v": frame.schema["v"].dataType}, tmp_path)[0].first().v

    assert type(kept(first)) is type(kept(fits)) and kept("string(NULL)") is None
    with pytest.raises(Exception, match="cannot hold"):
        kept(misfits)


def test_wrong_options_are_refused_at_the_call(spark: SparkSession) -> None:
    for at_us in (datetime(2026, 1, 1), "placed", 1.5, True, 1 << 70):
        with pytest.raises(CallerError, match="`at_us`"):
            start(spark, at_us=at_us)
    with pytest.raises(TypeError, match=r"match_stream\(\) got an unexpected keyword argument 'owner'"):
        start(spark, owner=True)
    assert not Path("checkpoint").exists()


def test_a_handler_gets_the_same_event_from_spark_as_from_a_client(spark: SparkSession) -> None:
    flat = "1L event_id, 9.50 price, 20.00 whole, DATE '1969-12-31' day, date(NULL) never, string(NULL) note"
    flat += ", TIMESTAMP '2026-01-01 10:00:00.5Z' seen, TIMESTAMP_NTZ '2026-01-01 10:00:00' local"
    flat += ", CAST(repeat('a', 90) AS binary) hash"
    nested = "named_struct('day', DATE '2026-01-01', 'fee', 0.10) seller"
    nested += ", array(TIMESTAMP '2026-01-01 00:00:00Z') at"
    with Cluster(shards=1, replicas=1, pin=False) as cluster, cluster.client() as client:
        client.queue_put("mail")
        client.subscribe("price > 8 AND seen > '2026-01-01T10:00:00Z' AND day = '1969-12-31'", owner="ann")
        address, frame = RunningCluster(cluster.data_dir), spark.sql(f"SELECT {flat}, {nested}")
        table = frame.toArrow() if hasattr(frame, "toArrow") else pytest.skip("needs Spark 4")
        [row] = table.to_pylist()
        client.publish([{name: one for name, one in row.items() if one is not None} | {"hash": "YWFh" * 30}])
        frame.write.parquet(os.path.abspath("in"), "append")
        events, options = arriving_files(spark, "in")
        match_stream(events, address, address, "checkpoint", once=True, **options).awaitTermination(WAIT_S)
        batches = table.to_batches() + table.drop_columns(["seller", "at"]).to_batches()
        publish_rows(client, batches, WriteOptions({}), "sink")
        expected, streamed, written, in_columns = (
            one.event for one in client.queue_receive("mail", wait_s=WAIT_S)
        )
    assert expected == streamed == written == in_columns | {name: expected[name] for name in ("seller", "at")}
    assert (streamed["day"], streamed["seen"]) == ("1969-12-31", "2026-01-01T10:00:00.500000Z")
