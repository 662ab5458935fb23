"""What one tenant's long work costs another: ``python -m benchmarks.serving.bystander``.

A bystander publishes single events to a queue of its own, by default on a cluster with one worker. Another
tenant does each of the `OPERATIONS`, at a usual size and ten times that.
Extra memory is the peak of the coordinator's resident size, less that before the operation's first round.
"""

import contextlib
import itertools
import multiprocessing
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, NamedTuple

import psutil

from benchmarks.probes.disk_probe import GAP_S, bare_syncs_s
from pubsub_cluster import Client, Cluster, search
from pubsub_cluster.papers.common.measuring.runner import Options, Results, benchmark, note, option

TIMEOUT_S, PAUSE_S, AFTERMATH_S = 300.0, 0.002, 0.3
ALERTS = 3_900
RATIO = "longest wait, ten times the size / usual"
Rounds = Iterator[Callable[[], bool]]
"""Prepares each round and yields its operation, which returns whether its result is right."""


def large_batch(client: Client, event_count: int) -> Rounds:
    """Every event matches every alert, and a keyed queue takes the first of each."""
    client.subscribe_many({"id": f"s{n}", "owner": f"o{n}", "expr": f"price > {n}"} for n in range(ALERTS))
    client.queue_put("alerts", key="symbol")

    def publish(number: int) -> bool:
        found = client.publish([{"symbol": number, "price": ALERTS}] * event_count, answer="none")
        backlog = client.queue_get("alerts")["backlog"]
        return (found.match_count, backlog) == (event_count * ALERTS, number * ALERTS)

    return (partial(publish, number) for number in itertools.count(1))


