"""A change of the rules, or an outage of their source, costs a stream no match."""

import json
import math
import os
import shutil
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import Cluster, Engine, Schema
from pubsub_cluster.base.errors import CallerError, ClusterError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.user_warnings import SubscriptionWarning

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.pipeline import RuleTable, RunningCluster, arriving_files, match, match_stream
from pubsub_cluster.pipeline.building.job import build_on_driver
from pubsub_cluster.pipeline.io.positions import FILE, ROW
from pubsub_cluster.pipeline.matching.flattening import LOST_KEY, NESTING
from pubsub_cluster.pipeline.prepare.subscriptions import SubscriptionPreparer
from pubsub_cluster.pipeline.reading.sources import source_of
from pubsub_cluster.pipeline.reading.tables import standard_table
from pubsub_cluster.pipeline.rules.following import FollowedSource
from pubsub_cluster.pipeline.streaming.records import begin_batch, read_batch
from tests.support.stored_mistakes import accepting_mistakes

WAIT_S = 120


@pytest.fixture(autouse=True)
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    Path("rules").mkdir()


class Seen(list[tuple[int, str]]):
    """A stream's output, which collects event ids and rule ids."""

    def __call__(self, found: DataFrame, _: int) -> None:
        self.extend(sorted((row.event_id, row.id) for row in found.collect()))


def arrive(*events: dict[str, Any]) -> None:
    pq.write_table(pa.Table.from_pylist(list(events)), "in/.new")
    os.rename("in/.new", f"in/{events[0]['event_id']}.parquet")


def add_rule(name: str, expr: str, **more: Any) -> None:
    Path(f"rules/{name}.json").write_text(json.dumps({"id": name, "expr": expr, **more}))


def once(spark: SparkSession, rules: Any, output: Any) -> None:
    events, options = arriving_files(spark, "in")
    assert match_stream(events, rules, output, "checkpoint", once=True, **options).awaitTermination(WAIT_S)


def test_scale_out_commits_nothing_while_the_cluster_is_down(spark: SparkSession, tmp_path: Path) -> None:
    def cluster() -> Cluster:
        return Cluster(data_dir=tmp_path / "data", shards=1, replicas=1, pin=False)

    address = RunningCluster(tmp_path / "data", timeout_s=WAIT_S)
    with cluster() as running, running.client() as client:
        client.queue_put("mail")
        client.subscribe("price < 10", owner="ann")
        arrive({"event_id": 1, "price": 50})
        once(spark, address, address)
        client.subscribe("price > 900", owner="bob")
    arrive({"event_id": 2, "price": 950})
    impatient = RunningCluster(tmp_path / "data", timeout_s=0.1)
    with pytest.raises(ClusterError, match="cannot update its rules"):
        once(spark, impatient, impatient)
    with cluster() as running, running.client() as client:
        once(spark, address, address)
        delivered = client.queue_receive("mail", wait_s=10)
    assert [(one.owner, one.event["event_id"]) for one in delivered] == [("bob", 2)]


def test_scale_out_does_not_replay_with_the_rules_of_0_2_0(spark: SparkSession, tmp_path: Path) -> None:
    checkpoint = tmp_path / "checkpoint"
    root = checkpoint / "pubsub_cluster/rules"
    build_on_driver(source_of(["price < 10"]), root, {"source_version": "0" * 64})
    begin_batch(checkpoint, 0, root, 1)
    for rules in (["price < 10", "price > 900"], ["price = 1"]):  # the second replay keeps its rules
        follower = FollowedSource(source_of(rules), filters_for_cluster=True)
        assert follower.begin(spark, checkpoint, 0, 2)[1].layouts[0].subscriptions == 2


def test_new_rules_take_no_match_from_an_old_one(spark: SparkSession) -> None:
    add_rule("cheap", "price < 100")
    add_rule("sofa", "sofa", dialect="search")
    add_rule("unrated", "NOT score = '5'")
    common, seen = {"title": "Sofa", "price": 80, "rating": 4.5, "score": "1", "digest": None}, Seen()
    changes = {"rating": math.nan}, {"digest": b"\xff\x00"}, {"score": "x" * (1 << 21)}
    arrive(*({"event_id": at, **common, **one} for at, one in enumerate(changes)))
    once(spark, "rules", seen)
    assert seen == [(at, name) for at in range(3) for name in ("cheap", "sofa", "unrated")][:-1]
    [reject] = read_batch(Path("checkpoint"), 0).rejects
    assert (reject["first"], reject["rows"]) == (
        "2",
        1,
    ) and "'score' has a string that is too long" in reject["reason"]


