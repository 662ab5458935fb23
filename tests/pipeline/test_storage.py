"""Layouts and results behind URIs. Hadoop's viewfs is a file system that only the JVM can reach."""

from __future__ import annotations

import json
import shutil
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.cli.pipeline.command import pipeline
from pubsub_cluster.pipeline.spark.memory import executor_memory_bytes, memory_beside_heap
from pubsub_cluster.pipeline.storage import cache
from pubsub_cluster.pipeline.storage.files import load_json
from pubsub_cluster.pipeline.streaming.kafka import parse_topics
from pubsub_cluster.storage.layout_folder import GENERATIONS_KEPT, PART_KIND
from pubsub_cluster.system import cpus
from tests.pipeline.folders import write_folder

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

RULES = [{"id": "one", "expr": "a = 1"}]
GIB = 1 << 30


@pytest.fixture(autouse=True)
def own_cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cache, "cache_roots", lambda: [tmp_path / "cache"])


def test_a_host_fetches_a_part_once_and_again_if_it_is_damaged(tmp_path: Path) -> None:
    (part,) = write_folder(tmp_path / "layout", RULES).paths
    fetched = []

    def open_part(_: int = 0) -> Path:
        with cache.cache_entry("key", 1, b"{}") as folder:
            cache.fetch(folder / part.name, PART_KIND, lambda path: fetched.append(shutil.copy(part, path)))
        return folder / part.name

    with ThreadPoolExecutor(4) as pool:
        (copy,) = set(pool.map(open_part, range(4)))
    assert len(fetched) == 1
    damaged = part.read_bytes().replace(b"one", b"two", 1)
    copy.write_bytes(damaged)
    assert open_part().read_bytes() == part.read_bytes() and len(fetched) == 2
    for path in (part, copy):
        path.write_bytes(damaged)
    with pytest.raises(StoreError, match="damaged"):
        open_part()


def test_the_cache_evicts_all_but_recent_and_held_entries(tmp_path: Path) -> None:
    with cache.cache_entry("held", 1, b"{}") as held:
        for number in range(3 * cache.ENTRIES_KEPT):
            with cache.cache_entry(str(number), 1, b"{}"):
                pass
    assert held.exists() and len(list((tmp_path / "cache/layouts").iterdir())) <= cache.ENTRIES_KEPT + 2


def test_an_interrupted_overwrite_is_read_from_its_copy(tmp_path: Path) -> None:
    (tmp_path / "a.json").write_text("")
    (tmp_path / "a.json.part").write_text("[2]")
    assert load_json(tmp_path / "a.json") == [2]
    (tmp_path / "a.json").write_text("[1]")
    assert load_json(tmp_path / "a.json") == [1]


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, 15 * GIB),
        ({"spark.executor.memory": "12G"}, 4 * GIB),
        ({"spark.executor.pyspark.memory": "2048"}, 2 * GIB),
        ({"spark.master": "yarn", "spark.executor.memory": "10gb"}, GIB),
        ({"spark.master": "yarn", "spark.executor.memoryOverhead": "3g"}, 3 * GIB),
    ],
)
def test_executor_memory_follows_the_spark_settings(settings: dict[str, str], expected: int) -> None:
    assert memory_beside_heap(16 * GIB, settings.get) == expected


def test_a_container_limits_the_memory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cpus, "CGROUP_ROOT", tmp_path)
    monkeypatch.setattr(cpus, "CGROUP_MEMBERSHIP", tmp_path / "membership")
    (tmp_path / "pod").mkdir()
    for name, text in {"membership": "0::/pod", "pod/memory.max": "max", "memory.max": "4096"}.items():
        (tmp_path / name).write_text(text + "\n")
    assert executor_memory_bytes(None) == 4096


def test_kafka_addresses_are_parsed() -> None:
    assert parse_topics("kafka://a:1,[::1]:2/x.y,z") == ("a:1,[::1]:2", ["x.y", "z"])
    for address in ("kafka://a/x", "kafka://a:1", "kafka://me:secret@a:1/x"):
        with pytest.raises(CallerError, match="malformed") as raised:
            parse_topics(address)
        assert "secret" not in str(raised.value)


