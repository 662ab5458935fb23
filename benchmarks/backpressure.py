"""Measure batch latency while clients change subscriptions as fast as the cluster lets them.

    python -m pubsub_cluster.benchmarks.backpressure [--subscriptions 1000000] [--keep]

Events arrive at a third of the measured capacity. Each round has a quiet half and a half with changes.
Before the rounds, changes run alone and then publishing resumes.
Replies are checked as in `benchmarks.churn`. ``--keep`` writes the CSV, the manual's table and its plot.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import time

import numpy as np

from pubsub_cluster.benchmarks import timeline
from pubsub_cluster.benchmarks.changers import Changer, Changers
from pubsub_cluster.benchmarks.churn import BATCH, CLIENTS, RATE, loaded_cluster, note
from pubsub_cluster.benchmarks.cluster_level import rest
from pubsub_cluster.benchmarks.open_loop import for_seconds
from pubsub_cluster.benchmarks.timeline_report import Report, add_options
from pubsub_cluster.coordinator.tuning.rebuild_policy import RECLAIM_REST_S

WORKLOAD, SEED = "W0", 1
CAPACITY_PASSES, CAPACITY_PASS_S = 3, 1.5
RESUMING_S = 4.0
LOAD_SHARE = 1 / 3
TARGETS = {"batch p99, with changes / quiet": "<= 5", "changes in the slowest second": "> 0"}


def measure(subscriptions: int, rounds: int, seconds: float) -> Report:
    """Run the rounds, each half for `seconds`."""
    report = Report("backpressure", WORKLOAD, subscriptions, SEED, TARGETS)
    with loaded_cluster(WORKLOAD, subscriptions, RATE, SEED) as (cluster, client, publisher, _):
        capacity = [publisher.full_speed(CAPACITY_PASS_S)[0] for _ in range(CAPACITY_PASSES)]
        report.add("capacity", "events/s", *capacity)
        rate = LOAD_SHARE * statistics.median(capacity) / BATCH
        tasks = [
            Changer(str(cluster.data_dir), WORKLOAD, SEED, RATE // CLIENTS, f"c{number}.", is_paced=False)
            for number in range(CLIENTS)
        ]

        def publish(name: str, seconds: float = seconds) -> timeline.Phase:
            phase = timeline.watch(
                name, cluster, rate, lambda: publisher.on_schedule(rate, for_seconds(seconds))
            )
            report.add_phase(phase)
            return phase

        with contextlib.closing(Changers(tasks)) as changers:
            with changers.at_work({}):
                before = timeline.reading(client)
                time.sleep(seconds / 4)
                after = timeline.reading(client, before["at_s"])
                publish("resuming", RESUMING_S)
            report.add("changes without events", "/s", (after["version"] - before["version"]) / after["at_s"])
            for _ in range(rounds):
                for _ in range(2):  # the last removals trigger a build, and then a compaction
                    time.sleep(RECLAIM_REST_S)
                    rest(client)
                quiet = publish("quiet")
                with changers.at_work({}, lead_s=0.0):
                    busy = publish("with changes")
                p99 = [float(np.percentile(phase.latency_ms, 99)) for phase in (quiet, busy)]
                changes = float(busy.per_second("version").mean())
                note(f"p99 {p99[0]:.1f} ms quiet, {p99[1]:.1f} ms with {changes:,.0f} changes/s")
                report.add("batch p99, with changes / quiet", "", p99[1] / p99[0])
                report.add("changes with events", "/s", changes)
                report.add("changes in the slowest second", "/s", busy.per_second("version").min())
    return report


def main() -> int:
    """Measure and print, or keep."""
    parser = add_options(argparse.ArgumentParser(description=__doc__))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=15.0)
    options = parser.parse_args()
    measure(options.subscriptions, options.rounds, options.seconds).publish(options)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
