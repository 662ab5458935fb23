"""Keyed streams on real components report what a cluster's keyed queue does."""

import json
import random
import shlex
from importlib.metadata import version

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import Cluster, search
from tests.external.downloads import jars
from tests.external.spark_driver import ROOT, spark_driver
from tests.external.standalone import standalone
from tests.pipeline.alarm_history import History, told_in
from tests.support.manual import code_blocks, section

pytestmark = pytest.mark.external
SETTINGS = {"key": "room", "notify_cleared": True}
FLAGS = "--key room --notify-cleared"
MARKING = """
import json

from pubsub_cluster import excerpt, highlight


@F.udf
def as_html(expr, title):
    event = {"title": title}
    return excerpt(event, highlight(json.loads(expr), event), "title", tag="b")


marked = listings.join(searches.select("id", "expr"), "id").withColumn(
    "html", as_html("expr", "latest.title")
)
"""


def connector():
    found = jars(f"org.apache.spark:spark-sql-kafka-0-10_2.13:{version('pyspark')}")
    return [*found.glob("*kafka*"), *found.glob("commons-pool2*")]


def produce(kafka, topic, events):
    """Two topics stand for two partitions, and each room is in one."""
    for n in range(2):
        kafka.produce(
            f"{topic}{n}", [json.dumps(one).encode() for one in events if (one["room"] or 0) % 2 == n]
        )
    return f"kafka://{kafka.servers}/{topic}0,{topic}1"


def fillers(first, count):
    """Rules that match nothing, but are too many for the driver."""
    return [{"id": f"filler{n}", "expr": f"celsius = {100 + n}"} for n in range(first, first + count)]


def test_alerts_survive_edits_and_killed_executors_and_drivers(tmp_path, kafka):
    with standalone(tmp_path) as hosts, Cluster(workers=1, pin=False) as cluster, cluster.client() as client:
        pack = f"pubsub-cluster pipeline pack --master {hosts.master} --output env.tar.gz"
        *submit, script, _ = shlex.split(hosts.shell(pack, hosts.private).finish().splitlines()[-1])
        submit += ["--jars", ",".join(map(str, connector()))]
        history = History(client, random.Random(1), room_count=40, order_by="time", **SETTINGS)
        client.subscribe_many(fillers(0, 2_500))
        state, sent = hosts.lake / "state", []

        def send():
            history.edit(3)
            sent.extend(events := history.publish(history.readings(300)))
            return produce(kafka, "rooms", events)

        def start(cores):
            settings = f"--conf spark.cores.max={cores} --conf spark.sql.shuffle.partitions={cores + 1}"
            options = f"--cluster --data {cluster.data_dir} --output out --checkpoint state --order-by time"
            return hosts.shell(
                f"{shlex.join(submit)} {settings} {script} pipeline stream {topics} {options} {FLAGS}"
            )

        def committed():
            return [int(one.name) for one in state.glob("commits/[0-9]*")]

        def has_caught_up():
            records = (state / f"pubsub_cluster/batch-{n:012}.json" for n in committed())
            return sum(json.loads(one.read_text())["events"] for one in records) == len(sent)

        def send_until(folder):
            job.wait_for(has_caught_up)
            following = max(committed()) + 1
            send()
            job.wait_for((hosts.lake / folder.format(following)).exists)

        topics = send()
        job = start(cores=2)
        job.wait_for(has_caught_up)
        [base] = state.glob("pubsub_cluster/layers/*")
        client.subscribe_many(fillers(2_500, 600))  # enough for a new base
        send_until("state/pubsub_cluster/alerts-2/{}")
        hosts.kill_executors()
        for _ in range(2):
            send_until("out/batch_id={}")
        job.stop()
        assert "Lost executor" in job.output() and not has_caught_up()
        cluster.kill()
        cluster.start()
        job = start(cores=1)
        for _ in range(3):
            send_until("out/batch_id={}")
        job.wait_for(has_caught_up)
        job.stop()
        history.receive(wait_s=3)
        assert not base.exists() and len(history.told) > 1_000
        assert told_in(pq.read_table(hosts.lake / "out").to_pylist()) == history.told


