"""Prepare the demo's events and alerts with `pipeline prepare flights`, if Spark is available.

The job runs in a subprocess, so that its JVM has exited before the cluster starts.
"""

import importlib.util
import json
import os
import subprocess
import sys
import tempfile
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.demo.alerts import Alert
from pubsub_cluster.demo.dataset import Flights, flights_of_events
from pubsub_cluster.demo.garbage import collection_paused
from pubsub_cluster.pipeline.spark.java import find_java
from pubsub_cluster.pipeline.spark.small_jobs import QUICK_START, has_own_java_options

TIMEOUT_S = 600.0
NEEDED = ("pyspark", "pyarrow")
EVEN_TASKS = "spark.sql.files.openCostInBytes=0"
"""Each input is one file. Spark's allowance for opening files would make its last task the smallest."""


class Prepared(NamedTuple):
    """The output of the Spark job.

    Attributes
    ----------
    flights : Flights
    alerts : list of Alert
    report : dict
        What the command says with ``--json``.
    """

    flights: Flights
    alerts: list[Alert]
    report: dict[str, Any]


class NotPrepared(Exception):
    """Spark is unavailable or the job failed; the message gives the reason."""


def check_spark() -> None:
    """Raise `NotPrepared` unless Spark and a suitable Java are installed."""
    for package in NEEDED:
        if importlib.util.find_spec(package) is None:
            raise NotPrepared(f"{package} is not installed. {install_advice('spark')}")
    try:
        find_java()
    except PubSubError as error:
        raise NotPrepared(str(error)) from None


def prepare(alert_count: int, seed: int) -> Prepared:
    """Run the job and read its output; raise `NotPrepared` if it fails."""
    with tempfile.TemporaryDirectory(prefix="pubsub-cluster-demo-") as folder:
        command = [
            sys.executable, "-m", "pubsub_cluster.cli", "pipeline", "--conf", EVEN_TASKS, "prepare",
            "flights", "--alerts", str(alert_count), "--seed", str(seed), "--output", folder, "--overwrite",
            "--json",
        ]  # fmt: skip
        environment = dict(os.environ)
        if not has_own_java_options({}):  # the job is too short to benefit from the optimising compiler
            environment["JDK_JAVA_OPTIONS"] = f"{QUICK_START} {environment.get('JDK_JAVA_OPTIONS', '')}"
        try:
            done = subprocess.run(
                command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_S, check=False
            )
        except subprocess.TimeoutExpired:
            raise NotPrepared(f"the job took more than {TIMEOUT_S:.0f} s") from None
        if done.returncode != 0:
            said = [line for line in done.stderr.splitlines() if line.strip()]
            raise NotPrepared(
                f"the job exited with code {done.returncode}: {said[-1] if said else 'no output'}"
            )
        report = json.loads(done.stdout)
        root = Path(folder)
        return Prepared(
            flights_of_events(root / "events"), alerts_of_subscriptions(root / "alerts/subscriptions"), report
        )


@collection_paused()
def alerts_of_subscriptions(folder: Path) -> list[Alert]:
    """Return alerts from prepared subscriptions, in the order of their ids."""
    import pyarrow as pa
    import pyarrow.parquet as pq

    table = pa.concat_tables(pq.read_table(path) for path in sorted(folder.glob("*.parquet"))).sort_by("id")
    # 200,000 alerts are conjunctions of a few thousand predicates, so decode each of those once.
    shared = cache(msgspec.json.decode)
    split = msgspec.json.Decoder(dict[str, list[msgspec.Raw]]).decode

    def decoded(expression: str) -> Any:
        if not expression.startswith('{"and"'):
            return shared(expression)
        return {"and": [shared(bytes(part)) for part in split(expression)["and"]]}

    columns = [table[name].to_pylist() for name in ("id", "owner", "expr", "metadata")]
    return [
        Alert(name, owner, decoded(expression), msgspec.json.decode(metadata)["sentence"])
        for name, owner, expression, metadata in zip(*columns, strict=True)
    ]
