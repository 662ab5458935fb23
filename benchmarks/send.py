"""A loop of `Client.send` beside a loop of `Engine.match`: ``python -m benchmarks.send``.

Both hold the same rules and take turns on the same dictionaries. The time of `send` is the CPU time of the
client and all processes of the cluster, until `flush` has confirmed every event.
"""

from __future__ import annotations

from collections.abc import Iterator

from pubsub_cluster.benchmarks.clock import Stopwatch
from pubsub_cluster.benchmarks.cluster_level import await_idle, index_for_timing, subscribe_rules
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark, option, positive
from pubsub_cluster.benchmarks.workloads import WORKLOADS
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.embedded import Engine

TIMEOUT_S = 300.0
SAMPLE_EVENTS = 1_000
SEND, MATCH = "send, all processes", "Engine.match"
RATIO = f"{SEND} / {MATCH}"


def measure(name: str, size: int, is_quick: bool) -> Results:
    """Return the figures of one workload."""
    event_count, rounds = (5_000, 3) if is_quick else (20_000, 11)
    workload = WORKLOADS[name].make(subscriptions=size, seed=1)
    rules, engine = workload.rules(), Engine(rows_max=size)
    events = list(workload.events(event_count).dictionaries())
    with Cluster(shards=1, replicas=1) as cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
        subscribe_rules(client, rules)
        subscribe_rules(engine, rules)
        sample = events[:SAMPLE_EVENTS]
        if client.publish(sample).match_count != engine.publish(sample).match_count:
            raise AssertionError(f"{name}: the cluster and Engine find different matches")
        engine.rebuild()
        index_for_timing(client)
        await_idle(client)
        pid = client.status()["pid"]

        def match_us() -> float:
            watch = Stopwatch()
            for event in events:
                engine.match(event)
            return 1e6 * watch.cpu_s() / event_count

        def send_us() -> float:
            servers, own = Stopwatch(pid, tree=True), Stopwatch()
            for event in events:
                client.send(event)
            client.flush()  # raises unless all are confirmed
            return 1e6 * (own.cpu_s() + servers.cpu_s()) / event_count

        times = alternate({MATCH: match_us, SEND: send_us}, rounds, warm_up=1)
    results = Results(name, size, 1, {RATIO: "<= 1"})
    for call, us in times.items():
        results.add(call, "us", *us)
    results.add_ratio(RATIO, times[SEND], times[MATCH])
    return results


@benchmark(
    "send",
    option("--workloads", nargs="+", choices=WORKLOADS, default=["W0", "SERVICE"], metavar="NAME"),
    option("--subscriptions", type=positive, default=20_000),
    option("--quick", action="store_true", help="few events and rounds"),
)
def main(options: Options) -> Iterator[Results]:
    """Measure each workload."""
    for name in options.workloads:
        yield measure(name, options.subscriptions, options.quick)


if __name__ == "__main__":
    raise SystemExit(main())
