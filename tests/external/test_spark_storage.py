"""The pipeline on Delta tables, and on a file system that only Hadoop can read."""

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.external.downloads import jars
from tests.external.spark_driver import spark_driver

pytestmark = pytest.mark.external
RULES = """{"id": "de", "expr": "country = 'DE' AND user.age > 1"}\n"""
DELTA = {
    "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
    "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
    "spark.databricks.delta.snapshotPartitions": "1",
}
NOTE_SYNCS = """
import os
os.fsync = lambda descriptor, os=os: os.fsync.paths.append(os.readlink(f"/proc/self/fd/{descriptor}"))
os.fsync.paths = []
"""


def write_inputs(folder):
    events = pa.table({"event_id": [1, 2, 3], "country": ["DE", "DE", "FR"], "user": [{"age": 5}] * 3})
    pq.write_to_dataset(events, folder / "events", ["country"])
    (folder / "rules.ndjson").write_text(RULES)
    (folder / "schema.json").write_text('{"attributes": [{"name": "country", "domain": "string"}]}')


def matched(folder):
    return sorted(pq.read_table(folder)["event_id"].to_pylist())


def test_pipeline_runs_on_a_hadoop_file_system(tmp_path):
    write_inputs(tmp_path)
    mount, at = (
        {"spark.hadoop.fs.viewfs.mounttable.store.link./mount": tmp_path.as_uri()},
        "viewfs://store/mount",
    )
    with spark_driver(tmp_path, mount) as driver:
        driver.pipeline(f"build rules.ndjson --output {at}/layout")
        driver.pipeline(f"match {at}/events --layout {at}/layout --output matches")
        driver.pipeline("stream events --layout layout --output streamed --checkpoint state --once")
        assert matched(tmp_path / "matches") == matched(tmp_path / "streamed") == [1, 2]
        assert "3 events" in driver.pipeline("statistics events --output statistics")
        assert "1 owner" in driver.pipeline(
            f"groups --events events --layout layout --attributes country --output {at}/groups"
        )
        driver.pipeline("prepare subscriptions rules.ndjson --output rules")


def test_pipeline_runs_on_delta_tables(tmp_path):
    write_inputs(tmp_path)
    lib = jars("io.delta:delta-spark_4.3_2.13:4.5.0")
    with spark_driver(tmp_path, DELTA, [*lib.glob("delta*"), *lib.glob("unity*")]) as driver:
        driver.pipeline("build rules.ndjson --output layout")
        driver.python(
            f"spark.read.parquet('events').write.save('{tmp_path}/table', 'delta', partitionBy='country')"
        )
        driver.rows(f"DELETE FROM delta.`{tmp_path}/table` WHERE event_id = 2")
        driver.pipeline("match table --layout layout --output matches")
        assert matched(tmp_path / "matches") == [1]
        stream = "stream table --layout layout --output out --output-format delta --checkpoint state --once"
        driver.python(NOTE_SYNCS)
        for _ in range(2):
            output = driver.pipeline(stream)
            assert "0: 2 events, 1 match" in output
            for name in ("0", ".0.crc"):  # as if the driver had died before Spark's commit
                (tmp_path / "state/commits" / name).unlink()
        assert driver.rows(f"SELECT event_id, id FROM delta.`{tmp_path}/out`") == [(1, "de")]
        written = {str(one) for one in (tmp_path / "out").rglob("*") if one.suffix in (".parquet", ".json")}
        assert written and written <= {*driver.python("import os; answer = os.fsync.paths")}
        assert "micro-batches after" not in output
        driver.rows(f"UPDATE delta.`{tmp_path}/out` SET batch_id = 1")  # as if the checkpoint were older
        assert "micro-batches after 0" in driver.pipeline(stream)
        driver.pipeline("prepare events events --schema schema.json --output prepared")
        assert matched(tmp_path / "prepared/events") == [1, 2, 3]
