"""Measure the main job end to end: start, load, match the flights through a client, the whole demonstration.

    python -m benchmarks.main_job

Every stream must match the same alerts for each flight, and the naive matcher confirms a sample of flights.
The total must equal that of an independent run of the demonstration with the same seed.
Needs the `demo` extra. Takes about five minutes.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial

import orjson

from pubsub_cluster import Cluster
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.benchmarks import checksums
from pubsub_cluster.benchmarks.clock import Stopwatch, timed
from pubsub_cluster.benchmarks.cluster_level import await_generation, raise_first
from pubsub_cluster.benchmarks.flights.alerts import draw_alerts
from pubsub_cluster.benchmarks.flights.dataset import read_flights
from pubsub_cluster.benchmarks.flights.stream import publish_flights
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_json

ALERTS, SEED, SHARDS = 200_000, 1, 2
TARGETS = {
    "whole demonstration": "<= 150",
    "flights matched through the client, swaps included": ">= 20,000",
    "matches per flight": "20 to 50",
    "load, durable": ">= 10,000",
    "start to READY, kernels cached": "<= 5",
    "import of the client": "<= 0.3",
}
IMPORT_RUNS, START_RUNS, STREAM_RUNS = 7, 3, 3
CHECKED_FLIGHTS = 10


def import_seconds() -> list[float]:
    """Time ``import pubsub_cluster.client`` in new processes, minus the interpreter's start."""

    def run(code: str) -> float:
        return timed(lambda: subprocess.run([sys.executable, "-c", code], check=True)).wall_s

    codes = "pass", "import pubsub_cluster.client, sys; assert 'numba' not in sys.modules"
    empty, importing = alternate({code: partial(run, code) for code in codes}, IMPORT_RUNS).values()
    return [whole - start for start, whole in zip(empty, importing, strict=True)]


def start_seconds() -> list[float]:
    """Time a start of two shards until every worker takes tasks, kernels cached."""
    with Cluster(shards=SHARDS):
        pass
    found = []
    for _ in range(START_RUNS):
        watch = Stopwatch()
        with Cluster(shards=SHARDS):
            found.append(watch.wall_s())
    return found


def demonstration() -> tuple[dict[str, float], float]:
    """Run ``pubsub-cluster demo flights --json``; return what it prints and its seconds from outside."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "pubsub_cluster.cli", "demo", "flights", "--json"]
        command += ["--output", folder]
        watch = Stopwatch()
        run = subprocess.run(command, check=True, capture_output=True)
        body: dict[str, float] = orjson.loads(run.stdout)
        return body, watch.wall_s()


def load_and_match(expected_matches: int) -> tuple[float, list[float]]:
    """Return alerts per second of a durable load, and flights per second of whole streams."""
    flights = read_flights()
    items = [
        {"id": alert.id, "owner": alert.owner, "expr": alert.expr}
        for alert in draw_alerts(flights, ALERTS, SEED)
    ]
    with (
        Cluster(shards=SHARDS) as cluster,
        cluster.client(timeout_s=120.0) as client,
        cluster.client() as control,
    ):
        watch = Stopwatch()
        made = client.subscribe_many(items)
        load_s = watch.wall_s()
        raise_first(made)
        await_generation(client)
        rates, answers = [], []
        for _ in range(STREAM_RUNS):
            record = publish_flights(client, control, flights, lambda _: None)
            assert record.match_count == expected_matches, (record.match_count, expected_matches)
            rates.append(record.events_per_second)
            answers.append(checksums.of_rows(record.all_offsets(), record.all_handles() - 1))
            checksums.compare("a repeated stream", answers[-1], answers[0])
    naive = NaiveMatcher()
    for row, item in enumerate(items):
        naive.subscribe(str(row), expression_from_json(item["expr"], DEFAULT_LIMITS))
    sample = list(range(0, len(flights), len(flights) // CHECKED_FLIGHTS))
    expected = checksums.of_lists([int(row) for row in naive.match(flights.event(at))] for at in sample)
    checksums.compare("sampled flights", answers[0][sample], expected)
    return len(items) / load_s, rates


@benchmark("main_job", keep=True)
def main(options: Options) -> Iterator[Results]:
    """Run every part."""
    results = Results(seed=SEED, targets=TARGETS)
    results.add("import of the client", "s", *import_seconds())
    results.add("start to READY, kernels cached", "s", *start_seconds())
    outcome, demo_s = demonstration()
    assert outcome["mismatches"] == 0, outcome
    load_rate, rates = load_and_match(int(outcome["matches"]))
    results.add("whole demonstration", "s", demo_s)
    results.add("flights matched through the client, swaps included", "flights/s", *rates)
    results.add("flights matched in the demo", "flights/s", outcome["events_per_second"])
    results.add("matches per flight", "", outcome["matches"] / outcome["events"])
    results.add("load, durable", "alerts/s", load_rate)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
