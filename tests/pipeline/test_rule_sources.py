"""Every source of rules gives the matches of an `Engine`, and a stream follows its source."""

from __future__ import annotations

import json
import os
import pickle
import random
import shutil
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster import Cluster, Engine, SubscriptionWarning
from pubsub_cluster.base.errors import CallerError, ClusterError, StoreError
from pubsub_cluster.language.schema import Schema

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.cli.pipeline.rule_options import schema_of_rules
from pubsub_cluster.pipeline.batch import match, match_events
from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
from pubsub_cluster.pipeline.reading.frames import read_subscriptions
from pubsub_cluster.pipeline.reading.sources import read_rules, source_of, table_of
from pubsub_cluster.pipeline.rules import RuleFiles, RuleTable, changes, following, open_rules
from pubsub_cluster.pipeline.rules.following import follow
from pubsub_cluster.pipeline.running_cluster import RunningCluster

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SCHEMA = Schema.from_json({"attributes": [{"name": "a", "domain": "integer"}]})
EVENTS = [{"event_id": at, "a": at} for at in range(12)]


def random_rules(seed: int) -> list[dict[str, Any]]:
    rng = random.Random(seed)
    return [
        {
            "id": f"é{rng.random()}",
            "expr": f"a {rng.choice(['<', '>', '='])} {rng.randrange(12)}",
            "owner": rng.choice("xy"),
            "enabled": rng.random() < 0.8,
            "valid_until": rng.choice([None, None, 1_600_000_000_000_000, 4_000_000_000_000_000]),
        }
        for _ in range(30)
    ]


def write_lines(path: Path, rows: list[dict[str, Any]]) -> Path:
    path.parent.mkdir(exist_ok=True)
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return path


def test_every_source_matches_like_an_engine(spark: SparkSession, tmp_path: Path) -> None:
    rules, engine = random_rules(1), Engine(SCHEMA)
    engine.unsubscribe(engine.subscribe("a = 1")["id"])  # so that its handles are not those of a list
    engine.subscribe_many(rules)
    engine.save(tmp_path / "saved")
    file = write_lines(tmp_path / "folder/rules.ndjson", rules)
    pq.write_to_dataset(pa.Table.from_pylist(rules), tmp_path / "table")
    frame = spark.read.parquet(str(tmp_path / "table"))
    sources = [engine, tmp_path / "saved", rules, file, file.parent, tmp_path / "table", frame]
    pq.write_table(pa.Table.from_pylist(EVENTS), tmp_path / "events.parquet")
    events = spark.read.parquet(str(tmp_path / "events.parquet"))
    results = [match_events(events, source, owners=True, strict=True) for source in sources]
    described = [(one["event_id"], engine.describe(id)) for one in EVENTS for id in engine.match(one)]
    assert described
    for source, result in zip(sources, results, strict=True):
        keys = ["id", "owner", *(["handle"] if source in sources[:2] else [])]
        found = sorted(map(tuple, result.select("event_id", *keys).collect()))
        assert found == sorted((at, *map(rule.get, keys)) for at, rule in described), source
    assert open_rules(engine, spark).schema.to_json() == SCHEMA.to_json()
    assert open_rules(rules, spark) is open_rules(list(rules), spark)
    assert open_rules([], spark).subscriptions == 0


def test_a_mapping_names_its_conditions() -> None:
    conditions = {"text": "a > 1", "json": {"attr": "a", "op": "=", "value": 1}}
    listed = [{"id": name, "expr": condition} for name, condition in conditions.items()]
    assert open_rules(conditions, None) is open_rules(listed, None)
    assert open_rules(conditions, None).subscriptions == 2
    assert open_rules({}, None) is open_rules([], None)
    with pytest.raises(CallerError, match="Put it in a list"):
        open_rules({"id": "big", "expr": "a > 1"}, None)


def test_a_mistake_in_a_mapping_is_reported_once() -> None:
    with pytest.warns(SubscriptionWarning) as told:
        open_rules({"never": "once > 2 AND once < 1"}, None)
    assert len(told) == 1


def test_no_column_of_a_rule_table_is_lost(spark: SparkSession, tmp_path: Path) -> None:
    (folder := tmp_path / "table").mkdir()
    pq.write_table(pa.table({"ID": ["a"], "Expr": ["a = 1"]}), folder / "0.parquet")
    pq.write_table(pa.table({"ID": ["b"], "Expr": ["a = 2"], "Valid_Until": [5]}), folder / "1.parquet")
    frame = spark.read.option("mergeSchema", "true").parquet(str(folder))
    for source in (folder, frame):
        rows = read_rules(source_of(source), spark).rows
        assert sorted((row["id"], row["valid_until"]) for row in rows) == [("a", None), ("b", 5)]
    made = prepare_subscriptions(spark, [str(folder)], SCHEMA, str(tmp_path / "out"))
    assert pq.read_table(made.subscriptions).sort_by("id")["valid_until"].to_pylist() == [None, 5]


