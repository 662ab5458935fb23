"""Rows that do not reach the output fail the job, and replace or commit nothing."""

import datetime
import json
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from tests.pipeline.folders import write_folder

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pyspark.sql import DataFrame, DataFrameWriter, SparkSession

from pubsub_cluster.pipeline import outputs
from pubsub_cluster.pipeline.prepare.subscriptions import prepare_subscriptions
from pubsub_cluster.pipeline.results import write_result
from pubsub_cluster.pipeline.stream import QueryFailed, arriving_files, match_stream

WAIT_S = 120


def result_of(spark: SparkSession, count: int) -> DataFrame:
    return spark.range(0, count, 1, 2).selectExpr("id event_id", "id handle", "string(null) reject")


def lose_a_file(patch: pytest.MonkeyPatch, root: Path) -> None:
    """Make every write lose one file, as if a task had written it to another host's disk."""
    write = DataFrameWriter.parquet

    def losing(writer: DataFrameWriter, path: str, mode: str) -> None:
        before = set(root.rglob("part-*.parquet"))
        write(writer, path, mode)
        if written := set(root.rglob("part-*.parquet")) - before:
            min(written).unlink()

    patch.setattr(DataFrameWriter, "parquet", losing)


def test_a_folder_that_executors_do_not_see_is_refused(
    spark: SparkSession, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(outputs, "is_local", lambda _: False)
    outputs.check_shared(tmp_path / "new" / "out", spark)
    assert not list(tmp_path.iterdir())

    write_folder(tmp_path / "layout", [{"id": "all", "expr": "value >= 0"}])
    (tmp_path / "rules.ndjson").write_text("value >= 0")
    (tmp_path / "own").mkdir()
    monkeypatch.chdir(tmp_path / "own")
    output = "/proc/self/cwd/out"  # another folder in each process, as a local path is on each host
    stream = spark.readStream.format("rate").load().selectExpr("value event_id", "value")
    for write in (
        lambda: write_result(result_of(spark, 2), output),
        lambda: prepare_subscriptions(spark, [str(tmp_path / "rules.ndjson")], EMPTY_SCHEMA, output),
        lambda: match_stream(stream, tmp_path / "layout", output, "checkpoint", once=True),
    ):
        with pytest.raises(StoreError, match="an executor cannot see the output folder"):
            write()
        assert not list(Path().iterdir())


def test_under_connect_an_absolute_path_may_be_the_servers(spark, tmp_path, monkeypatch) -> None:
    def unseen(*_):
        raise StoreError("an executor cannot see the output folder")

    monkeypatch.setattr("pubsub_cluster.pipeline.results.is_connect", lambda _: True)
    monkeypatch.setattr("pubsub_cluster.pipeline.results.check_shared", unseen)
    monkeypatch.chdir(tmp_path)
    with pytest.raises(StoreError):
        write_result(result_of(spark, 2), "out")
    with pytest.warns(UserWarning, match="on the Spark Connect server"):
        summary = write_result(result_of(spark, 2), tmp_path / "out")
    assert (
        spark.read.parquet(str(tmp_path / "out")).count()
        == summary["matches"] + summary["rejected_rows"]
        == 2
    )


@pytest.mark.parametrize("is_uri", [False, True])
def test_missing_rows_keep_the_earlier_result(spark: SparkSession, tmp_path: Path, is_uri: bool) -> None:
    spark.conf.set("fs.viewfs.mounttable.lost.link./mount", tmp_path.as_uri())
    root = "viewfs://lost/mount" if is_uri else tmp_path
    write_result(result_of(spark, 2), f"{root}/earlier")
    before = set(filter(Path.is_file, tmp_path.rglob("*")))
    with pytest.MonkeyPatch.context() as patch:
        lose_a_file(patch, tmp_path)
        for name in ("earlier", "new"):
            with pytest.raises(StoreError, match=r"does not have the rows.*3 rows.*6 rows"):
                write_result(result_of(spark, 6), f"{root}/{name}")
    assert set(filter(Path.is_file, tmp_path.rglob("*"))) == before


def test_a_micro_batch_with_missing_rows_is_repeated(spark: SparkSession, tmp_path: Path) -> None:
    write_folder(tmp_path / "layout", [{"id": "late", "expr": "delay > 60"}])
    (tmp_path / "in").mkdir()
    pq.write_table(pa.table({"event_id": [7], "delay": [75]}), tmp_path / "in" / "a.parquet")

    def run() -> None:
        events, options = arriving_files(spark, tmp_path / "in")
        folders = (tmp_path / name for name in ("layout", "out", "checkpoint"))
        assert match_stream(events, *folders, once=True, **options).awaitTermination(WAIT_S)

    with pytest.MonkeyPatch.context() as patch, pytest.raises(QueryFailed, match="does not have the rows"):
        lose_a_file(patch, tmp_path)
        run()
    run()
    assert pq.read_table(tmp_path / "out")["event_id"].to_pylist() == [7]


def test_rejects_are_written_with_the_columns_that_a_caller_added(
    spark: SparkSession, tmp_path: Path
) -> None:
    text = json.dumps({"file": "é\n.json", "rows": 2, "reason": "bad"})
    rows = [(1, 5, None, {1: 2}), (None, None, text, None), (None, None, text, None)]
    result = spark.createDataFrame(rows, "event_id long, handle long, reject string, kept map<int, int>")
    summary = write_result(result.selectExpr("*", "date'2026-01-02' AS `the.day`"), tmp_path / "out")
    assert (summary["matches"], summary["rejected_rows"]) == (1, 4)
    stored = spark.read.parquet(str(tmp_path / "out")).orderBy("outcome").collect()
    day = datetime.date(2026, 1, 2)
    assert list(map(tuple, stored)) == [(*row, day, "reject" if row[2] else "match") for row in rows]
    assert list((tmp_path / "out").rglob("_SUCCESS")) == [tmp_path / "out/_SUCCESS"]