def test_a_missing_connector_is_named(spark: SparkSession) -> None:
    from pubsub_cluster.pipeline.streaming.kafka import require_kafka

    with pytest.raises(CallerError, match=f"spark-sql-kafka-0-10_2.1.:{spark.version}"):
        require_kafka(spark)


def test_every_path_may_be_a_uri(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from pubsub_cluster.pipeline.storage import layouts, shipping

    def run(command: str, exit_code: int = 0) -> dict:
        arguments = [word.replace("@", f"viewfs://{store}/mount/a b/") for word in command.split()]
        done = CliRunner().invoke(pipeline, [*arguments, "--json"], catch_exceptions=False)
        assert done.exit_code == exit_code, done.output
        return json.loads(done.stdout)

    store, lake = uuid.uuid4().hex, tmp_path / "a b"
    spark.conf.set(f"fs.viewfs.mounttable.{store}.link./mount", tmp_path.as_uri())
    monkeypatch.setattr(layouts, "is_local", lambda _: False)
    monkeypatch.setattr(shipping, "CHUNK_BYTES", 8_192)
    (lake / "events").mkdir(parents=True)
    pq.write_table(pa.table({"event_id": [7, 8], "a": [1, 2]}), lake / "events/a.parquet")
    (lake / "rules.txt").write_text(json.dumps(RULES[0]) + "\na = = 2\n")
    for _ in range(GENERATIONS_KEPT):
        write_folder(lake / "layout", [])

    run("statistics @events --output @statistics")
    built = run("build @rules.txt --statistics @statistics --output @layout", exit_code=1)
    assert (built["folder"], built["sampled_events"]) == (
        f"viewfs://{store}/mount/a b/layout/generation-000004",
        2,
    )
    assert not (lake / "layout/generation-000001").exists() and not list(lake.glob("layout/*/work"))
    assert pq.read_table(lake / "layout/generation-000004/refused").num_rows == 1
    run("match @events --layout @layout --output @matches --ids")
    run("stream @events --layout @layout --output @streamed --checkpoint @checkpoint --once")
    for table in ("matches", "streamed"):
        assert [(row["event_id"], row["id"]) for row in pq.read_table(lake / table).to_pylist()] == [
            (7, "one")
        ]
    assert (lake / "checkpoint/commits/0").exists()
    with pytest.raises(CallerError, match="another checkpoint"):
        run("stream @events --layout @layout --output @streamed --checkpoint @other --once")


def test_a_job_keeps_its_generation_and_a_failed_one_the_old_result(
    spark: SparkSession, tmp_path: Path
) -> None:
    from pubsub_cluster.pipeline.batch import match_events
    from pubsub_cluster.pipeline.results import write_result

    layout, output = tmp_path / "layout", tmp_path / "out"
    events = spark.sql("select 1L as event_id, 1L as a")
    write_folder(layout, RULES)
    planned = match_events(events, layout)
    for _ in range(GENERATIONS_KEPT + 1):
        write_folder(layout, RULES)
    assert write_result(planned, output)["matches"] == 1
    assert spark.read.parquet(str(output)).schema["handle"].metadata == {"generation": 1}
    assert not (layout / "generation-000002").exists()

    planned, before = match_events(events, layout), set(output.rglob("*"))
    shutil.rmtree(layout)
    with pytest.raises(Exception, match="an executor cannot see the layout"):
        write_result(planned, output)
    assert set(output.rglob("*")) == before


def test_an_empty_result_is_a_table(spark: SparkSession, tmp_path: Path) -> None:
    from pubsub_cluster.pipeline.results import write_result

    result = spark.range(0, 1, 1, 1).selectExpr("id as event_id", "id as handle", "string(null) as reject")
    assert write_result(result.where("handle > 5"), tmp_path)["matches"] == 0
    assert spark.read.parquet(str(tmp_path)).columns == [*result.columns, "outcome"]
    assert pq.read_table(tmp_path / "outcome=match").num_rows == 0
