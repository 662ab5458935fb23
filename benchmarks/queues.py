"""What queues cost: with a million owners, with a large backlog, and in large numbers.

Run ``python -m benchmarks.queues [PART...]``. Times are CPU time of the client
and all cluster processes together. Every notification is counted against an `Engine`'s matches.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from random import Random
from typing import Any

import orjson
import psutil

from pubsub_cluster import Engine
from pubsub_cluster.benchmarks.peers.rules import expression
from pubsub_cluster.benchmarks.peers.workloads import service
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster

BATCH_EVENTS, RECEIVED_MAX = 1_000, 1_000
OWNER_ROUNDS = 7
FAN_OUT = 10  # notifications per event, in the parts about size
Figures = dict[str, float]


class Bench:
    """A running cluster and its client."""

    def __init__(self, cluster: Cluster, client: Client) -> None:
        self.client, self._cluster = client, cluster
        self._coordinator = psutil.Process(client.status()["pid"])

    def load(self, items: list[dict[str, Any]], batches: Sequence[bytes]) -> None:
        """Subscribe, and wait until the index is built and the cluster is idle."""
        self.client.subscribe_many(items)
        for batch in batches:
            self.client.publish(batch, answer="none")
        self.client.tune_now()
        while self.timed(lambda: time.sleep(2))[0] > 0.1:
            pass

    def timed(self, run: Callable[[], object]) -> tuple[float, float]:
        """Return the CPU seconds of all processes during a call, and those of the coordinator."""
        processes = [self._coordinator, psutil.Process(), *self._coordinator.children(recursive=True)]
        before = list(map(_cpu_s, processes))
        run()
        spent = [max(0.0, _cpu_s(one) - start_s) for one, start_s in zip(processes, before, strict=True)]
        return sum(spent), spent[0]

    def publish(self, batches: Sequence[bytes]) -> None:
        """Publish batches, and wait until their notifications are stored."""
        for _ in self.client.publish_stream(iter(batches), answer="none"):
            pass

    def drain(self, names: Sequence[str], expected: int) -> None:
        """Receive and acknowledge the notifications of some queues."""
        for name in names:
            while items := self.client.queue_receive(name, max=RECEIVED_MAX):
                self.client.queue_ack(name, items)
                expected -= len(items)
        if expected:
            raise SystemExit(f"{expected:,} notifications are missing")

    def memory_mib(self) -> float:
        """Return the coordinator's resident memory, without shared segments."""
        memory = self._coordinator.memory_info()
        return float(memory.rss - memory.shared) / 2**20

    def disk_mib(self) -> float:
        """Return the size of the outbox's files."""
        return sum(path.stat().st_size for path in self._cluster.data_dir.glob("outbox.*")) / 2**20


def _cpu_s(process: psutil.Process) -> float:
    try:
        return time.clock_gettime((~process.pid << 3) | 2)  # finer than psutil's ticks
    except OSError:
        return 0.0


@contextlib.contextmanager
def running() -> Iterator[Bench]:
    """Start a cluster of the default size."""
    with Cluster() as cluster, cluster.client(timeout_s=300) as client:
        yield Bench(cluster, client)


def owners(count: int) -> None:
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

        def deliver() -> None:
            bench.publish(batches)
            bench.drain(["all"], expected)

        def one_round() -> Figures:
            start_s = time.process_time()
            for event in events:
                engine.match(event)
            match_us = 1e6 * (time.process_time() - start_s) / len(events)
            all_us, own_us = (1e6 * seconds / expected for seconds in bench.timed(deliver))
            return {
                "Engine.match, us": match_us,
                "per notification, us": all_us,
                "of which the coordinator, us": own_us,
                "per notification / Engine.match": all_us / match_us,
            }

        print(f"{count:,} owners, {expected / len(events):.1f} notifications per event")
        one_round()
        _report([one_round() for _ in range(OWNER_ROUNDS)])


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


def backlog(size: int, digest_s: float, round_count: int) -> None:
    """Fill one queue and drain it, with a tenth of `size` notifications and with all; ten for each owner."""
    rounds: list[list[Figures]] = []
    for count in (size // 10, size):
        items, make = _keyed(count // 10)
        batches = make(count)
        with running() as bench:
            bench.load(items, batches[:5])
            bench.client.queue_put("all", digest_s=digest_s, backlog_max=size)
            base_mib = bench.memory_mib()
            rounds.append([_fill(bench, batches, ["all"], count, base_mib) for _ in range(round_count)])
        print(f"a backlog of {count:,}{', in digests' if digest_s else ''}")
        _report(rounds[-1])
    _report_growth(*rounds)


def queues(count: int, round_count: int) -> None:
    """Create a tenth of `count` queues and all; each has ten owners and gets 100 notifications."""
    rounds: list[list[Figures]] = []
    for size in (count // 10, count):
        items, make = _keyed(10 * size)
        batches, names = make(100 * size), [f"q{at}" for at in range(size)]
        with running() as bench:
            bench.load(items, batches[:5])
            base_mib, start_s = bench.memory_mib(), time.perf_counter()
            for at, name in enumerate(names):
                bench.client.queue_put(name, owners=[one["owner"] for one in items[10 * at : 10 * at + 10]])
            print(f"{size:,} queues: created in {time.perf_counter() - start_s:.1f} s")
            print(f"  memory while empty, MiB: {bench.memory_mib() - base_mib:.0f}")
            rounds.append([_fill(bench, batches, names, 100 * size, base_mib) for _ in range(round_count)])
        _report(rounds[-1])
    _report_growth(*rounds)


def _fill(bench: Bench, batches: list[bytes], names: list[str], count: int, base_mib: float) -> Figures:
    publish_s = bench.timed(lambda: bench.publish(batches))[0]
    figures = {"memory when full, MiB": bench.memory_mib() - base_mib, "disk, MiB": bench.disk_mib()}
    peak_mib = 0.0

    def drain() -> None:
        nonlocal peak_mib
        first = bench.client.queue_receive(names[0], max=RECEIVED_MAX)  # digests are all indexed now
        peak_mib = bench.memory_mib()
        bench.client.queue_ack(names[0], first)
        bench.drain(names, count - len(first))

    drain_s = bench.timed(drain)[0]
    figures["memory while draining, MiB"] = max(peak_mib, bench.memory_mib()) - base_mib
    return figures | {"publishing, s": publish_s, "draining, s": drain_s, "total, s": publish_s + drain_s}


def _report(rounds: Sequence[Figures]) -> None:
    for name in rounds[0]:
        values = [one[name] for one in rounds]
        print(
            f"  {name}: {statistics.median(values):,.2f} ({min(values):,.2f} to {max(values):,.2f})",
            flush=True,
        )


def _report_growth(small: Sequence[Figures], large: Sequence[Figures]) -> None:
    pairs = zip(small, large, strict=True)
    _report([{"ten times the size costs": after["total, s"] / before["total, s"]} for before, after in pairs])


def main() -> None:
    """Print medians and ranges."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", help="owners, backlog, digests or queues; all by default")
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies every size")
    parser.add_argument("--rounds", type=int, default=3, help="of the parts about size")
    options = parser.parse_args()
    parts: dict[str, Callable[[], None]] = {
        "owners": lambda: owners(int(1e6 * options.scale)),
        "backlog": lambda: backlog(int(1e7 * options.scale), 0.0, options.rounds),
        "digests": lambda: backlog(int(1e6 * options.scale), 0.001, options.rounds),
        "queues": lambda: queues(int(1e4 * options.scale), options.rounds),
    }
    for name in options.parts or parts:
        parts[name]()


if __name__ == "__main__":
    main()
