"""The commands on an external Spark: through Spark Connect and ``spark-submit``."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.pipeline.folders import write_folder

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

TIMEOUT_S = 300
SUBSCRIPTIONS = (
    '{"id": "expensive", "expr": "price > 6"}\n{"id": "cheap", "expr": "price < 2"}\nprice = = 2\n'
)
MATCHED = [(0, "cheap"), (1, "cheap"), (7, "expensive"), (8, "expensive"), (9, "expensive")]
URI = "viewfs://connect/mount"
COMMANDS = [
    ["prepare", "subscriptions", "some.ndjson", "--output", "prepared", "--json"],
    ["statistics", "events", "--output", "statistics", "--json"],
    ["build", "prepared/subscriptions", "--statistics", "statistics", "--output", "layout", "--json"],
    ["match", "events", "--layout", f"{URI}/layout", "--output", f"{URI}/matches", "--ids", "--json"],
    ["groups", "--layout", "layout", "--events", "events/a.parquet", "--attributes", "price",
     "--output", "groups", "--json"],
    ["stream", "arriving", "--layout", "layout", "--output", "streamed", "--checkpoint", "checkpoint",
     "--once", "--ids", "--json"],
    ["match", "arriving", "--layout", "layout", "--output", "alerts", "--key", "shop",
     "--order-by", "event_id", "--metadata", "--json"],
]  # fmt: skip


def write_inputs(folder: Path) -> None:
    table = pa.table({"event_id": list(range(10)), "price": list(range(10)), "shop": ["north"] * 10})
    for name in ("events", "arriving"):
        (folder / name).mkdir()
        pq.write_table(table, folder / name / "a.parquet")
    (folder / "some.ndjson").write_text(SUBSCRIPTIONS)


def matched(folder: Path) -> list[tuple[int, str]]:
    return sorted((row["event_id"], row["id"]) for row in pq.read_table(folder).to_pylist())


def test_remote_session_gives_the_same_results_as_a_local_one(
    spark: SparkSession, connect_url: str, tmp_path: Path
) -> None:
    """Paths are given as in a shell; the server and its workers have another working directory."""
    write_inputs(tmp_path)
    (tmp_path / "events" / "b.parquet").write_bytes(b"PAR1 and nothing else")
    mount = ["--conf", f"fs.viewfs.mounttable.connect.link./mount={tmp_path.as_uri()}"]
    commands = json.dumps([mount + command for command in COMMANDS])
    done = subprocess.run(
        [sys.executable, str(Path(__file__).with_name("connect_session.py"))],
        input=commands, cwd=tmp_path, env={**os.environ, "SPARK_REMOTE": connect_url},
        capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    reported = json.loads(done.stdout)
    assert reported["session"] == "pyspark.sql.connect.session"
    assert [code for code, _, _ in reported["commands"]] == [1, 1, 0, 1, 0, 0, 0], reported["commands"]
    prepared, counted, built, found, grouped, streamed, _ = (
        json.loads(out) for _, out, _ in reported["commands"]
    )
    assert prepared["codes"] == {"bad_text": 1}
    assert counted["events"] == 10 and built["subscriptions"] == 2 and streamed["matches"] == len(MATCHED)
    assert matched(tmp_path / "matches" / "outcome=match") == MATCHED
    (reject,) = found["rejects"]
    assert reject["file"] == str(tmp_path / "events" / "b.parquet") and reject["seen"]
    assert grouped["owners"] == 1
    assert matched(tmp_path / "streamed" / "batch_id=0" / "outcome=match") == MATCHED
    assert matched(tmp_path / "alerts" / "outcome=match") == [(0, "cheap"), (7, "expensive")]


def test_a_failed_job_keeps_the_earlier_result_at_a_uri(connect_url: str, tmp_path: Path) -> None:
    script = f"""
import pytest
from pyspark.sql import Observation, SparkSession, functions as F
from pubsub_cluster.pipeline.results import write_result

spark, output = SparkSession.builder.getOrCreate(), "viewfs://kept/mount/out"
spark.conf.set("fs.viewfs.mounttable.kept.link./mount", "{tmp_path.as_uri()}")
result = spark.range(1).selectExpr("id event_id", "'old' id", "string(null) reject")
write_result(result, output)
seen = Observation()  # as in a replayed micro-batch
write_result(result.withColumn("id", F.lit("new")).observe(seen, F.count("id").alias("n")), output)
assert seen.get["n"] == 1
with pytest.raises(Exception, match="outage"):
    write_result(result.withColumn("id", F.raise_error("outage").cast("string")), output)
"""
    environment = {**os.environ, "SPARK_REMOTE": connect_url}
    subprocess.run([sys.executable, "-c", script], env=environment, timeout=TIMEOUT_S, check=True)
    assert matched(tmp_path / "out") == [(0, "new")]


@pytest.mark.spark
@pytest.mark.slow
def test_command_runs_under_spark_submit(tmp_path: Path) -> None:
    pyspark = pytest.importorskip("pyspark", reason="the extra `spark` is not installed")
    from pubsub_cluster.cli import __main__ as script
    from pubsub_cluster.pipeline.spark.java import find_java_home

    write_inputs(tmp_path)
    write_folder(
        tmp_path / "layout", [{"id": "expensive", "expr": "price > 6"}, {"id": "cheap", "expr": "price < 2"}]
    )
    home = find_java_home(tmp_path / "java")
    environment = {**os.environ, "PYSPARK_PYTHON": sys.executable, "SPARK_LOCAL_IP": "127.0.0.1"}
    environment |= {} if home is None else {"JAVA_HOME": str(home)}
    submit = [str(Path(pyspark.__file__).parent / "bin" / "spark-submit"), "--master", "local[1]"]
    submit += ["--conf", "spark.ui.enabled=false", "--conf", "spark.log.level=FATAL"]
    submit += ["--driver-java-options", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC", str(script.__file__)]
    command = ["pipeline", "match", "events", "--layout", "layout", "--output", "matches", "--ids", "--json"]
    done = subprocess.run(
        submit + command, cwd=tmp_path, env=environment,
        capture_output=True, text=True, timeout=TIMEOUT_S, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr[-2_000:]
    # spark-submit merges the standard error, with PySpark's warnings, into the output.
    assert json.loads(done.stdout.splitlines()[-1])["matches"] == len(MATCHED)
    assert matched(tmp_path / "matches" / "outcome=match") == MATCHED
