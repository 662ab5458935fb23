"""What queues cost: with a million owners, with a large backlog, and in large numbers.

Run ``python -m benchmarks.notifications.queues [PART...]``. Times are CPU time of the client
and all cluster processes together. Every notification is counted against an `Engine`'s matches.
"""

import contextlib
import os
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from random import Random
from typing import Any

import orjson
import psutil

from benchmarks.workloads.conditions import expression
from benchmarks.workloads.from_arrays import service
from pubsub_cluster import Engine
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, timed, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
    option,
    positive,
)

BATCH_EVENTS, RECEIVED_MAX = 1_000, 1_000
OWNER_ROUNDS = 7
QUOTA_EVENTS, QUOTA_ROUNDS = 1_000, 15
FAN_OUT = 10  # notifications per event, in the parts about size
SLOW_OWNERS, SLOW_THREADS, SLOW_S, SLOW_ROUNDS = 48, 16, 0.3, 3
TOTAL = "total CPU time"


class Bench:
    """A running cluster and its client."""

    def __init__(self, cluster: Cluster, client: Client) -> None:
        self.client, self._cluster = client, cluster
        self.coordinator = psutil.Process(client.status()["pid"])

    def load(self, items: list[dict[str, Any]], batches: Sequence[bytes]) -> None:
        """Subscribe, and wait until the index is built and the cluster is idle."""
        self.client.subscribe_many(items)
        for batch in batches:
            self.client.publish(batch, answer="none")
        self.client.tune_now()
        wait_until_idle(os.getpid(), window_s=2)

    def publish(self, batches: Sequence[bytes]) -> None:
        """Publish batches, and wait until their notifications are stored."""
        for _ in self.client.publish_stream(iter(batches), answer="none"):
            pass

    def drain(self, names: Sequence[str], expected: int) -> None:
        """Receive and acknowledge the notifications of some queues."""
        for name in names:
            items = None
            while items := self.client.queue_receive(name, max=RECEIVED_MAX, ack=items):
                expected -= len(items)
        if expected:
            raise SystemExit(f"{expected:,} notifications are missing")

    def memory_mib(self) -> float:
        """Return the coordinator's resident memory, without shared segments."""
        memory = self.coordinator.memory_info()
        return float(memory.rss - memory.shared) / 2**20

    def disk_mib(self) -> float:
        """Return the size of the outbox's files."""
        return sum(path.stat().st_size for path in self._cluster.data_dir.glob("outbox.*")) / 2**20


@contextlib.contextmanager
def running() -> Iterator[Bench]:
    """Start a cluster of the default size."""
    with Cluster() as cluster, cluster.client(timeout_s=300) as client:
        yield Bench(cluster, client)


def owners(count: int) -> Iterator[Results]:
    """One queue for SERVICE rules that each have their own owner."""
    draw = service(Random(1), count)
    items = [
        {"id": f"r{at}", "owner": f"user{at}", "expr": expression(rule).decode()}
        for at, rule in enumerate(draw.rules)
    ]
    events = [orjson.dumps(draw.event(at)) for at in range(2 * BATCH_EVENTS)]
    batches = [b"\n".join(events[at::2]) for at in range(2)]
    engine = Engine()
    engine.subscribe_many(items)
    for batch in batches * 5:
        engine.publish(batch)
    expected = sum(len(engine.match(event)) for event in events)
    with running() as bench:
        bench.load(items, batches * 5)
        bench.client.queue_put("all")

        def match_us() -> float:
            watch = Stopwatch()
            for event in events:
                engine.match(event)
            return 1e6 * watch.cpu_s() / len(events)

        def deliver_us() -> float:
            coordinator, everything = Stopwatch(bench.coordinator.pid), Stopwatch(tree=True)
            bench.publish(batches)
            bench.drain(["all"], expected)
            total_s = everything.cpu_s()
            coordinator_us.append(1e6 * coordinator.cpu_s() / expected)
            return 1e6 * total_s / expected

        coordinator_us: list[float] = []
        times = alternate({"Engine.match": match_us, "per notification": deliver_us}, OWNER_ROUNDS, warm_up=1)
    results = Results("owners", count)
    results.add("notifications", "per event", expected / len(events))
    for name, us in times.items():
        results.add(name, "us", *us)
    results.add("of which the coordinator", "us", *coordinator_us[-OWNER_ROUNDS:])
    results.add_ratio("per notification / Engine.match", times["per notification"], times["Engine.match"])
    yield results


