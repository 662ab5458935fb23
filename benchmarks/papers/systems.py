"""Measure the papers' matchers end to end, each as the engine of a cluster.

    python -m benchmarks.papers.systems [--keep]

Each cluster has one worker. All stay running and are measured alternately on W0, and every event's matches
are checked against the naive matcher.
"""

import contextlib
from collections.abc import Iterator, Sequence

import numpy as np

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.config import LAYOUT_ENGINE
from pubsub_cluster.papers.bench.cluster_level import ClusterRun, sample_and_build, subscribe_rules
from pubsub_cluster.papers.common.measuring.passes import time_passes
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
    option,
)
from pubsub_cluster.papers.rr4089.workloads import FixedAndFree

ENGINES = (
    LAYOUT_ENGINE,
    "dynamic",
    "static",
    "propagation-prefetch",
    "counting",
    "bit-matrix",
    "list",
    "fair-predicate",
    "equality-preferred",
    "quarantining",
    "hanson",
    "s-tree",
    "h-tree",
    "naive",
)
SUBSCRIPTIONS, DOMAIN = 10_000, 12
BATCHES, BATCH_EVENTS = 4, 100
REPEATS, ROUNDS = 20, 3
SLOW = {"naive"}
"""Engines that get the batches only once per pass."""
START_S, ANSWER_S = 300.0, 120.0


def measure(engines: Sequence[str], subscriptions: int, rounds: int) -> Results:
    """Return the events per second of each engine."""
    made = FixedAndFree("W0", subscriptions, domain=DOMAIN)
    rules = made.rules()
    batches = [made.events(BATCH_EVENTS, first * BATCH_EVENTS) for first in range(BATCHES)]
    results = Results(f"W0, domain {DOMAIN}", subscriptions, made.seed)
    with contextlib.ExitStack() as running:
        runs = {}
        for engine in engines:
            cluster = running.enter_context(Cluster(engine=engine, start_timeout_s=START_S))
            client = running.enter_context(cluster.client(timeout_s=ANSWER_S))
            subscribe_rules(client, rules)
            if engine == LAYOUT_ENGINE:
                sample_and_build(client, batches)
            runs[engine] = ClusterRun(client, batches * (1 if engine in SLOW else REPEATS))
            ClusterRun(client, batches).run()  # loads the subscriptions and compiles
        sums = runs["naive"].run()()
        expected = {engine: np.tile(sums, 1 if engine in SLOW else REPEATS) for engine in engines}
        for engine, timing in time_passes(runs, expected, rounds).items():
            results.add(engine, "events/s", *(1e6 / us for us in timing.us_per_event))
    return results


@benchmark(
    "systems",
    option("--engines", nargs="+", default=ENGINES, help="`naive` is always included"),
    subscriptions=SUBSCRIPTIONS,
    rounds=ROUNDS,
)
def main(options: Options) -> Iterator[Results]:
    """Measure the selected engines."""
    yield measure(list(dict.fromkeys([*options.engines, "naive"])), options.subscriptions, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