def test_a_rule_on_flattened_structure_does_not_stop_the_others(spark: SparkSession, tmp_path: Path) -> None:
    def run(checkpoint: str = "checkpoint") -> None:
        events = spark.readStream.schema("event_id long, price long").parquet(str(tmp_path / "in"))
        skus = F.array(F.lit("a"), F.lit("z")).alias("items.sku", metadata={LOST_KEY: [NESTING]})
        events = events.select("*", skus)
        assert match_stream(events, "rules", seen, checkpoint, once=True).awaitTermination(WAIT_S)

    seen = Seen()
    add_rule("cheap", "price < 100")
    arrive({"event_id": 1, "price": 5})
    run()
    add_rule("nested", "NOT ANY items (sku > 'a' AND sku < 'y')")
    with pytest.raises(CallerError, match=r"'nested': .* has flattened"):
        run("new")
    arrive({"event_id": 2, "price": 5})
    run()
    assert seen == [(1, "cheap"), (2, "cheap")]
    [reject] = read_batch(tmp_path / "checkpoint", 1).rejects
    assert reject["id"] == "nested" and "`items.sku` has lost its nesting" in reject["reason"]


def test_a_replaced_temporary_view_is_followed(spark: SparkSession) -> None:
    def replace(name: str) -> None:
        spark.sql(f"SELECT '{name}' id, 'price > 0' expr").createOrReplaceTempView("followed_view")

    seen = Seen()
    replace("old")
    events, options = arriving_files(spark, "in")
    query = match_stream(events, RuleTable("followed_view"), seen, "checkpoint", every="0 seconds", **options)
    try:
        replace("new")
        arrive({"event_id": 1, "price": 5})
        query.processAllAvailable()
    finally:
        query.stop()
        spark.catalog.dropTempView("followed_view")
    assert seen == [(1, "new")]


def test_a_table_may_have_a_search_in_json_form(spark: SparkSession) -> None:
    cells = {
        "fields": ' {"text": "bike", "fields": ["title"]}',
        "typed": "{bike",
        "misspelt": '{"text": "bike", "feilds": ["title"]}',
        "invalid": '{"text": "bike", "stemmed": "elvish"}',
    }
    events = [{"title": "bike", "note": ""}, {"title": "", "note": "bike"}]
    expected = [(0, "fields"), (0, "typed"), (1, "typed")]
    rows = [{"id": name, "expr": cell, "dialect": "search"} for name, cell in cells.items()]
    frame = spark.createDataFrame([{"event_id": at, **one} for at, one in enumerate(events)])
    with pytest.warns(SubscriptionWarning, match=r"as typed text.*\(2 in all\)"):
        found = frame.transform(match, spark.createDataFrame(rows), ids=True)
    assert sorted((row.event_id, row.rule_id) for row in found.collect()) == expected

    table = standard_table(
        spark.createDataFrame([row | {FILE: "table", ROW: at} for at, row in enumerate(rows)])
    )
    [batch] = table.toArrow().combine_chunks().to_batches()
    prepared = SubscriptionPreparer(Schema(), DEFAULT_LIMITS, None).rows(batch).to_pylist()
    assert [row["id"] for row in prepared if "search_as_text" in (row["warnings"] or "")] == list(cells)[2:]
    engine = Engine()
    engine.subscribe_many([{"id": row["id"], "expr": json.loads(row["expr"])} for row in prepared])
    assert sorted((at, name) for at, one in enumerate(events) for name in engine.match(one)) == expected


def test_only_a_stream_of_an_earlier_release_keeps_mistyped_rules(spark: SparkSession) -> None:
    add_rule("a", "price LIKE '%2'")
    arrive({"event_id": 1, "price": "%2"})
    seen = Seen()
    with pytest.raises(CallerError, match="invalid: 'a'"):
        once(spark, "rules", seen)
    shutil.rmtree("checkpoint")
    with accepting_mistakes():
        once(spark, "rules", seen)
    for path in Path("checkpoint").rglob("*.json"):
        path.write_text(path.read_text().replace("allow_mistakes", "unknown"))
    for number in (2, 3):
        add_rule(f"other{number}", "n = 1")
        arrive({"event_id": number, "price": "%2", "n": 1})
        once(spark, "rules", seen)
    assert seen == [(1, "a"), (2, "a"), (2, "other2"), (3, "a"), (3, "other2"), (3, "other3")]