def test_rules_without_an_id_are_named_as_elsewhere(tmp_path: Path) -> None:
    engine = Engine()
    engine.subscribe_many([{"expr": "a > 1"}, {"expr": "a > 2"}])
    assert [row["id"] for row in read_rules(source_of(["a > 1", "a > 2"]), None).rows] == list(engine)
    (tmp_path / "late.yaml").write_text("expr: delay > 60\n")
    (tmp_path / "queues.yaml").write_text("- queue: review\n  owners: [big]\n")
    [row] = read_rules(RuleFiles(tmp_path, "shop", owner_from_id=True), None).rows
    assert row["id"] == row["owner"] == "shop/late"


def test_build_and_prepare_read_what_apply_reads(spark: SparkSession, tmp_path: Path) -> None:
    write_lines(tmp_path / "rules/more.ndjson", [{"id": "given", "owner": "x", "expr": "a = 2"}])
    (tmp_path / "rules/late.yaml").write_text("expr: a > 60\n")
    (tmp_path / "sheet.csv").write_text("id,expr\nrow,a = 3\n")
    engine = Engine(SCHEMA)
    engine.subscribe("a = 1", id="saved", owner="y", metadata={"k": 1})
    engine.save(tmp_path / "backup")
    paths = [str(tmp_path / name) for name in ("rules", "sheet.csv", "backup")]
    options: dict[str, Any] = {"name": "shop", "owner_from_id": True}
    expected = [("given", "x"), ("row", "row"), ("saved", "y"), ("shop/late", "shop/late")]
    read = read_subscriptions(spark, paths, **options).select("id", "owner").collect()
    assert sorted(map(tuple, read)) == expected
    assert schema_of_rules(None, paths).to_json() == SCHEMA.to_json()
    made = prepare_subscriptions(spark, paths, SCHEMA, str(tmp_path / "out"), **options)
    prepared = pq.read_table(made.subscriptions).to_pylist()
    assert sorted((row["id"], row["owner"]) for row in prepared) == expected


def test_a_delta_table_is_never_read_as_plain_parquet(spark: SparkSession, tmp_path: Path) -> None:
    (tmp_path / "_delta_log").mkdir()
    pq.write_table(pa.table({"id": ["deleted"], "expr": ["a = 1"]}), tmp_path / "0.parquet")
    for read in lambda: read_subscriptions(spark, [str(tmp_path)]), lambda: open_rules(tmp_path, spark):
        with pytest.raises(CallerError, match="delta-spark"):
            read()


def test_an_invalid_rule_is_named(spark: SparkSession, tmp_path: Path) -> None:
    rules = [{"id": "good", "expr": "a > 1"}, {"id": "wrong", "expr": "a >"}]
    for source in (rules, write_lines(tmp_path / "rules.ndjson", rules), spark.createDataFrame(rules)):
        with pytest.raises(CallerError, match="wrong"):
            match(spark.sql("SELECT 1 AS event_id, 2 AS a"), source)


def test_a_long_cause_is_shown_whole() -> None:
    cause = "File " + "/folder" * 40 + "/airlines.csv does not exist"
    assert cause in str(StoreError("Spark could not read the input", seen=cause))


class Batches:
    """Begins micro-batches as a stream does, with a new follower for each, as after a restart."""

    def __init__(self, spark: SparkSession, source: Any, checkpoint: Path) -> None:
        self.spark, self.source, self.checkpoint = spark, source, checkpoint

    def begin(self, batch_id: int) -> tuple[int, int]:
        """Return the generation, and its number of rules."""
        follower = pickle.loads(pickle.dumps(follow(self.source, self.checkpoint, self.spark)))
        _, self.rules, _ = follower.begin(self.spark, self.checkpoint, batch_id, 0)
        return self.rules.generation, self.rules.layouts[0].subscriptions


