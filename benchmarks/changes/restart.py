"""Measure the time from restarting a large cluster to its first correct reply.

    python -m benchmarks.changes.restart [--subscriptions 1000000] [--keep]

After ``pubsub-cluster load``, the cluster is restarted three times: after SIGKILL once the subscriptions
are indexed, after SIGKILL once it is idle with a snapshot, and after a clean stop.
"""

import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from benchmarks.changes.churn import BATCH, load
from pubsub_cluster import Client, Cluster
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.papers.bench.cluster_level import RETUNE_INTERVAL_S, await_idle
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)

TARGET = "<= 5"
KINDS = {
    "loaded": "restart, first answer, killed right after the load",
    "killed": "restart, first answer, killed at rest",
    "stopped": "restart, first answer, stopped at rest",
}
CHECKED = 20
TIMEOUT_S = 120.0


def first_answer(cluster: Cluster, columns: Any, sums: I8) -> float:
    """Start a cluster; return the seconds until its first answer.

    Raises
    ------
    WrongAnswer
    """
    watch = Stopwatch()
    cluster.start()
    with cluster.client(timeout_s=TIMEOUT_S) as client:
        reply = client.publish(columns)
        took_s = watch.wall_s()
    checksums.compare("the first answer after a restart", checksums.of_replies([reply]), sums)
    return took_s


def await_snapshot(client: Client) -> None:
    """Wait until no snapshot is due and the cluster is idle."""
    watch, snapshot_after = Stopwatch(), ClusterConfig.snapshot_after
    while watch.wall_s() < TIMEOUT_S:
        durable = client.status()["durable"]
        if durable["changes_since"] < snapshot_after and durable["working_on"] is None:
            break
        time.sleep(0.1)
    await_idle(client)


@benchmark("restart", workload="W0", subscriptions=1_000_000, seed=1, rounds=3)
def main(options: Options) -> Iterator[Results]:
    """Load one workload, then restart it."""
    targets = dict.fromkeys(KINDS.values(), TARGET) if options.subscriptions >= 1_000_000 else {}
    results = Results(options.workload, options.subscriptions, options.seed, targets)
    made = WORKLOADS[options.workload].make(subscriptions=options.subscriptions, seed=options.seed)
    rules, events = made.rules(), made.events(BATCH)
    columns = events.columns()
    with TemporaryDirectory(prefix="psc-") as folder:
        cluster = Cluster(Path(folder), shards=1, replicas=2, retune_interval_s=RETUNE_INTERVAL_S)
        with cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
            client.publish(columns)
            load(cluster, client, rules, results)
            sums = checksums.of_replies([client.publish(columns)])
            checksums.confirm(sums, rules, events, CHECKED)

            def restart(end: Callable[[], None]) -> float:
                await_snapshot(client)
                end()
                return first_answer(cluster, columns, sums)

            cluster.kill()
            results.add(KINDS["loaded"], "s", first_answer(cluster, columns, sums))
            ends = {"killed": partial(restart, cluster.kill), "stopped": partial(restart, cluster.stop)}
            for kind, seconds in alternate(ends, options.rounds).items():
                results.add(KINDS[kind], "s", *seconds)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
