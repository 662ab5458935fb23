"""Measure batch latency while clients change subscriptions as fast as the cluster lets them.

    python -m benchmarks.changes.backpressure [--subscriptions 1000000] [--keep]

Events arrive at a third of the measured capacity. Each round publishes three times: without changes, with
changes that start at the same time, and after a pause in which changes ran alone.
Replies are checked as in `benchmarks.changes.churn`.
"""

import contextlib
import statistics
import time
from collections.abc import Iterator

import numpy as np

from benchmarks.changes.changers import Changer, Changers
from benchmarks.changes.churn import BATCH, CLIENTS, RATE, loaded_cluster
from benchmarks.probes import timeline
from benchmarks.probes.open_loop import for_seconds
from benchmarks.probes.timeline_plot import PLOT, draw
from pubsub_cluster.base.arrays import F8
from pubsub_cluster.client import Client
from pubsub_cluster.coordinator.tuning.rebuild_policy import RECLAIM_REST_S
from pubsub_cluster.papers.bench.cluster_level import await_idle
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
    note,
)

WORKLOAD, SEED = "W0", 1
CAPACITY_PASSES, CAPACITY_PASS_S = 3, 1.5
RESUMING_S = 4.0
LOAD_SHARE = 1 / 3
BUSY_PHASES = ("with changes", "after a pause")
TARGETS = {f"batch p99, {name} / quiet": "<= 5" for name in BUSY_PHASES} | {
    "changes in the slowest second": "> 0"
}


def measure(subscriptions: int, rounds: int, seconds: float) -> timeline.Timeline:
    """Run the rounds, each phase for `seconds`."""
    report = timeline.Timeline(WORKLOAD, subscriptions, SEED, TARGETS)
    with loaded_cluster(report, RATE) as (cluster, client, publisher):
        capacity = [publisher.full_speed(CAPACITY_PASS_S)[0] for _ in range(CAPACITY_PASSES)]
        report.add("capacity", "events/s", *capacity)
        rate = LOAD_SHARE * statistics.median(capacity) / BATCH
        tasks = [
            Changer(str(cluster.data_dir), WORKLOAD, SEED, RATE // CLIENTS, f"c{number}.", is_paced=False)
            for number in range(CLIENTS)
        ]

        def publish(name: str) -> timeline.Phase:
            phase = timeline.watch(
                name, cluster, rate, lambda: publisher.on_schedule(rate, for_seconds(seconds))
            )
            report.add_phase(phase)
            return phase

        with contextlib.ExitStack() as stack:
            changers = Changers(stack, tasks)
            for _ in range(rounds):
                _settle(client)
                quiet = publish("quiet")
                with changers.running(lead_s=0.0):
                    together = publish("with changes")
                _settle(client)
                with changers.running():
                    report.add("changes without events", "/s", _change_rate(client, seconds / 4))
                    resumed = publish("after a pause")
                report.add("batch p99, resuming", "ms", _p99(resumed.latency_ms[resumed.due_s < RESUMING_S]))
                for busy in (together, resumed):
                    ratio, changes = (
                        _p99(busy.latency_ms) / _p99(quiet.latency_ms),
                        busy.per_second("version"),
                    )
                    note(f"{busy.name}: {ratio:.1f} times the quiet p99, {changes.mean():,.0f} changes/s")
                    report.add(f"batch p99, {busy.name} / quiet", "", ratio)
                    report.add(f"change rate, {busy.name}", "/s", float(changes.mean()))
    slowest = min(one.per_second("version").min() for one in report.phases if one.name in BUSY_PHASES)
    report.add("changes in the slowest second", "/s", slowest)
    return report


def _settle(client: Client) -> None:
    for _ in range(2):  # the last removals trigger a build, and then a compaction
        time.sleep(RECLAIM_REST_S)
        await_idle(client)


def _change_rate(client: Client, seconds: float) -> float:
    before = timeline.reading(client)
    time.sleep(seconds)
    after = timeline.reading(client, before["at_s"])
    return (after["version"] - before["version"]) / after["at_s"]


def _p99(latency_ms: F8) -> float:
    return float(np.percentile(latency_ms, 99))


@benchmark("backpressure", PLOT, subscriptions=1_000_000, rounds=3, seconds=15.0)
def main(options: Options) -> Iterator[Results]:
    """Measure, and plot if asked to."""
    report = measure(options.subscriptions, options.rounds, options.seconds)
    yield report
    if options.plot:
        draw(report, options.plot)


if __name__ == "__main__":
    raise SystemExit(main())