def test_keyed_alerts_following_and_scale_out_on_a_hadoop_file_system(tmp_path, kafka):
    mount = {"spark.hadoop.fs.viewfs.mounttable.store.link./mount": tmp_path.as_uri()}
    with (
        spark_driver(tmp_path, mount, connector()) as driver,
        Cluster(workers=1, pin=False) as cluster,
        cluster.client() as client,
        cluster.client(tenant="scaled") as scaled,
    ):
        history, twin = (History(one, random.Random(2), **SETTINGS) for one in (client, scaled))
        for _ in range(2):
            for one in (history, twin):
                one.edit(2)
                events = one.readings(100)
            topics = produce(kafka, "old", history.publish(events))
            pq.write_table(
                pa.Table.from_pylist([*history.rules.values(), *fillers(0, 2_500)]),
                tmp_path / "rules.parquet",
            )
            output = f"--output kafka://{kafka.servers}/told --checkpoint viewfs://store/mount/keyed"
            driver.pipeline(f"stream {topics} --rules rules.parquet {output} {FLAGS} --once")
            options = "--tenant scaled --checkpoint scaled --once --kafka-option minPartitions=6"
            shown = driver.pipeline(f"stream {topics} --cluster --data {cluster.data_dir} {options}")
            assert "needs every event" in shown
        history.receive(wait_s=3)
        twin.receive(wait_s=3)
        rows = [json.loads(one.value()) | {"message_key": one.key()} for one in kafka.messages("told")]
        assert told_in(rows) == history.told == twin.told
        of_one_room = [int(row["event_id"]) for row in rows if row["message_key"] == b"1"]
        assert of_one_room and of_one_room == sorted(of_one_room)
        assert len(list(tmp_path.glob("keyed/pubsub_cluster/layers/*"))) == 2


def test_the_example_and_the_guide_run(tmp_path, kafka):
    guide = section("guides/spark", "Alerts").replace("broker:9092", kafka.servers)
    (tmp_path / "example").mkdir()
    (tmp_path / "searches.ndjson").write_text('{"id": "cheap", "owner": "ann", "expr": "price < 100"}')
    prices = [("bike", 80), ("sofa", 90), ("bike", 70), ("sofa", 200)]
    kafka.produce(
        "listings", [json.dumps({"id": name, "title": name, "price": one}).encode() for name, one in prices]
    )
    with spark_driver(tmp_path, {}, connector()) as driver:
        example = f"runpy.run_path({str(ROOT / 'examples/spark_alerts.py')!r})"
        driver.python(f"import pathlib, runpy; {example}['main'](spark, pathlib.Path('example').absolute())")
        told = driver.rows(f"SELECT event_id, state, celsius FROM parquet.`{tmp_path}/example/alerts`")
        assert told == [("0", "matched", "9"), ("4", "cleared", "7"), ("5", "matched", "12")]
        files, first, mail, backtest = code_blocks(guide)
        shown = driver.python(f"{files}\nanswer = rows.select('state', 'celsius').collect()")
        assert shown == [["matched", "9"], ["cleared", "5"]]
        shown = driver.python(f"{backtest}\nanswer = counts.collect()")
        assert shown == [["hot", 2], ["warm", 3]]
        driver.python(f"{first}\nquery.processAllAvailable(); query.stop()\nfirst = last = 0\n{mail}")
        assert driver.python("answer = mails.collect()") == [["ann", ["bike"]]]
        rule = {"id": "cheap", "expr": json.dumps(search("bike", fields=["title"]).written)}
        driver.python(f"searches = spark.createDataFrame([{rule!r}])\n{MARKING}")
        assert driver.python("answer = marked.select('html').collect()") == [["<b>bike</b>"]]
        driver.python(f"""
events = spark.readStream.load(format="kafka", subscribe="listings", startingOffsets="earliest",
    **{{"kafka.bootstrap.servers": "{kafka.servers}"}})
events = events.selectExpr("*", "from_json(string(value), 'id string, price long') thing")
events = events.select("partition", "offset", "thing.*").repartition(3)
match_stream(events, "searches.ndjson", "own", "own-state", event_id="offset", key="id", notify_cleared=True,
    per_event=True, metadata=True, once=True).awaitTermination()
""")
        told = driver.rows(f"SELECT event_id, state, ids[0] FROM parquet.`{tmp_path}/own`")
        assert told == [(0, "matched", "cheap"), (1, "matched", "cheap"), (3, "cleared", "cheap")]
