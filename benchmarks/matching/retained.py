"""Measure the latency of matching a new subscription against 100,000 retained events.

    python -m benchmarks.matching.retained [--live]

W0 is retained as columns, SERVICE and ADS as JSON, in batches of 1,000. Each query matches one subscription
and serialises up to 100 events as JSON. ``--live`` also times a durable `Client.subscribe` in a cluster,
with and without retained events.
"""

import itertools
import time
from collections.abc import Iterator
from functools import partial

import numpy as np
import orjson

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)
from pubsub_cluster.papers.common.workloads.rules import Events, Rules, matching
from pubsub_cluster.protocol.batch import Payload, payload_from_columns, payload_from_json
from pubsub_cluster.protocol.messages import RETAINED_DEFAULT
from pubsub_cluster.workers.retained.store import Batch, RetainedEvents, matches_as_json

EVENTS = 100_000
BATCH_EVENTS = 1_000
SUBSCRIPTIONS = 300
LIVE_SUBSCRIPTIONS = 100
FOREVER_US = 1 << 60
AS_COLUMNS = ("W0",)
NAMES = ("W0", "ADS", "SERVICE")
QUERY = "100,000 retained events answered"
TARGETS = {f"{QUERY}, {statistic}": "<= 20" for statistic in ("median", "p99")}


def forms(rules: Rules, count: int) -> list[NormalForm]:
    """Return the first subscriptions as normal forms."""
    found = []
    for first in range(0, count * rules.clauses_each, rules.clauses_each):
        clauses = [rules.literal[a:b].tolist() for a, b in _ends(rules, first)]
        used = list(dict.fromkeys(literal for clause in clauses for literal in clause))
        renumbered = [tuple(sorted(2 * used.index(i) for i in clause)) for clause in clauses]
        found.append(NormalForm(tuple(rules.canonical(each) for each in used), tuple(renumbered)))
    return found


def _ends(rules: Rules, first: int) -> Iterator[tuple[int, int]]:
    for clause in range(first, first + rules.clauses_each):
        yield int(rules.start[clause]), int(rules.start[clause + 1])


def payload_of(name: str, events: Events) -> Payload:
    """Return a batch as its publisher sends it."""
    if name in AS_COLUMNS:
        return payload_from_columns(events.columns())
    return payload_from_json(b"\n".join(map(orjson.dumps, events.dictionaries())))


def retained(name: str, workload: Workload) -> tuple[RetainedEvents, float]:
    """Return the retained events of a workload, and the CPU seconds to store them."""
    events, store = (
        workload.events(EVENTS),
        RetainedEvents(EMPTY_SCHEMA, DEFAULT_LIMITS, EVENTS, 1 << 40, 1 << 60),
    )
    taken_s = 0.0
    for first in range(0, EVENTS, BATCH_EVENTS):
        payload = payload_of(name, events.slice(first, first + BATCH_EVENTS))
        buffers = [bytes(buffer) for buffer in payload.buffers]
        batch = Batch("benchmark", str(first), 0, 0, FOREVER_US, payload.header, buffers)
        watch = Stopwatch()
        store.add(batch, 0)
        taken_s += watch.cpu_s()
    return store, taken_s


def _check(rules: Rules, events: Events, answers: list[tuple[int, list[int]]]) -> None:
    """Compare each subscription's number of matches, and its newest events, with brute force."""
    expected: list[list[int]] = [[] for _ in answers]
    for event, values in enumerate(events.value):
        for row in matching(rules, values):
            expected[row].append(event)
    for row, (answer, matched) in enumerate(zip(answers, expected, strict=True)):
        if answer != (len(matched), matched[-RETAINED_DEFAULT:]):
            raise WrongAnswer(f"subscription {row} matched other retained events than brute force finds")


def measure(name: str) -> Results:
    """Measure one workload in this process."""
    workload = WORKLOADS[name].make(subscriptions=SUBSCRIPTIONS, seed=1)
    store, taken_s = retained(name, workload)
    rules = workload.rules()
    wanted = forms(rules, SUBSCRIPTIONS)
    store.matching(wanted[0], 1, 1, 0)
    times, answers, found = [], [], 0
    for form in wanted:
        watch = Stopwatch()
        count, newest = store.matching(form, 1, 1, RETAINED_DEFAULT)
        matches_as_json(newest)
        times.append(1_000 * watch.wall_s())
        found += count
        answers.append((count, [int(one.batch.batch_id) + one.event_idx for one in newest]))
    _check(rules, workload.events(EVENTS), answers)
    results = Results(f"{name}, {'columns' if name in AS_COLUMNS else 'JSON'}", SUBSCRIPTIONS, 1, TARGETS)
    results.add(f"{QUERY}, median", "ms", *times)
    results.add(f"{QUERY}, p99", "ms", float(np.quantile(times, 0.99)))
    results.add("matches of a subscription, mean", "events", found / SUBSCRIPTIONS)
    results.add("CPU time to store an event", "µs", 1e6 * taken_s / EVENTS)
    results.add("memory of an event", "B", store.counts.size_bytes / EVENTS)
    return results


def live(name: str) -> Results:
    """Time subscribing in a cluster, with and without asking for retained events."""
    workload = WORKLOADS[name].make(subscriptions=SUBSCRIPTIONS, seed=1)
    events, end = workload.events(EVENTS), time.time_ns() // 1_000 + 3_600_000_000
    with Cluster() as cluster, cluster.client(timeout_s=120.0) as client:
        for first in range(0, EVENTS, BATCH_EVENTS):
            payload = payload_of(name, events.slice(first, first + BATCH_EVENTS))
            client.publish(payload, answer="none", valid_until=end)
        while client.status()["retained"]["events"] < EVENTS:
            time.sleep(0.05)
        names = [domain.name for domain in workload.events(1).domains]
        numbers = itertools.count()

        def subscribe_ms(retained_max: int) -> float:
            number = next(numbers)
            parts = [f"{names[(number + step) % len(names)]} = {number % (step + 5)}" for step in range(3)]
            return 1e3 * timed(lambda: client.subscribe(" AND ".join(parts), retained=retained_max)).wall_s

        variants = {"without": partial(subscribe_ms, 0), "with": partial(subscribe_ms, RETAINED_DEFAULT)}
        results = Results(f"{name}, cluster", SUBSCRIPTIONS, 1)
        for variant, times in alternate(variants, LIVE_SUBSCRIPTIONS).items():
            results.add(f"durable subscription {variant} retained events", "ms", *times)
    return results


@benchmark("retained", option("--live", action="store_true", help="also measure a cluster"), keep=True)
def main(options: Options) -> Iterator[Results]:
    """Measure each workload."""
    yield from map(measure, NAMES)
    if options.live:
        yield live("W0")


if __name__ == "__main__":
    raise SystemExit(main())