@pytest.mark.parametrize("kind", ["folder", "parquet", "catalog"])
def test_a_stream_follows_its_source(
    spark: SparkSession, tmp_path: Path, kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(following, "PATIENCE_S", 0)
    monkeypatch.setattr(changes, "EMPTY_FOR_S", 0)
    folder = tmp_path / "rules"

    def store(*expressions: str) -> None:
        rows = [{"id": str(at), "expr": text} for at, text in enumerate(expressions)]
        if kind == "folder":
            write_lines(folder / "rules.ndjson", rows)
        else:
            folder.mkdir(exist_ok=True)
            pq.write_table(pa.Table.from_pylist(rows), folder / "rules.parquet")

    store("a >")
    if kind == "catalog":
        spark.sql(f"CREATE TABLE followed_rules USING parquet LOCATION '{folder}'")
    batches = Batches(spark, RuleTable("followed_rules") if kind == "catalog" else folder, tmp_path / "state")
    assert batches.begin(0) == batches.begin(1) == (1, 0)
    store("a > 1", "a > 2")
    assert batches.begin(1) == (1, 0)  # a replay
    assert batches.begin(2) == (2, 2)
    store("a > 1", "a >")
    assert batches.begin(3) == (3, 1)
    shutil.rmtree(folder)
    with pytest.raises(StoreError, match="cannot update its rules"):
        batches.begin(4)
    store("a > 1", "a > 2", "a > 3")
    assert batches.begin(4) == (4, 3)
    (folder / os.listdir(folder)[0]).unlink()
    assert batches.begin(5) == (5, 0)
    spark.sql("DROP TABLE IF EXISTS followed_rules")


def test_a_stream_follows_one_tenant_of_a_cluster(spark: SparkSession, tmp_path: Path) -> None:
    with Cluster(shards=1, replicas=1, pin=False, schema=SCHEMA) as cluster:
        address = RunningCluster(cluster.data_dir, tenant="shop")
        batches = Batches(spark, address, tmp_path)
        with cluster.client(timeout_s=60) as other, address.client() as client:
            other.subscribe("a > 0")
            assert batches.begin(0) == (1, 0)
            made = client.subscribe("a > 1", id="one", metadata={"k": 1}, enabled=False)
            assert batches.begin(1) == batches.begin(2) == (2, 1)
            assert batches.rules.schema.to_json() == SCHEMA.to_json()
            [row] = read_rules(address, None).rows
            assert (row["id"], row["handle"], row["enabled"]) == ("one", made.handle, False)
            assert json.loads(row["metadata"]) == {"k": 1}
    batches.source = RunningCluster(address.data_dir, timeout_s=0.1)
    with pytest.raises(ClusterError, match="cannot update its rules"):
        batches.begin(3)


def test_the_command_does_not_go_on_with_the_last_rules(spark: SparkSession, tmp_path: Path) -> None:
    rules = tmp_path / "rules/rules.ndjson"
    arguments = ["stream", f"{tmp_path}/events", "--rules", str(rules), "--once", "--format", "json"]
    arguments += ["--output", f"{tmp_path}/out", "--checkpoint", f"{tmp_path}/state"]
    write_lines(tmp_path / "events/0.json", EVENTS[:2])
    with pytest.raises(StoreError):
        follow(rules, tmp_path / "state", spark).start(spark, tmp_path / "state")
    write_lines(rules, [{"id": "odd", "expr": "a = 1 or a = 3"}])
    assert CliRunner().invoke(pipeline, [*arguments, "--cluster"]).exit_code == 2
    assert CliRunner().invoke(pipeline, arguments, catch_exceptions=False).exit_code == 0
    batch = ["match", f"{tmp_path}/events", "--rules", str(rules), "--output", f"{tmp_path}/matches"]
    assert "1 match" in CliRunner().invoke(pipeline, batch).output
    rules.unlink()
    write_lines(tmp_path / "events/1.json", EVENTS[2:])
    assert "cannot update its rules" in str(CliRunner().invoke(pipeline, arguments).exception)
    assert sorted(pq.read_table(tmp_path / "out")["id"].to_pylist()) == ["odd"]


@pytest.mark.parametrize("staging", ["_temporary", "__magic", "__magic_job-1f2e"])
def test_rules_are_not_read_while_a_job_writes_them(staging: str, tmp_path: Path) -> None:
    (tmp_path / staging).mkdir()
    with pytest.raises(StoreError, match="a job is writing the rules"):
        table_of(RuleFiles(tmp_path), None)


def test_a_killed_job_does_not_hide_the_rules_that_a_later_one_has_committed(tmp_path: Path) -> None:
    (tmp_path / "__magic_job-1f2e").mkdir()
    (tmp_path / "_SUCCESS").touch()
    assert table_of(RuleFiles(tmp_path), None) is None
