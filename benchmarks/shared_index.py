"""`SharedIndex` beside `Engine`: ``python -m benchmarks.shared_index``.

Both hold the same rules and take turns matching the same JSON events, one per call; their ids must agree.
Memory is that of a new process with one `SharedIndex`, minus the same for the cluster while it was empty.
"""

from __future__ import annotations

import argparse
import multiprocessing
import re
import statistics
import sys
import time
from collections.abc import Sequence
from pathlib import Path

import orjson

from pubsub_cluster.benchmarks import record
from pubsub_cluster.benchmarks.cluster_level import await_generation, expressions, rest
from pubsub_cluster.benchmarks.workloads import WORKLOADS
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.embedded import Engine
from pubsub_cluster.embedded.shared.index import SharedIndex

TIMEOUT_S = 300.0
LOADED_AT_ONCE = 50_000
BATCH_EVENTS = 1_000
RATIO_TARGET, BYTES_TARGET, BYTES_TARGET_RULES = "<= 1.3", "<= 16", 1_000_000


def private_bytes(data_dir: Path, tenant: str | None, events: list[bytes]) -> int:
    """Match the events; return this process's anonymous memory and page tables."""
    with SharedIndex(data_dir, tenant=tenant, sampling=False) as index:
        for event in events:
            index.match(event)
        status = Path("/proc/self/status").read_text()
    return 1_024 * sum(map(int, re.findall(r"(?:RssAnon|VmPTE):\s*(\d+)", status)))


def in_new_processes(count: int, data_dir: Path, tenant: str | None, events: list[bytes]) -> list[int]:
    """Return `private_bytes` of so many processes, one after the other."""
    with multiprocessing.get_context("spawn").Pool(1, maxtasksperchild=1) as pool:
        return [pool.apply(private_bytes, (data_dir, tenant, events)) for _ in range(count)]


def cpu_us(matcher: Engine | SharedIndex, events: list[bytes]) -> float:
    """Return the CPU microseconds per event of one round."""
    started_s = time.process_time()
    for event in events:
        matcher.match(event)
    return 1e6 * (time.process_time() - started_s) / len(events)


def measure(name: str, size: int, tenant: str | None, is_quick: bool) -> list[record.Figure]:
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
        for first in range(0, size, LOADED_AT_ONCE):
            items = list(expressions(rules, first, min(first + LOADED_AT_ONCE, size)))
            client.subscribe_many(items)
            engine.subscribe_many(items)
        rest(owner)
        index = SharedIndex(cluster.data_dir, tenant=tenant)
        while owner.status()["tuner"]["sampled_events"] < BATCH_EVENTS:  # the reader is the only source
            first = (first + BATCH_EVENTS) % event_count
            index.match_many(b"\n".join(events[first : first + BATCH_EVENTS]))
        await_generation(owner)
        rest(owner)
        engine.publish(b"\n".join(events[:BATCH_EVENTS]))
        engine.rebuild()
        if any(index.match(event) != engine.match(event) for event in events):
            raise AssertionError(f"{name}: SharedIndex and Engine give different ids")
        own_us, shared_us = zip(
            *[(cpu_us(engine, events), cpu_us(index, events)) for _ in range(rounds)], strict=True
        )
        index.close()
        full = in_new_processes(processes, cluster.data_dir, tenant, events)

    def figure(what: str, values: Sequence[float], unit: str, target: str = "") -> record.Figure:
        label = f"{name}, named tenant" if tenant else name
        median, spread = statistics.median(values), record.range_of(values)
        return record.Figure(what, median, unit, target, spread, 1, label, size)

    ratios = [shared / own for own, shared in zip(own_us, shared_us, strict=True)]
    bytes_target = BYTES_TARGET if size >= BYTES_TARGET_RULES else ""
    return [
        figure("Engine.match", own_us, "us"),
        figure("SharedIndex.match", shared_us, "us"),
        figure("SharedIndex.match / Engine.match", ratios, "", RATIO_TARGET),
        figure("private memory when empty", [empty / 2**20], "MiB"),
        figure("private memory per rule", [(one - empty) / size for one in full], "bytes", bytes_target),
    ]


def main() -> None:
    """Measure each workload, and print medians and ranges."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--workloads", nargs="+", choices=WORKLOADS, default=["W0", "SERVICE"], metavar="NAME"
    )
    parser.add_argument("--subscriptions", type=int, help="by default, the workload's usual number")
    parser.add_argument("--tenant", help="put the rules in this tenant")
    parser.add_argument("--quick", action="store_true", help="10,000 rules and few rounds")
    parser.add_argument("--record", action="store_true", help="write benchmarks/results/shared_index.csv")
    options = parser.parse_args()
    figures = []
    for name in options.workloads:
        size = options.subscriptions or (10_000 if options.quick else WORKLOADS[name].subscriptions)
        for one in measure(name, size, options.tenant, options.quick):
            figures.append(one)
            value = f"{record.rounded(one.value)} {one.unit}" + (f" ({one.spread})" if one.spread else "")
            sys.stdout.write(f"{name} {size:,}: {one.figure:<33} {value:<30} {one.target}\n")
    if options.record:
        record.write("shared_index", figures, keep_others=True)


if __name__ == "__main__":
    main()
