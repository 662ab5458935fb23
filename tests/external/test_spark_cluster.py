"""The pipeline on two separate executors, with S3 and Kafka. Only the JVMs know the S3 endpoint and keys."""

import json
import random
import re
from importlib.metadata import version
from importlib.util import find_spec
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.demo.flight_tables import data_folder
from tests.external.downloads import jars
from tests.external.spark_driver import SEPARATE_EXECUTORS, spark_driver
from tests.pipeline.flight_extract import write_extract
from tests.pipeline.folders import write_folder
from tests.support.manual import before, section

pytestmark = pytest.mark.external


@pytest.fixture(scope="module")
def driver(s3, tmp_path_factory):
    (hadoop,) = Path(find_spec("pyspark").origin).parent.glob("jars/hadoop-client-api-*.jar")
    aws = jars(f"org.apache.hadoop:hadoop-aws:{hadoop.stem.rpartition('-')[2]}")
    kafka = jars(f"org.apache.spark:spark-sql-kafka-0-10_2.13:{version('pyspark')}")
    connectors = [*aws.iterdir(), *kafka.glob("*kafka*"), *kafka.glob("commons-pool2*")]
    with spark_driver(
        tmp_path_factory.mktemp("driver"), SEPARATE_EXECUTORS | s3.spark_settings, connectors
    ) as one:
        yield one


def nested_flights():
    """All flights, with the destination's airport and the weather at departure as structs."""
    import pandas as pd

    flights = pd.read_csv(data_folder() / "flights.csv.zip").rename_axis("event_id").reset_index()
    table = pa.Table.from_pandas(flights[["event_id", "month", "carrier", "origin", "dep_delay"]])
    for name, file, ours, theirs, fields in [
        ("airport", "airports.csv", ["dest"], ["faa"], ["faa", "name", "alt"]),
        ("weather", "weather.csv", ["origin", "time_hour"], ["origin", "time_hour"], ["temp", "wind_gust"]),
    ]:
        other = pd.read_csv(data_folder() / file).drop_duplicates(theirs)
        joined = flights[ours].merge(other, "left", left_on=ours, right_on=theirs, indicator=True)
        values = [pa.array(joined[field].to_numpy(), from_pandas=True) for field in fields]
        unknown = pa.array(joined["_merge"] == "left_only")
        table = table.append_column(name, pa.StructArray.from_arrays(values, fields, mask=unknown))
    return table.replace_schema_metadata()


def flight_alerts(count):
    draw = random.Random(1)
    tests = [
        "airport.faa = 'LAX' AND weather.temp < {n}",
        "airport.name CONTAINS 'Intl' AND airport.alt > 1000 AND dep_delay > {n}",
        "NOT EXISTS airport.name AND dep_delay > {n}",
        "carrier = 'UA' AND dep_delay > {n} AND NOT weather.wind_gust > 20",
    ]
    return [
        {
            "id": f"{n % 4}-{n}",
            "expr": f"month = {draw.randint(1, 12)} AND " + tests[n % 4].format(n=draw.randint(20, 90)),
        }
        for n in range(count)
    ]


def test_flights_from_s3_to_s3_equal_the_live_cluster(driver, s3):
    flights, alerts = nested_flights(), flight_alerts(400)
    pq.write_to_dataset(flights, "lake/nested/events", ["month"], filesystem=s3.files)
    with s3.files.open_output_stream("lake/nested/alerts.ndjson") as file:
        file.write("\n".join(map(json.dumps, alerts)).encode())
    at = "s3a://lake/nested"
    driver.pipeline(f"build {at}/alerts.ndjson --events {at}/events --parts 2 --output {at}/layout")
    driver.pipeline(f"match {at}/events --layout {at}/layout --output {at}/matches --ids")
    found = pq.read_table("lake/nested/matches", filesystem=s3.files).to_pydict()

    expected = []
    with Cluster(pin=False) as cluster, cluster.client(timeout_s=300) as client:
        for alert in alerts:
            client.subscribe(alert["expr"], id=alert["id"])
        for first in range(0, len(flights), 5_000):
            matches = client.publish(flights.slice(first, 5_000), ids=True)
            expected += [(first + row, name) for row in range(len(matches)) for name in matches.ids_of(row)]
    assert len(flights) == 336_776 and {name[0] for _, name in expected} == set("0123")
    assert sorted(zip(found["event_id"], found["id"], strict=True)) == sorted(expected)
    # Both executors fetched both parts into their own caches.
    assert len(list(driver.folder.glob("spark/work/*/*/cache/layouts/*/*/part-00001.packed"))) == 2

    assert "links to an input" in driver.pipeline(
        f"match {at}/events --layout {at}/layout --output s3a://lake", 1
    )
    refused = driver.pipeline(f"match {at}/events --layout {at}/layout --output {at}/alerts.ndjson", 1)
    assert "not part of an earlier result" in refused


