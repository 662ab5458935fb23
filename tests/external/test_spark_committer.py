"""Jobs on S3 start again over what the magic committer has staged for a job that never ended."""

import json
from importlib.metadata import version

import pyarrow.fs
import pyarrow.parquet as pq
import pytest

from tests.external.downloads import jars
from tests.external.spark_driver import spark_driver
from tests.pipeline.folders import write_folder
from tests.support.clusters import wait_until

pytestmark = pytest.mark.external

# Its first task commits. The second sleeps until the driver is killed, so the job never cleans up.
STUCK_JOB = """
import threading
rows = spark.range(0, 2, 1, 2).selectExpr("reflect('java.lang.Thread', 'sleep', id * 600000) slept")
threading.Thread(target=rows.write.parquet, args=[{!r}], daemon=True).start()
"""


@pytest.fixture
def driver(s3, tmp_path):
    cloud = jars(f"org.apache.spark:spark-hadoop-cloud_2.13:{version('pyspark')}")
    patterns = ("spark-hadoop-cloud*", "hadoop-aws-*", "bundle-*", "analyticsaccelerator-s3-*")
    connectors = [jar for pattern in patterns for jar in cloud.glob(pattern)]  # Spark then chooses magic
    with spark_driver(tmp_path, {"spark.master": "local[3]"} | s3.spark_settings, connectors) as one:
        yield one


def test_a_stream_and_a_batch_job_replace_staged_files(driver, s3):
    def arrive(event_id):
        with s3.files.open_output_stream(f"lake/magic/in/{event_id}.json") as file:
            file.write(json.dumps({"event_id": event_id, "a": 1}).encode())

    def staged():
        found = s3.files.get_file_info(pyarrow.fs.FileSelector("lake/magic", recursive=True))
        return [one.path for one in found if "/__magic" in one.path and one.path.endswith(".pendingset")]

    at = "s3a://lake/magic"
    stream = f"stream {at}/in --format json --layout rules --checkpoint {at}/state --once --output {at}/out"
    write_folder(driver.folder / "rules", [{"id": "one", "expr": "a = 1"}])
    arrive(1)
    driver.pipeline(stream)
    for table in ("out/batch_id=1", "matches"):
        driver.python(STUCK_JOB.format(f"{at}/{table}/outcome=match"))
    wait_until(lambda: len(staged()) == 2, "both jobs have staged a file", timeout_s=120)

    arrive(2)
    driver.pipeline(stream)
    driver.pipeline(f"match {at}/in --layout rules --output {at}/matches")
    assert not staged()
    for output in ("out", "matches"):
        found = pq.read_table(f"lake/magic/{output}", filesystem=s3.files)["event_id"].to_pylist()
        assert sorted(map(int, found)) == [1, 2]
