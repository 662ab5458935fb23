"""Compare the default route of live notifications with plain pushes and with forced multicast.

    python -m benchmarks.notifications.live_routes [--connections N ...] [--owners N ...]
        [--batches N ...] [--rounds R]

Every owner wants every event, which is multicast's best case. The connections are spread over a few
processes, and `--owners` are those of one connection. A batch is published once the previous one has reached
every owner. The figures are the CPU time of all processes, and of the coordinator alone.
"""

import asyncio
import contextlib
import itertools
import os
import time
from collections.abc import Iterator
from functools import partial
from multiprocessing.connection import Connection

from benchmarks.notifications.fan_out import WAIT_S_MAX, Part
from pubsub_cluster import AsyncClient, Client, Cluster, Notification
from pubsub_cluster.papers.common.measuring.child import Child, child_process
from pubsub_cluster.papers.common.measuring.clock import spent_s, tree_of, usage_of
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)

PROCESSES, NOTIFICATIONS, BATCHES_MIN = 4, 20_000, 3
ROUTES = {"pushes": ("unicast", None), "default": ("auto", None), "multicast": ("auto", 0.0)}
"""The clients' `notified_by` and the cluster's `multicast_threshold`."""


def receive(parts: list[Part], pipe: Connection) -> None:
    """Listen in each mode that the pipe names, and report each batch that has reached all owners."""
    while True:
        asyncio.run(_listen(parts, pipe, *pipe.recv()))


async def _listen(parts: list[Part], pipe: Connection, mode: str, batch_size: int) -> None:
    counter, per_batch = itertools.count(1), batch_size * sum(len(part.owners) for part in parts)

    def count(_: Notification) -> None:
        if not next(counter) % per_batch:
            pipe.send("received")

    async with contextlib.AsyncExitStack() as stack:
        for part in parts:
            client = await stack.enter_async_context(AsyncClient(part.data_dir, notified_by=mode))
            for owner in part.owners:
                await client.listen(owner, on_notification=count)
        pipe.send("listening")
        await asyncio.to_thread(pipe.recv)


def one_round(
    client: Client, listeners: list[Child], owner_count: int, batch_size: int, route: str
) -> list[float]:
    """Return the CPU microseconds per notification: of all processes, and of the coordinator."""
    mode, threshold = ROUTES[route]
    client.tune_set("multicast_threshold", threshold)
    for listener in listeners:
        listener.send((mode, batch_size))
    for listener in listeners:
        listener.receive()
    while client.status()["multicast"]["joined"] != (0 if mode == "unicast" else owner_count):
        time.sleep(0.02)
    batch = [{"price": 1.0, "title": "a road bike, hardly used"}] * batch_size
    batch_count = max(NOTIFICATIONS // (owner_count * batch_size), BATCHES_MIN)
    for count in 2, min(batch_count, 100):  # the first warms up
        before = usage_of(pids := tree_of(os.getpid()))
        for _ in range(count):
            client.publish(batch, answer="none")
            for listener in listeners:
                listener.receive()
        after = usage_of(pids)
    for listener in listeners:
        listener.send(None)
    pid = client.status()["pid"]
    spent = spent_s(before, after), after[pid].own_s - before[pid].own_s
    return [1e6 * cpu_s / (count * batch_size * owner_count) for cpu_s in spent]


def measure(results: Results, connection_count: int, owners_each: int, options: Options) -> None:
    """Add the figures of each batch size."""
    owners = [f"owner {idx}" for idx in range(connection_count * owners_each)]
    with (
        Cluster() as cluster,
        cluster.client(timeout_s=WAIT_S_MAX) as client,
        contextlib.ExitStack() as stack,
    ):
        client.subscribe_many([{"expr": "price > 0", "owner": owner} for owner in owners])
        parts = [Part(str(cluster.data_dir), owners[at::connection_count]) for at in range(connection_count)]
        listeners = [
            stack.enter_context(child_process(receive, parts[at::PROCESSES]))
            for at in range(min(PROCESSES, connection_count))
        ]
        for size in options.batches:
            run = partial(one_round, client, listeners, len(owners), size)
            rounds = alternate({route: partial(run, route) for route in ROUTES}, options.rounds)
            cpu_us, own_us = (
                {route: [one[at] for one in rounds[route]] for route in ROUTES} for at in (0, 1)
            )
            name = f"{connection_count} connections of {owners_each} owners, batches of {size}"
            results.add(f"{name}: a pushed notification", "us", *cpu_us["pushes"])
            for route in "default", "multicast":
                results.add_ratio(f"{name}: {route} / pushes", cpu_us[route], cpu_us["pushes"])
            results.add_ratio(
                f"{name}: coordinator, multicast / pushes", own_us["multicast"], own_us["pushes"]
            )


@benchmark(
    "live_routes",
    option("--connections", type=positive, nargs="+", default=(4, 300), help="listening clients"),
    option("--owners", type=positive, nargs="+", default=(1, 25), help="owners of each connection"),
    option("--batches", type=positive, nargs="+", default=(1, 10), help="events in one publication"),
    rounds=3,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each combination."""
    results = Results("LIVE ROUTES", max(options.connections) * max(options.owners))
    for connection_count, owners_each in itertools.product(options.connections, options.owners):
        measure(results, connection_count, owners_each, options)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
