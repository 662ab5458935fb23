"""The cost of tenants and of CURVE: ``python -m benchmarks.serving.tenants``.

Each variant is a cluster with one worker and the SERVICE rules. Variants take turns, with one request in
flight, and every event's match count is checked.
"""

import contextlib
import os
import random
import socket
import tempfile
from collections.abc import Iterator
from functools import partial

import numpy as np
import orjson

from benchmarks.workloads.conditions import Rule, expression
from benchmarks.workloads.from_arrays import service
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.client.transport.credentials import login_for
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.bench.cluster_level import index_for_timing
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)
from pubsub_cluster.protocol.batch.payload import payload_from_documents

TIMEOUT_S = 300.0
REQUESTS = {1_000: 200, 1: 1_000}  # per round, by batch size
CURVE_SUBSCRIPTIONS = 10_000


class Variant:
    """A cluster whose subscriptions are divided among `tenants`, and its client."""

    def __init__(
        self, stack: contextlib.ExitStack, tenants: list[str], count: int, transport: str = "local"
    ) -> None:
        endpoint = None if transport == "local" else _free_endpoint()
        key = endpoint and os.path.join(stack.enter_context(tempfile.TemporaryDirectory()), "site.json")
        cluster = stack.enter_context(
            Cluster(listen=endpoint, site_credentials=key, pin=False, durability="normal")
        )
        owner = stack.enter_context(cluster.client(timeout_s=TIMEOUT_S))
        self._client = stack.enter_context(
            cluster.client(endpoint=endpoint, credentials=key, timeout_s=TIMEOUT_S)
        )
        self._tenants, self._turn = tenants, 0
        draw = service(random.Random(1), count)
        self._events = list(map(draw.event, range(max(REQUESTS))))
        shares = (draw.rules[first :: len(tenants)] for first in range(len(tenants)))
        self._expected = {self._next_tenant(): self._subscribe(rules) for rules in shares}
        self._pids = [os.getpid(), *(one["pid"] for one in (cluster.started, *cluster.started["workers"]))]
        self.run(max(REQUESTS))  # gives the tuner a sample
        index_for_timing(owner)

    def run(self, batch_size: int) -> tuple[float, float]:
        """Publish one round; return elapsed and CPU (client, coordinator, worker) microseconds per event."""
        documents = [orjson.dumps(event) for event in self._events]
        firsts = range(0, len(documents), batch_size)
        batches = {
            first: payload_from_documents("json", documents[first : first + batch_size]) for first in firsts
        }
        answers = []
        watch = Stopwatch(*self._pids)
        for number in range(REQUESTS[batch_size]):
            first = firsts[number % len(firsts)]
            answers.append((self._next_tenant(), first, self._client.publish(batches[first]).counts))
        elapsed_s, cpu_s = watch.wall_s(), watch.cpu_s()
        for tenant, first, counts in answers:
            if counts is None or not np.array_equal(
                counts, self._expected[tenant][first : first + batch_size]
            ):
                raise AssertionError(f"wrong matches for the tenant {tenant}")
        scale = 1e6 / (batch_size * len(answers))
        return elapsed_s * scale, cpu_s * scale

    def _next_tenant(self) -> str:
        self._turn += 1
        tenant = self._tenants[self._turn % len(self._tenants)]
        if tenant != DEFAULT_TENANT:  # one connection serves all, so that only the tenants differ
            session = self._client._session
            session._transport._login = login_for(session.endpoint, None, None, tenant)
        return tenant

    def _subscribe(self, rules: list[Rule]) -> list[int]:
        """Subscribe rules; return how many each event matches."""
        self._client.subscribe_many([{"expr": expression(rule).decode()} for rule in rules])
        oracle = Oracle(rules)
        return [len(oracle.match(orjson.dumps(event))) for event in self._events]


def _free_endpoint() -> str:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return f"tcp://127.0.0.1:{probe.getsockname()[1]}"


def compare(results: Results, variants: dict[str, Variant], rounds: int) -> Results:
    """Alternate the variants at each batch size."""
    for size in REQUESTS:
        for name, times in alternate(
            {name: partial(one.run, size) for name, one in variants.items()}, rounds
        ).items():
            wall_us, cpu_us = zip(*times, strict=True)
            results.add(f"{name}, batches of {size:,}, wall time", "us/event", *wall_us)
            results.add(f"{name}, batches of {size:,}, CPU time", "us/event", *cpu_us)
    return results


@benchmark(
    "tenants",
    option("--only", choices=("tenants", "curve")),
    option("--tenants", type=positive, default=1_000, help="each has 100 subscriptions"),
    rounds=5,
)
def main(options: Options) -> Iterator[Results]:
    """Run the comparisons."""
    if options.only != "curve":
        tenants = {
            f"{options.tenants:,} tenants": [f"t{number}" for number in range(options.tenants)],
            "one named tenant": ["all"],
            "the default tenant": [DEFAULT_TENANT],
        }
        with contextlib.ExitStack() as stack:
            count = 100 * options.tenants
            variants = {name: Variant(stack, names, count) for name, names in tenants.items()}
            yield compare(Results("tenants", count), variants, options.rounds)
    if options.only != "tenants":
        with contextlib.ExitStack() as stack:
            variants = {
                name: Variant(stack, [DEFAULT_TENANT], CURVE_SUBSCRIPTIONS, one)
                for name, one in (("local socket", "local"), ("TCP, curve", "curve"))
            }
            yield compare(Results("CURVE", CURVE_SUBSCRIPTIONS), variants, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
