"""The guide's commands on a standalone cluster whose executors have only the archive of ``pipeline pack``."""

import json
import re
import shlex

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from pubsub_cluster import Engine
from tests.external.spark_driver import ROOT
from tests.external.standalone import standalone

pytestmark = pytest.mark.external
GUIDE = (ROOT / "docs/guides/spark.md").read_text()
GUIDE_STEPS = ("prepare flights", "statistics", "build")
LOST = "ExecutorLostFailure"
JOB = """
import json
from pyspark.sql import SparkSession
from pubsub_cluster.pipeline import match

spark = SparkSession.builder.getOrCreate()
rules = [json.loads(line) for line in open("prepared/alerts/alerts.ndjson")]
events = spark.read.parquet("prepared/events")
events.transform(match, rules).withColumnRenamed("rule_id", "id").write.parquet("transformed")
"""


class Hosts:
    """The cluster, and the command that `pack` printed for it."""

    def __init__(self, cluster):
        self.cluster, self.lake = cluster, cluster.lake
        command = f"pubsub-cluster pipeline pack --master {cluster.master} --output env.tar.gz"
        self.command = cluster.shell(command, cluster.private).finish().splitlines()[-1]

    def pipeline(self, step, folder=None):
        return self.cluster.shell(f"{self.command} {step}", folder)

    def submit(self, program):
        return self.cluster.shell(shlex.join([*shlex.split(self.command)[:-2], str(program)]))


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    """A cluster whose lake has the guide's `prepared`, `statistics` and `layout`."""
    with standalone(tmp_path_factory.mktemp("standalone")) as cluster:
        found = Hosts(cluster)
        for step in GUIDE_STEPS:
            found.pipeline(re.search(rf"^pubsub-cluster pipeline ({step} .*)", GUIDE, re.M)[1]).finish()
        yield found


@pytest.fixture(autouse=True)
def no_executor_compiles(hosts):
    yield
    for host in hosts.cluster.hosts:
        logs = list(host.glob("tmp/work/app-*/*/stderr"))
        assert logs and not [log for log in logs if b"compiling kernels" in log.read_bytes()]
        assert not list(host.glob("tmp/pubsub-cluster-*/cache/kernels/*"))


@pytest.fixture(scope="module")
def expected(hosts):
    """What `Engine` finds, as sorted pairs of an event's and a rule's id."""
    engine, pairs = Engine(), []
    engine.subscribe_many(map(json.loads, (hosts.lake / "prepared/alerts/alerts.ndjson").open()))
    for batch in pq.read_table(hosts.lake / "prepared/events").to_batches(10_000):
        found = engine.publish(batch, ids=True)
        pairs += [
            (id, rule) for row, id in enumerate(batch["event_id"].to_pylist()) for rule in found.ids_of(row)
        ]
    assert len(pairs) > 100_000
    return sorted(pairs)


def pairs_in(folder):
    table = pq.read_table(folder, columns=["event_id", "id"])
    return sorted(zip(*table.to_pydict().values(), strict=True))


def kill_while_writing(hosts, job, output):
    """Kill the executors once a task has opened its file, and wait for the end of the job."""

    def is_writing():
        try:
            return any((hosts.lake / output).glob("**/_temporary/attempt_*"))
        except FileNotFoundError:  # Spark has removed a folder meanwhile
            return False

    job.wait_for(is_writing)
    hosts.cluster.kill_executors()
    assert LOST in job.finish()


def test_a_host_has_no_package_and_no_writable_home(hosts):
    script = (
        f'ls {hosts.lake}/layout && ! ls {ROOT}/pyproject.toml {hosts.cluster.private} && ! touch "$HOME/x"'
    )
    script += " && ! python3 -c 'import pubsub_cluster'"
    assert "Read-only" in hosts.cluster.on_host(hosts.cluster.hosts[0], ["sh", "-c", script]).finish()


def test_the_guides_submit_command_equals_engine(hosts, expected):
    (block,) = (one for one in re.findall(r"^```sh\n(.*?)^```", GUIDE, re.M | re.S) if "--archives" in one)
    block = block.replace("spark://host:7077", hosts.cluster.master).replace("s3a://lake", str(hosts.lake))
    hosts.cluster.shell(block, hosts.cluster.private).finish()
    assert pairs_in(hosts.lake / "matches") == expected
    assert all(list(host.glob("tmp/pubsub-cluster-*/cache/layouts/*")) for host in hosts.cluster.hosts)


def test_a_batch_survives_killed_executors(hosts, expected):
    job = hosts.pipeline("match prepared/events --layout layout --output batch --ids")
    kill_while_writing(hosts, job, "batch")
    assert pairs_in(hosts.lake / "batch") == expected


def test_a_stream_survives_killed_executors(hosts, expected):
    job = hosts.pipeline("stream prepared/events --layout layout --output stream --checkpoint state --once")
    kill_while_writing(hosts, job, "stream")
    assert pairs_in(hosts.lake / "stream") == expected


@pytest.mark.parametrize("step", ["match", "stream --checkpoint state --once"])
def test_an_output_that_only_the_driver_has_is_refused(hosts, step):
    private = hosts.cluster.private
    job = hosts.pipeline(
        f"{step} {hosts.lake}/prepared/events --layout {hosts.lake}/layout --output lost", private
    )
    assert "cannot see the output folder" in job.finish(1)
    assert not [*private.glob("lost/**/_SUCCESS"), *private.glob("state/commits/*")]


def test_transform_with_a_list_of_rules_equals_engine(hosts, expected):
    (program := hosts.cluster.private / "job.py").write_text(JOB)
    hosts.submit(program).finish()
    assert pairs_in(hosts.lake / "transformed") == expected
    events = pq.read_table(hosts.lake / "prepared/events", columns=["event_id", "dest"]).to_pydict()
    kept = pq.read_table(hosts.lake / "transformed", columns=["event_id", "dest"]).to_pydict()
    assert set(zip(*kept.values(), strict=True)) <= set(zip(*events.values(), strict=True))


def test_a_stream_follows_a_rule_folder(hosts):
    rules, incoming, output = (hosts.lake / name for name in ("rules", "incoming", "followed"))
    rules.mkdir()
    incoming.mkdir()

    def arrive(batch, rule):
        (rules / "rules.ndjson").write_text(json.dumps({"id": rule, "expr": f"kind = '{rule}'"}) + "\n")
        events = pa.table({"event_id": [2 * batch, 2 * batch + 1], "kind": ["old", "new"]})
        pq.write_table(events, hosts.lake / "draft")
        (hosts.lake / "draft").rename(incoming / f"{batch}.parquet")

    arrive(0, "old")
    job = hosts.pipeline("stream incoming --rules rules --output followed --checkpoint following")
    job.wait_for((hosts.lake / "following/commits/0").exists)
    arrive(1, "new")
    job.wait_for((hosts.lake / "following/commits/1").exists)
    job.stop()
    assert pairs_in(output) == [(0, "old"), (3, "new")]
