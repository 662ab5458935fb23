"""`SharedIndex` beside `Engine`: ``python -m benchmarks.matching.shared_index``.

Both hold the same rules and take turns matching the same JSON events, one per call; their ids must agree.
Memory is that of a new process with one `SharedIndex`, minus the same for the cluster while it was empty.
"""

import itertools
import multiprocessing
import re
import statistics
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import orjson

from pubsub_cluster.cluster import Cluster
from pubsub_cluster.embedded import Engine
from pubsub_cluster.embedded.shared.index import SharedIndex
from pubsub_cluster.papers.bench.cluster_level import (
    await_generation,
    await_idle,
    subscribe_rules,
)
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)

TIMEOUT_S = 300.0
BATCH_EVENTS = 1_000
TARGETS = {"SharedIndex.match / Engine.match": "<= 1.3", "private memory per rule": "<= 16"}


def private_bytes(data_dir: Path, tenant: str | None, events: list[bytes]) -> int:
    """Match the events; return this process's anonymous memory and page tables."""
    with SharedIndex(data_dir, tenant=tenant, sampling=False) as index:
        for event in events:
            index.match(event)
        status = Path("/proc/self/status").read_text()
    return 1_024 * sum(map(int, re.findall(r"(?:RssAnon|VmPTE):\s*(\d+)", status)))


def in_new_processes(count: int, data_dir: Path, tenant: str | None, events: list[bytes]) -> list[int]:
    """Return `private_bytes` of `count` processes, one after the other."""
    with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool:
        return [pool.apply(private_bytes, (data_dir, tenant, events)) for _ in range(count)]


def cpu_us(matcher: Engine | SharedIndex, events: list[bytes]) -> float:
    """Return the CPU microseconds per event of one round."""
    watch = Stopwatch()
    for event in events:
        matcher.match(event)
    return 1e6 * watch.cpu_s() / len(events)


def measure(name: str, size: int, tenant: str | None, is_quick: bool) -> Results:
    """Return the figures of one workload."""
    event_count, rounds, processes = (2_000, 3, 1) if is_quick else (20_000, 11, 3)
    workload = WORKLOADS[name].make(subscriptions=size, seed=1)
    rules, engine = workload.rules(), Engine(rows_max=size)
    events = [orjson.dumps(event) for event in workload.events(event_count).dictionaries()]
    with (
        Cluster(pin=False, durability="normal", retune_interval_s=3_600.0) as cluster,
        cluster.client(tenant=tenant, timeout_s=TIMEOUT_S) as client,
        cluster.client(timeout_s=TIMEOUT_S) as owner,
    ):
        empty = statistics.median(in_new_processes(processes, cluster.data_dir, tenant, events))
        subscribe_rules(client, rules)
        subscribe_rules(engine, rules)
        await_idle(owner)
        index = SharedIndex(cluster.data_dir, tenant=tenant)
        firsts = itertools.cycle(range(0, event_count, BATCH_EVENTS))
        while owner.status()["tuner"]["sampled_events"] < BATCH_EVENTS:  # the reader is the only source
            first = next(firsts)
            index.match_many(b"\n".join(events[first : first + BATCH_EVENTS]))
        await_generation(owner)
        await_idle(owner)
        engine.publish(b"\n".join(events[:BATCH_EVENTS]))
        engine.rebuild()
        if any(index.match(event) != engine.match(event) for event in events):
            raise AssertionError(f"{name}: SharedIndex and Engine give different ids")
        matchers: dict[str, Engine | SharedIndex] = {"Engine.match": engine, "SharedIndex.match": index}
        times = alternate({call: partial(cpu_us, one, events) for call, one in matchers.items()}, rounds)
        index.close()
        full = in_new_processes(processes, cluster.data_dir, tenant, events)
    results = Results(f"{name}, named tenant" if tenant else name, size, 1, TARGETS)
    for call, us in times.items():
        results.add(call, "us", *us)
    results.add_ratio("SharedIndex.match / Engine.match", times["SharedIndex.match"], times["Engine.match"])
    results.add("private memory when empty", "MiB", empty / 2**20)
    results.add("private memory per rule", "bytes", *((one - empty) / size for one in full))
    return results


@benchmark(
    "shared_index",
    option("--workloads", nargs="+", choices=WORKLOADS, default=["W0", "SERVICE"], metavar="NAME"),
    option("--subscriptions", type=positive, help="default: the workload's usual number"),
    option("--tenant", help="put the rules in this tenant"),
    option("--quick", action="store_true", help="10,000 rules and few rounds"),
)
def main(options: Options) -> Iterator[Results]:
    """Measure each workload."""
    for name in options.workloads:
        size = options.subscriptions or (10_000 if options.quick else WORKLOADS[name].subscriptions)
        yield measure(name, size, options.tenant, options.quick)


if __name__ == "__main__":
    raise SystemExit(main())