def test_a_planned_job_outlives_its_layout_and_replaces_a_result(driver, s3):
    write_folder(driver.folder / "private", [{"id": "one", "expr": "event_id = 1"}])
    driver.python("""
import shutil
from pubsub_cluster.pipeline.batch import match_events
from pubsub_cluster.pipeline.results import write_result
planned = match_events(spark.range(0, 3, 1, 1).toDF("event_id"), "private")
shutil.rmtree("private")
write_result(planned.where("handle > 1"), "s3a://lake/replaced")
write_result(planned, "s3a://lake/replaced")
""")
    assert pq.read_table("lake/replaced", filesystem=s3.files)["event_id"].to_pylist() == [1]


def test_a_record_can_be_read_while_it_is_replaced(driver):
    seen = driver.python("""
from concurrent.futures import ThreadPoolExecutor
from pubsub_cluster.pipeline.storage.files import load_json, store_json
from pubsub_cluster.pipeline.storage.remote import RemotePath
record, answer = RemotePath("s3a://lake/replaced.json", spark), []
store_json(record, {"text": ""})
with ThreadPoolExecutor(1) as pool:
    writer = pool.submit(lambda: [store_json(record, {"text": "x" * size}) for size in range(1, 61)])
    while not writer.done():
        answer.append(len(load_json(record)["text"]))
    writer.result()
answer.append(len(load_json(record)["text"]))
""")
    assert seen == sorted(seen) and seen[-1] == 60


def test_kafka_to_kafka_resumes_from_a_checkpoint_on_s3(driver, kafka):
    broker = f"kafka://{kafka.servers}"
    command = f"stream {broker}/in --layout rules --checkpoint s3a://lake/state --once --output {broker}/"
    write_folder(driver.folder / "rules", [{"id": "de", "expr": "to.country = 'DE'"}])
    kafka.produce(
        "in", [b'{"event_id": 1, "to": {"country": "DE"}}', None, b"\xff", b'{"to": {"country": "DE"}}']
    )
    assert "read its own output" in driver.pipeline(command.replace("/in ", "/in,out ") + "out", 1)
    assert "0: 3 events, 1 rejected, 2 matches" in driver.pipeline(command + "out", 1)
    write_folder(driver.folder / "rules", [{"id": "fr", "expr": "to.country = 'FR'"}])
    kafka.produce("in", [b'{"to": {"country": "FR"}}'])
    driver.pipeline(command + "out --event-id ''")
    assert [(one.key(), json.loads(one.value())) for one in kafka.messages("out")] == [
        (b"1", {"event_id": "1", "handle": 1, "id": "de", "batch_id": 0}),
        (None, {"handle": 1, "id": "de", "batch_id": 0}),
        (b"in/0/4", {"event_id": "in/0/4", "handle": 1, "id": "fr", "batch_id": 1}),
    ]
    assert sum(json.loads(one.value())["rows"] for one in kafka.messages("out.rejects")) == 1
    assert not (driver.folder / "s3a:").exists()


def test_guide_examples_run(driver, s3, kafka, tmp_path):
    """Runs the Python blocks and pipeline commands in order, on every 400th flight."""
    extract = write_extract(tmp_path / "flights")
    driver.python(
        "import pathlib, pubsub_cluster.demo.flights_job as flights\n"
        f"flights.data_folder = lambda: pathlib.Path({str(extract)!r})"
    )
    kafka.produce("flights", [b'{"event_id": 1, "dest": "LAX"}'])
    pages = (
        before("guides/spark", "Alerts"),
        *re.findall(r"(?ms)^### Backtests$.*?(?=^#)", section("guides/spark", "Alerts")),
        section("guides/spark", "Very many rules"),
        section("guides/spark", "Running on your own Spark"),
        section("guides/spark", "Spark in front of a cluster"),
    )  # `test_spark_alerts` runs the keyed streams
    (driver.folder / "alerts.ndjson").write_text('{"id": "big", "expr": "price > 100"}')
    (driver.folder / "orders.csv").write_text("event_id,price\n1,40\n2,250\n")
    guide = "".join(pages).replace("\\\n", "").replace("broker:9092", kafka.servers)
    with Cluster(pin=False) as cluster:
        for language, block in re.findall(r"^```(\w+)\n(.*?)^```", guide, re.M | re.S):
            if language == "python":
                driver.python(block.replace("/srv/cluster", str(cluster.data_dir)))
            for command in re.findall(r"^pubsub-cluster pipeline (.*)", block, re.M):
                if not re.search("--cluster|^pack", command):  # those name other hosts
                    driver.pipeline(command)
    tables = [pq.read_table(driver.folder / name) for name in ("found", "streamed", "matches")]
    tables.append(pq.read_table("lake/matches", filesystem=s3.files))
    found, streamed, local, remote = (
        sorted((str(row["event_id"]), row["id"]) for row in table.to_pylist()) for table in tables
    )
    assert found == streamed == [("2", "big")] and local == remote != []
