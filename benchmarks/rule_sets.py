"""`Client.apply` and listing by owner: ``python -m benchmarks.rule_sets``.

Applying: each round rewrites 100 rules of an NDJSON file, then times reading it, and reading and applying it.
Latency: one publisher sends 1,000 single events a second on a schedule, alone and while another process
applies such changes without a pause. Listing: each owner's rules are spread evenly over the catalogue.
"""

from __future__ import annotations

import itertools
import multiprocessing
import tempfile
from collections.abc import Iterator
from functools import partial
from multiprocessing.synchronize import Event
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.benchmarks import checksums
from pubsub_cluster.benchmarks.clock import timed
from pubsub_cluster.benchmarks.cluster_level import (
    await_idle,
    expressions,
    index_for_timing,
    latencies,
    raise_first,
    sample_and_build,
)
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark, option
from pubsub_cluster.benchmarks.workloads import WORKLOADS
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.readers import read_subscriptions

TIMEOUT_S = 300.0
CHANGES = 100
RATE = 1_000
OWNED = (10, 100, 1_000)
TARGETS = {"read and apply / read": "<= 1.5", "p99 while applying / quiet": "<= 5"}


class RuleFile:
    """A file of rules. An edit changes metadata: it is compiled like any change, but keeps the answers."""

    def __init__(self, path: Path, rules: list[dict[str, Any]]) -> None:
        self.path, self._lines = path, list(map(orjson.dumps, rules))
        self.edit(0)

    def edit(self, number: int) -> None:
        """Change `CHANGES` rules, spread over the file."""
        for row in np.random.default_rng(number).choice(len(self._lines), CHANGES, replace=False).tolist():
            self._lines[row] = orjson.dumps(orjson.loads(self._lines[row]) | {"metadata": {"edit": number}})
        self.path.write_bytes(b"\n".join(self._lines))

    def read(self) -> list[dict[str, Any]]:
        """Return the parsed rules."""
        return list(read_subscriptions(self.path))

    def apply(self, client: Client) -> None:
        """Read and apply the file after an edit."""
        if len(client.apply("rules", self.read()).changed) != CHANGES:
            raise AssertionError("the plan does not have the edited rules")


def keep_applying(data_dir: Path, file: RuleFile, first: int, started: Event, stop: Event) -> None:
    """Edit and apply until `stop` is set."""
    with Client(data_dir, timeout_s=TIMEOUT_S) as client:
        client.apply("rules", file.read())
        started.set()
        while not stop.is_set():
            file.edit(first := first + 1)
            client.apply("rules", file.read())


def add_times(results: Results, client: Client, file: RuleFile, rounds: int) -> None:
    """Time reading a file that was applied before, and reading and applying it."""
    edits = itertools.count(1)

    def apply_s() -> float:
        file.edit(next(edits))
        return timed(partial(file.apply, client)).wall_s

    times = alternate({"read": lambda: timed(file.read).wall_s, "read and apply": apply_s}, 2 * rounds, 1)
    for name, values in times.items():
        results.add(name, "s", *values)
    results.add_ratio("read and apply / read", times["read and apply"], times["read"])


def applying_text(size: int, rounds: int) -> Results:
    """Return the times for short rules in text form, whose expressions the reader does not parse."""
    results = Results("short text rules", size, 1, TARGETS)
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster() as cluster,
        cluster.client(timeout_s=TIMEOUT_S) as client,
    ):
        rules = [{"id": str(row), "expr": f"user = {row} AND price < {row % 500}"} for row in range(size)]
        file = RuleFile(Path(folder, "rules.ndjson"), rules)
        results.add("first apply", "s", timed(lambda: client.apply("rules", file.read())).wall_s)
        index_for_timing(client)
        add_times(results, client, file, rounds)
    return results


def applying(size: int, rounds: int, seconds: float) -> Results:
    """Return the times of `apply`, and its effect on a publisher."""
    workload, results = WORKLOADS["W0"].make(subscriptions=size, seed=1), Results("W0", size, 1, TARGETS)
    events, context = workload.events(RATE), multiprocessing.get_context("spawn")
    with (
        tempfile.TemporaryDirectory() as folder,
        Cluster() as cluster,
        cluster.client(timeout_s=TIMEOUT_S) as client,
    ):
        file = RuleFile(Path(folder, "rules.ndjson"), list(expressions(workload.rules(), 0, size)))
        results.add("first apply", "s", timed(lambda: client.apply("rules", file.read())).wall_s)
        sample_and_build(client, [events])
        index_for_timing(client)
        add_times(results, client, file, rounds)
        edits = itertools.count(1_000, 1_000)
        sums = checksums.of_replies([client.publish(events.dictionaries())])

        def p99_us() -> float:
            return float(np.percentile(latencies(client, events, sums, RATE, seconds), 99))

        def disturbed_us() -> float:
            started, stop = context.Event(), context.Event()
            process = context.Process(
                target=keep_applying, args=(cluster.data_dir, file, next(edits), started, stop)
            )
            process.start()
            try:
                started.wait(TIMEOUT_S)
                return p99_us()
            finally:
                stop.set()
                process.join()
                await_idle(client)
                if process.exitcode:
                    raise AssertionError("the process that applies has failed")

        p99 = alternate({"p99, quiet": p99_us, "p99 while applying": disturbed_us}, rounds)
    for name, values in p99.items():
        results.add(name, "us", *values)
    results.add_ratio("p99 while applying / quiet", p99["p99 while applying"], p99["p99, quiet"])
    return results


def listing(size: int, rounds: int) -> Results:
    """Return the time to list owners with different numbers of rules."""
    owners = {row: f"has-{count}" for at, count in enumerate(OWNED) for row in range(at, size, size // count)}
    results = Results("listing", size, 1)
    with Cluster(durability="normal") as cluster, cluster.client(timeout_s=TIMEOUT_S) as client:
        rules = (
            {"id": str(row), "expr": f"n = {row % 1_000}", "owner": owners.get(row, f"user-{row % 50_000}")}
            for row in range(size)
        )
        raise_first(client.subscribe_stream(rules, retained=0))
        index_for_timing(client)

        def list_ms(count: int) -> float:
            listed, wall_s, _ = timed(lambda: list(client.subscriptions(owner=f"has-{count}")))
            if len(listed) != count:
                raise AssertionError(f"{len(listed)} rules are listed instead of {count}")
            return 1e3 * wall_s

        for count, values in alternate({one: partial(list_ms, one) for one in OWNED}, 4 * rounds, 1).items():
            results.add(f"an owner's {count:,} rules", "ms", *values)
    return results


@benchmark("rule_sets", option("--quick", action="store_true", help="small sizes and few rounds"))
def main(options: Options) -> Iterator[Results]:
    """Measure applying, then listing at two sizes."""
    yield applying(5_000, 1, 0.5) if options.quick else applying(100_000, 5, 5.0)
    yield applying_text(5_000, 1) if options.quick else applying_text(100_000, 5)
    for size in (10_000,) if options.quick else (100_000, 1_000_000):
        yield listing(size, 1 if options.quick else 5)


if __name__ == "__main__":
    raise SystemExit(main())
