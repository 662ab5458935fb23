"""What the settings of timed alarms cost: ``python -m benchmarks.notifications.timed_alarms``.

The sensors are those of `keyed_queues`, and each reading also has an ISO time. Times are CPU time of the
cluster and its client, until the last timer has reported and the cluster is idle. With `silence_s` every
reading is a sign of life; otherwise one in 200 begins an alarm.
"""

import itertools
import time
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from typing import Any

from benchmarks.notifications.keyed_queues import SHOPS, WARM_EVERY, readings
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark, option

SETTINGS: dict[str, dict[str, Any]] = {
    "neither": {},
    "hold_s": {"hold_s": 0.5},
    "order_by": {"order_by": "time"},
    "both": {"hold_s": 0.5, "order_by": "time"},
    "event_time": {"hold_s": 0.5, "order_by": "time", "event_time": True},
    "silence_s": {"silence_s": 86_400},
}
ABOVE = {"both": 6, "event_time": 6, "silence_s": -50}  # `event_time` needs two matching readings
TARGETS = {
    "sensors": {"hold_s / neither": "<= 1.3", "order_by / neither": "<= 3"},
    "buffered": {"event_time / both": "<= 1.2"},
    "heartbeats": {"silence_s / order_by": "<= 2"},
}
AFTERMATH_S = 1.0


def timed(sensor_count: int, settings: dict[str, Any], above: int) -> Generator[float]:
    """Yield the CPU seconds of each round of readings."""
    with Cluster() as cluster, cluster.client(timeout_s=300) as client:
        client.queue_put("q", key="sensor", notify_cleared=True, **settings)
        client.subscribe_many(
            {
                "expr": f"site = {site} AND celsius > {above}",
                "clear_when": "celsius < 6",
                "owner": f"user{site}",
            }
            for site in range(SHOPS)
        )
        expected, pid = 0, cluster.pids()["coordinator"]
        assert isinstance(pid, int)
        for turn in itertools.count():
            events = readings(sensor_count, turn, time=datetime.now(UTC).isoformat())
            told = () if "silence_s" in settings else (turn - ("event_time" in settings), turn - 2)
            expected += sum(len(range(one, sensor_count, WARM_EVERY)) for one in told if one >= 0)
            watches = Stopwatch(), Stopwatch(pid, tree=True)
            for _ in client.publish_stream(iter(events), answer="none"):
                pass
            time.sleep(AFTERMATH_S)
            wait_until_idle(pid)
            seconds, figures = sum(one.cpu_s() for one in watches), client.queue_get("q")
            if (figures["queued"], figures["without_order"]) != (expected, 0):
                raise SystemExit(
                    f"expected {expected:,} notifications and a time in each event, but got {figures}"
                )
            yield seconds


def compare(part: str, sensor_count: int, rounds: int) -> Results:
    """Let the clusters of one part take turns."""
    results = Results(part, sensor_count, targets=TARGETS[part])
    ratios = {name: name.split(" / ") for name in TARGETS[part]}
    with ExitStack() as stack:
        runs = {
            name: stack.enter_context(closing(timed(sensor_count, own, ABOVE.get(name, 8))))
            for name, own in SETTINGS.items()
            if any(name in pair for pair in ratios.values())
        }
        seconds = alternate({name: run.__next__ for name, run in runs.items()}, rounds, warm_up=2)
    for name, values in seconds.items():
        results.add(name, "us per event", *(1e6 * one / sensor_count for one in values))
    for name, (own, other) in ratios.items():
        results.add_ratio(name, seconds[own], seconds[other])
    return results


@benchmark(
    "timed_alarms",
    option("--parts", nargs="+", choices=TARGETS, default=TARGETS),
    sensors=1_000_000,
    rounds=3,
)
def main(options: Options) -> Iterator[Results]:
    """Measure the chosen parts."""
    for part in options.parts:
        yield compare(part, options.sensors, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
