"""No event is dropped without a report, and a streaming DataFrame is matched with a moving clock."""

import time
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from click.testing import CliRunner

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.base.user_warnings import PubSubWarning
from pubsub_cluster.cli.pipeline.command import pipeline
from tests.pipeline.folders import write_folder

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import DataFrame, SparkSession

from pubsub_cluster.pipeline.batch import match, match_files

WAIT_S = 120
RULES = [
    {"id": "late", "expr": "delay > 60"},
    {"id": "near", "expr": "POINT(lat, lon) WITHIN 5 km OF (52.5, 13.4)"},
    {"id": "sum", "expr": "fare + tip > 10"},
]


@pytest.fixture(autouse=True)
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    write_folder(tmp_path / "layout", RULES)


def pairs(result: DataFrame) -> list[tuple[int, str]]:
    return sorted((row.event_id, row.id) for row in result.withColumnRenamed("rule_id", "id").collect())


def test_match_reads_only_named_columns_and_fails_for_a_reject(spark: SparkSession) -> None:
    events = spark.sql(
        "SELECT *, 52.5D lat, 13.4D lon, 9D fare, 2D tip, double('NaN') unrelated "
        "FROM VALUES (1, array(75D)), (2, array_repeat(75D, 1100000)), (3, array(5D)) "
        "AS t(event_id, delay)"
    ).coalesce(1)
    with pytest.raises(Exception, match=r"rejected input.*too many entries.*strict=False"):
        events.transform(match, "layout").collect()
    found = pairs(events.transform(match, "layout", ids=True, strict=False))
    assert found == [(1, "late"), (1, "near"), (1, "sum"), (2, "near"), (2, "sum"), (3, "near"), (3, "sum")]


def test_an_area_matches_the_points_of_a_struct_column(spark: SparkSession) -> None:
    area = {"type": "Polygon", "coordinates": [[[0, 0], [4, 0], [0, 2]]]}
    write_folder(Path("areas"), [{"id": "in", "expr": {"attr": "place", "op": "inside", "area": area}}])
    events = spark.sql(
        "SELECT id event_id, named_struct('coordinates', array(id * 1D, 1D)) place FROM range(5)"
    )
    assert pairs(events.coalesce(1).transform(match, "areas", ids=True)) == [(0, "in"), (1, "in"), (2, "in")]


def test_an_unnamed_csv_column_rejects_nothing(spark: SparkSession) -> None:
    Path("a.csv").write_text(
        f"event_id,delay,note\n1,75,{'x' * (DEFAULT_LIMITS.string_size_bytes_max + 1)}\n"
    )
    assert pairs(match_files(spark, ["a.csv"], RULES[:1])) == [("1", "late")]


@pytest.mark.usefixtures("spark")
@pytest.mark.parametrize("command", ["match in", "stream in --checkpoint checkpoint --once"])
def test_a_strict_command_fails_and_writes_no_rows(command: str) -> None:
    Path("in").mkdir()
    write_folder(Path("layout"), RULES[:1])
    pq.write_table(pa.table({"event_id": [1, 2], "delay": [[75.0], [75.0] * 1_100_000]}), "in/a.parquet")
    done = CliRunner().invoke(pipeline, f"{command} --layout layout --output out --strict")
    assert "a strict job has rejected input" in str(done.exception) and "first '2'" in str(done.exception)
    assert not list(Path("out").rglob("*.parquet")) and not Path("checkpoint/commits/0").exists()


def test_a_streaming_dataframe_has_a_moving_clock(spark: SparkSession, tmp_path: Path) -> None:
    now_us = time.time_ns() // 1_000
    windows = [{**RULES[0], "id": "old", "valid_until": now_us}, {**RULES[0], "valid_from": now_us}]
    write_folder(tmp_path / "layout", windows)
    Path("in").mkdir()
    pq.write_table(pa.table({"event_id": [1], "delay": [75]}), "in/a.parquet")
    events = spark.readStream.schema("event_id long, delay long").parquet(str(tmp_path / "in"))
    with pytest.MonkeyPatch.context() as patch, pytest.warns(PubSubWarning, match="`match_stream`"):
        patch.setattr(time, "time_ns", lambda: (now_us - 1) * 1_000)  # planned before the windows change
        result = events.transform(match, "layout", ids=True)
    query = result.writeStream.format("memory").queryName("moving").trigger(availableNow=True).start()
    assert query.awaitTermination(WAIT_S)
    assert pairs(spark.table("moving")) == [(1, "late")]
    spark.catalog.dropTempView("moving")