def merge(client: Client, pair_count: int) -> Rounds:
    """A keyed queue remembers so many more pairs, 2,000 with each batch."""
    client.subscribe_many({"owner": "o", "expr": f"price > {n}"} for n in range(20))
    client.queue_put("alerts", key="symbol")
    symbols = itertools.count()

    def publish(number: int) -> bool:
        for _ in range(pair_count // 2_000):
            client.publish([{"symbol": next(symbols), "price": 20} for _ in range(100)], answer="none")
        return bool(client.queue_get("alerts")["remembered"] == number * pair_count)

    return (partial(publish, number) for number in itertools.count(1))


def timers(client: Client, sensor_count: int, wait: str = "hold_s", lowered_s: float = 0) -> Rounds:
    """The alarms of all sensors become due at once, because their queue's `wait` is lowered."""
    client.subscribe("celsius > 8")

    def put(wait_s: float) -> None:
        settings: dict[str, Any] = {wait: wait_s}
        client.queue_put("alarms", key="sensor", **settings)

    def report(number: int) -> bool:
        put(lowered_s)
        end_s = time.monotonic() + TIMEOUT_S
        while (
            queued := client.queue_get("alarms")["queued"]
        ) < number * sensor_count and time.monotonic() < end_s:
            time.sleep(AFTERMATH_S)
        return bool(queued == number * sensor_count)

    sensors = itertools.count()
    for number in itertools.count(1):
        put(86_400)
        for _ in range(sensor_count // 2_000):
            client.publish([{"sensor": next(sensors), "celsius": 9} for _ in range(2_000)], answer="none")
        yield partial(report, number)


def retest(client: Client, event_count: int) -> Rounds:
    """A rule is edited so that it matches only the last event that waits in its digest."""
    for name in map("digest{}".format, itertools.count()):
        client.subscribe("n >= 0", id="rule", replace=True)
        client.queue_put(name, key="n", digest_s=1e-3)
        client.publish([{"n": n} for n in range(event_count)])
        client.update("rule", f"n >= {event_count - 1}")

        def receive(name: str = name) -> bool:
            return [one.event for one in client.queue_receive(name, wait_s=30)] == [{"n": event_count - 1}]

        yield receive
        client.queue_delete(name)


def commit(client: Client, rule_count: int) -> Rounds:
    """Every rule of a set is new or changed."""

    def apply(number: int) -> bool:
        client.apply("rules", ({"id": f"r{n}", "expr": f"a = {n + number}"} for n in range(rule_count)))
        return client.publish([{"a": number}], ids=True).ids == ["r0"]

    return (partial(apply, number) for number in itertools.count())


def commit_searches(client: Client, rule_count: int) -> Rounds:
    """Every search of a set is new or changed, and a batch follows, for which they must be indexed."""

    def apply(number: int) -> bool:
        client.apply(
            "rules",
            (
                {"id": f"r{n}", "expr": search(f"w{n % 500} v{number}x{n // 500}", fields=["text"])}
                for n in range(rule_count)
            ),
        )
        return client.publish([{"text": f"w0 v{number}x0"}] * 20, ids=True).ids == ["r0"] * 20

    return (partial(apply, number) for number in itertools.count())


OPERATIONS: dict[str, tuple[Callable[[Client, int], Rounds], int]] = {
    "storm": (large_batch, 400),  # the key under which its results are recorded
    "merge": (merge, 100_000),
    "timers": (timers, 100_000),
    "silence": (partial(timers, wait="silence_s", lowered_s=0.1), 100_000),
    "retest": (retest, 1_000),
    "set": (commit, 5_000),
    "searches": (commit_searches, 5_000),
}


class Reading(NamedTuple):
    """The bystander's waits, the longest sync outside the cluster, and the coordinator's peak."""

    waits_s: list[float]
    sync_s: float
    peak_bytes: int


def stand_by(data_dir: Path, pipe: Connection) -> None:
    """Publish, and answer each message with a `Reading` of the time since the last."""
    syncs_s: list[float] = []

    def probe() -> None:
        while True:
            syncs_s.extend(bare_syncs_s(data_dir / "probe", GAP_S))

    threading.Thread(target=probe, daemon=True).start()
    with Client(data_dir, timeout_s=TIMEOUT_S) as client:
        coordinator = psutil.Process(client.status()["pid"])
        client.subscribe("quiet = 1")
        client.queue_put("quiet", on_full="drop_oldest")
        waits_s, peak_bytes = [], 0
        while True:
            start_s = time.perf_counter()
            if client.publish([{"quiet": 1}]).match_count != 1:
                raise AssertionError("the bystander's matches are wrong")
            waits_s.append(time.perf_counter() - start_s)
            peak_bytes = max(peak_bytes, coordinator.memory_info().rss)
            if pipe.poll(PAUSE_S):
                pipe.recv()
                pipe.send((waits_s, max(syncs_s, default=0.0), peak_bytes))
                syncs_s.clear()
                waits_s, peak_bytes = [], 0


@contextlib.contextmanager
def standing_by(data_dir: Path) -> Iterator[Callable[[], Reading]]:
    """Run a bystander, and yield a function that returns its reading of the time since the last call."""
    context = multiprocessing.get_context("spawn")  # a thread would also wait for this process's GIL
    pipe, theirs = context.Pipe()

    def reading() -> Reading:
        time.sleep(AFTERMATH_S)
        pipe.send(None)
        return Reading(*pipe.recv())

    bystander = context.Process(target=stand_by, args=(data_dir, theirs))
    bystander.start()
    theirs.close()
    try:
        yield reading
    finally:
        bystander.kill()
        bystander.join()


def measure(
    rounds_of: Callable[[Client, int], Rounds], size: int, count: int, shards: int
) -> tuple[list[Reading], int]:
    """Return each round's reading and the extra bytes, in a new cluster, which has no freed memory."""
    with (
        Cluster(shards=shards, replicas=1) as cluster,
        cluster.client(tenant="loud", timeout_s=TIMEOUT_S) as loud,
    ):
        before, during = [], []
        with standing_by(cluster.config.data_dir) as reading:
            for operation in itertools.islice(rounds_of(loud, size), count):
                before.append(reading())
                if not operation():
                    raise AssertionError("the operation's result is wrong")
                during.append(reading())
        with cluster.client() as client:
            note(f"size {size:,}: the longest turn, with the set-up, was {client.status()['longest_turn']}")
    return during, max(one.peak_bytes for one in during) - before[0].peak_bytes


@benchmark(
    "bystander", option("--operations", nargs="+", choices=OPERATIONS, default=OPERATIONS), rounds=5, shards=1
)
def main(options: Options) -> Iterator[Results]:
    """Measure each operation at both sizes."""
    for name in options.operations:
        (rounds_of, usual), results, waits = OPERATIONS[name], Results(name, targets={RATIO: "<= 2"}), []
        for label, size in (("usual size", usual), ("ten times the size", 10 * usual)):
            readings, extra_bytes = measure(rounds_of, size, options.rounds, options.shards)
            results.add(f"longest wait, {label}", "ms", *(1_000 * max(one.waits_s) for one in readings))
            every = sorted(wait_s for one in readings for wait_s in one.waits_s)
            results.add(f"p99 wait, {label}", "ms", 1_000 * every[len(every) * 99 // 100])
            results.add(f"longest bare sync, {label}", "ms", *(1_000 * one.sync_s for one in readings))
            results.add(f"coordinator's extra memory, {label}", "MiB", extra_bytes / 2**20)
            waits.append([max(one.waits_s) for one in readings])
        results.add_ratio(RATIO, waits[1], waits[0])
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