def _keyed(owner_count: int) -> tuple[list[dict[str, Any]], Callable[[int], list[bytes]]]:
    """Return one rule per owner, and a function that makes the batches for a number of notifications."""
    keys = owner_count // FAN_OUT
    items = [
        {"id": f"r{at}", "owner": f"user{at}", "expr": f"key = {at % keys}"} for at in range(owner_count)
    ]

    def batches(notifications: int) -> list[bytes]:
        draw = Random(2)
        events = [
            orjson.dumps(
                {"key": draw.randrange(keys), "number": at, "title": "A lightly used road bike, 56 cm"}
            )
            for at in range(notifications // FAN_OUT)
        ]
        return [b"\n".join(events[at : at + BATCH_EVENTS]) for at in range(0, len(events), BATCH_EVENTS)]

    return items, batches


def backlog(size: int, digest_s: float, rounds: int) -> Iterator[Results]:
    """Fill one queue and drain it, with a tenth of `size` notifications and with all; ten for each owner."""
    for count in (size // 10, size):
        items, make = _keyed(count // 10)
        batches, results = make(count), Results("backlog in digests" if digest_s else "backlog", count)
        with running() as bench:
            bench.load(items, batches[:5])
            bench.client.queue_put("all", digest_s=digest_s, backlog_max=size)
            base_mib = bench.memory_mib()
            for _ in range(rounds):
                _fill_and_drain(results, bench, batches, ["all"], count, base_mib)
        yield results


def queues(count: int, rounds: int) -> Iterator[Results]:
    """Create a tenth of `count` queues and all; each has ten owners and gets 100 notifications."""
    for size in (count // 10, count):
        items, make = _keyed(10 * size)
        batches, names, results = make(100 * size), [f"q{at}" for at in range(size)], Results("queues", size)
        with running() as bench:
            bench.load(items, batches[:5])
            base_mib, watch = bench.memory_mib(), Stopwatch()
            for at, name in enumerate(names):
                bench.client.queue_put(name, owners=[one["owner"] for one in items[10 * at : 10 * at + 10]])
            results.add("creating, wall time", "s", watch.wall_s())
            results.add("memory while empty", "MiB", bench.memory_mib() - base_mib)
            for _ in range(rounds):
                _fill_and_drain(results, bench, batches, names, 100 * size, base_mib)
        yield results


def quota(count: int) -> Iterator[Results]:
    """Publish single events beside `count` queues, with and without every quota on publications.

    The events match nothing, since storing a notification would hide the cost of the check.
    """
    results = Results("quota", count)
    with running() as bench:
        client = bench.client
        for at in range(count):
            client.queue_put(f"q{at}", owners=[f"user{at}"])
        bench.load([{"id": "r", "owner": "user0", "expr": "key = 1"}], [b'{"key":1}'])

        def publish_us(limit: int | None) -> float:
            client.quota("default", event_rate=limit, durable_backlog=limit, durable_bytes=limit)
            watch = Stopwatch(bench.coordinator.pid)
            matches = sum(client.publish(b'{"key":0}').match_count for _ in range(QUOTA_EVENTS))
            if matches:
                raise SystemExit(f"{matches:,} matches are wrong")
            return 1e6 * watch.cpu_s() / QUOTA_EVENTS

        contenders = {"without a quota": lambda: publish_us(None), "with quotas": lambda: publish_us(10**9)}
        times = alternate(contenders, QUOTA_ROUNDS, warm_up=1)
    for name, us in times.items():
        results.add(name, "us", *us)
    results.add_ratio("with quotas / without", times["with quotas"], times["without a quota"])
    yield results


def consume(count: int) -> Iterator[Results]:
    """Drain one queue by `queue_consume` with a handler that does nothing, and by a loop with ``ack=``.

    Both use their defaults, and an owner mostly has one notification in a receive. The time is wall time.
    """
    items, make = _keyed(count // 10)
    batches, results = make(count), Results("consume", count)
    with running() as bench:
        client = bench.client
        bench.load(items, batches[:5])
        client.queue_put("all")

        def loop() -> int:
            received, total = None, 0
            while received := client.queue_receive("all", ack=received):
                total += len(received)
            return total

        def consumer() -> int:
            return client.queue_consume("all", lambda owner, items: None, wait_s=0)["handled"]

        def rate(drain: Callable[[], int]) -> float:
            bench.publish(batches)
            watch = Stopwatch()
            if missing := count - drain():
                raise SystemExit(f"{missing:,} notifications are missing")
            return count / watch.wall_s()

        contenders = {"ack= loop": lambda: rate(loop), "queue_consume": lambda: rate(consumer)}
        rates = alternate(contenders, OWNER_ROUNDS, warm_up=1)
    for name, per_s in rates.items():
        results.add(name, "per s", *per_s)
    results.add_ratio("queue_consume / loop", rates["queue_consume"], rates["ack= loop"])
    yield results


def slow_handlers() -> Iterator[Results]:
    """Mail each owner once, from threads that run `queue_consume` with its defaults and a slow handler."""

    def mail(owner: str, items: list[Any]) -> None:
        time.sleep(SLOW_S)
        mailed.add(owner)
        if len(mailed) == SLOW_OWNERS:
            stop.set()

    results = Results("slow handlers", SLOW_OWNERS)
    with running() as bench, ThreadPoolExecutor(SLOW_THREADS) as threads:
        client = bench.client
        client.subscribe_many([{"expr": "key = 1", "owner": f"user{at}"} for at in range(SLOW_OWNERS)])
        client.queue_put("all")
        for _ in range(SLOW_ROUNDS):
            client.publish({"key": 1})
            mailed: set[str] = set()
            stop, watch = threading.Event(), Stopwatch()
            for one in [
                threads.submit(client.queue_consume, "all", mail, stop=stop) for _ in range(SLOW_THREADS)
            ]:
                one.result()
            results.add("until all have returned, wall time", "s", watch.wall_s())
    yield results


def _fill_and_drain(
    results: Results, bench: Bench, batches: list[bytes], names: list[str], count: int, base_mib: float
) -> None:
    publish_s = timed(lambda: bench.publish(batches), tree=True).cpu_s
    results.add("memory when full", "MiB", bench.memory_mib() - base_mib)
    results.add("disk", "MiB", bench.disk_mib())
    watch = Stopwatch(tree=True)
    first = bench.client.queue_receive(names[0], max=RECEIVED_MAX)  # digests are all indexed now
    peak_mib = bench.memory_mib()
    bench.client.queue_ack(names[0], first)
    bench.drain(names, count - len(first))
    drain_s = watch.cpu_s()
    results.add("memory while draining", "MiB", max(peak_mib, bench.memory_mib()) - base_mib)
    results.add("publishing", "s", publish_s)
    results.add("draining", "s", drain_s)
    results.add(TOTAL, "s", publish_s + drain_s)
    results.add("per notification", "us", 1e6 * (publish_s + drain_s) / count)


def _with_growth(sizes: Iterator[Results]) -> Iterator[Results]:
    """Pass on the results of both sizes, adding their ratio to the second."""
    yield (small := next(sizes))
    large = next(sizes)
    large.add_ratio("ten times the size costs", large.values[TOTAL, "s"], small.values[TOTAL, "s"])
    yield large


@benchmark(
    "queues",
    option(
        "parts", nargs="*", help="owners, backlog, digests, queues, quota, consume or slow; all by default"
    ),
    option("--scale", type=float, default=1.0, help="multiplies every size"),
    option("--rounds", type=positive, default=3, help="of the parts about size"),
)
def main(options: Options) -> Iterator[Results]:
    """Run the selected parts."""
    parts = {
        "owners": owners(int(1e6 * options.scale)),
        "backlog": _with_growth(backlog(int(1e7 * options.scale), 0.0, options.rounds)),
        "digests": _with_growth(backlog(int(1e6 * options.scale), 0.001, options.rounds)),
        "queues": _with_growth(queues(int(1e4 * options.scale), options.rounds)),
        "quota": quota(int(1e4 * options.scale)),
        "consume": consume(int(2e5 * options.scale)),
        "slow": slow_handlers(),
    }
    if unknown := set(options.parts) - parts.keys():
        raise UsageError(f"there is no part {', '.join(sorted(unknown))}; choose from {', '.join(parts)}")
    for name in options.parts or parts:
        yield from parts[name]


if __name__ == "__main__":
    raise SystemExit(main())
