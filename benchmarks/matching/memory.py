"""Measure the total memory of a large cluster, relative to an empty one.

To save time, subscriptions are written directly to the change log before the cluster starts. Memory is
measured after it has sampled events, indexed everything and matched more events.
"""

import tempfile
import time
from pathlib import Path
from typing import Any

import orjson

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.record import DEFAULT_OWNER
from pubsub_cluster.papers.bench.cluster_level import (
    RETUNE_INTERVAL_S,
    await_generation,
    await_idle,
    expressions,
    memory_bytes,
    sample_and_build,
)
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.workloads.rules import Rules
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change

FIGURE, UNIT = "memory of everything", "bytes/subscription"
GROUP = 2_000
GROUPS_WAITING_MAX = 64
START_TIMEOUT_S = 3_600.0
BATCHES, BATCH = 10, 1_000
SHAPE: dict[str, Any] = {"shards": 1, "replicas": 2, "retune_interval_s": RETUNE_INTERVAL_S}


def write_changes(data_dir: Path, rules: Rules) -> None:
    """Write a change log that creates all subscriptions."""
    store = ChangeLog(data_dir, "normal")
    store.start()
    try:
        waiting = 0
        for first in range(0, rules.size, GROUP):
            made = enumerate(expressions(rules, first, min(first + GROUP, rules.size)), first + 1)
            store.commit([_change(number, item) for number, item in made])
            waiting += 1
            while waiting > GROUPS_WAITING_MAX:
                time.sleep(0.001)
                waiting -= len(_checked(store))
    finally:
        store.close()
    _checked(store)


def _change(number: int, item: dict[str, Any]) -> Change:
    expression = orjson.dumps(item["expr"])
    return Change(number, SUBSCRIBE, number, item["id"], DEFAULT_OWNER, expression, None, None)


def _checked(store: ChangeLog) -> list[Any]:
    reports = store.poll()
    for report in reports:
        if report.error is not None:
            raise report.error
    return reports


def measure(workload: str, subscriptions: int, seed: int = 1) -> dict[str, Any]:
    """Measure a workload of conjunctions; return the report that ``--json`` prints."""
    made = WORKLOADS[workload].make(subscriptions=subscriptions, seed=seed)
    rules, events = made.rules(), made.events(BATCHES * BATCH)
    batches = [events.slice(first, first + BATCH) for first in range(0, events.size, BATCH)]
    for _ in range(2):  # the first one may compile kernels, which leaves memory behind
        with Cluster(**SHAPE) as cluster, cluster.client() as client:
            client.publish(batches[0].slice(0, 8).columns())
            empty_bytes = memory_bytes(cluster)
    with tempfile.TemporaryDirectory(prefix="psc-") as name:
        write_changes(Path(name), rules)
        del rules
        watch = Stopwatch()
        with Cluster(name, start_timeout_s=START_TIMEOUT_S, **SHAPE) as cluster, cluster.client() as client:
            start_s = watch.wall_s()
            await_generation(client)  # matching is slow until then
            build_s = sample_and_build(client, batches)
            for batch in batches:
                client.publish(batch.columns())
            await_idle(client)
            assert client.status()["delta_rows"] == 0
            used_bytes = memory_bytes(cluster) - empty_bytes
    return {
        "workload": workload,
        "subscriptions": subscriptions,
        "seed": seed,
        "start_s": start_s,
        "generation_s": build_s,
        "empty_bytes": empty_bytes,
        "bytes_per_subscription": used_bytes / subscriptions,
    }
