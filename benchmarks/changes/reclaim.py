"""Check that a cluster reclaims memory over rounds of inserting and removing subscriptions.

    python -m benchmarks.changes.reclaim [--subscriptions 1000000] [--rounds 10] [--keep]

A warm-up round loads the kernels and allocator buffers before the baseline is taken. Each round inserts and
indexes all subscriptions, matches events, removes the subscriptions and waits until the cluster is idle.
``--keep`` records the results in ``benchmarks/results/reclaim.csv``.
"""

import time
from collections.abc import Iterator

from pubsub_cluster import Client, Cluster
from pubsub_cluster.papers.bench.cluster_level import (
    await_generation,
    expressions,
    is_busy,
    memory_bytes,
    raise_first,
    subscribe_rules,
)
from pubsub_cluster.papers.bench.workload_report import batches_of
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
)
from pubsub_cluster.papers.common.workloads.rules import Events, Rules

TARGET = "<= 5"
UNIT = "% of the start"
PART = 50_000
STEADY = 1_000
EVENTS, SEED = 4_000, 1
REST_S_MAX = 120.0
QUIET_S = 4.0  # longer than the delay before a cluster starts maintenance


def insert_and_remove(client: Client, rules: Rules, batches: list[Events]) -> None:
    """Insert and index the rules beyond the first `STEADY`, match events, and remove those rules again."""
    subscribe_rules(client, rules, STEADY)
    await_generation(client)
    for batch in batches:
        client.publish(batch.columns(), answer="counts")
    for first in range(STEADY, rules.size, PART):
        raise_first(
            client.unsubscribe_many([str(row + 1) for row in range(first, min(first + PART, rules.size))])
        )
    await_compaction(client)


def await_compaction(client: Client) -> None:
    """Wait until the dead rows are reclaimed and the cluster has been idle for `QUIET_S`."""
    waiting = idle = Stopwatch()
    while waiting.wall_s() < REST_S_MAX and idle.wall_s() < QUIET_S:
        status = client.status()
        if status["rows"] >= 2 * STEADY + 4_096 or is_busy(status):
            idle = Stopwatch()
        time.sleep(0.1)


@benchmark("reclaim", workload="W0", subscriptions=1_000_000, rounds=10)
def main(options: Options) -> Iterator[Results]:
    """Measure the memory after each round."""
    made = WORKLOADS[options.workload].make(subscriptions=options.subscriptions + STEADY, seed=SEED)
    rules, batches = made.rules(), batches_of(made.events(EVENTS))
    figures = [
        f"memory after round {number + 1} of inserting and removing all, grown by"
        for number in range(options.rounds)
    ]
    results = Results(options.workload, options.subscriptions, SEED, dict.fromkeys(figures, TARGET))
    with Cluster(shards=1, replicas=2) as cluster, cluster.client(timeout_s=120.0) as client:
        client.subscribe_many(expressions(rules, 0, STEADY))
        insert_and_remove(client, rules, batches)
        start_bytes = memory_bytes(cluster)
        results.add("memory at the start", "bytes", start_bytes)
        for figure in figures:
            insert_and_remove(client, rules, batches)
            results.add(figure, UNIT, 100.0 * (memory_bytes(cluster) / start_bytes - 1.0))
            results.add("last step of a compaction", "ms", client.status()["epochs"].get("last_step_ms", 0.0))
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
