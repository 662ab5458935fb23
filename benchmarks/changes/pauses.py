"""Measure worst-case batch latency during cluster maintenance.

Batches are published on a schedule while another client triggers one operation at a time: a layout swap,
delta merge, new epoch or resize. The rate is half the peak throughput, taking the slower configuration for
a resize. Latency counts from the scheduled send time. The controls are the worst latency without
maintenance, and stalls of the machine itself (`benchmarks.probes.standstill`).
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, Protocol

import numpy as np

from benchmarks.changes.changers import POOL, pool
from benchmarks.probes.standstill import watching
from pubsub_cluster.base.arrays import I8
from pubsub_cluster.client import Client
from pubsub_cluster.papers.bench.cluster_level import await_generation, await_idle, expressions, raise_first
from pubsub_cluster.papers.common.measuring.child import Child
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import (
    Results,
    note,
)

MERGED = 5_000
"""Subscriptions that the delta merge adds and the compaction reclaims."""
SHAPES = (1, 2), (1, 3), (2, 1)
"""The (shards, replicas) that are measured; the cluster starts with the first."""
WARM_S = 0.5
FULL_SPEED_S, BEFORE_S, AFTER_S, CONTROL_S = 1.5, 0.5, 1.0, 5.0
TIMEOUT_S = 120.0
POLL_EVERY_S = 0.01  # polling before each batch would delay it
TARGET = "<= 50"


class ScheduledPublisher(Protocol):
    """Publishes batches on a schedule; implemented by `churn.Publisher`."""

    def full_speed(self, seconds: float) -> tuple[float, float]: ...

    def on_schedule(self, rate: float, keep_going: Callable[[], bool]) -> I8: ...


def _nothing(client: Client, made: list[Any]) -> None:
    time.sleep(CONTROL_S)


def _swap(client: Client, made: list[Any]) -> None:
    await_generation(client)


def _merge(client: Client, made: list[Any]) -> None:
    raise_first(client.subscribe_many(made[:MERGED]))
    await_generation(client)


def _epoch(client: Client, made: list[Any]) -> None:
    moves = client.status()["epochs"]["moves"]
    raise_first(client.unsubscribe_many([item["id"] for item in made[:MERGED]]))
    await_generation(client)
    if client.status()["epochs"]["moves"] == moves:  # the removals had started a build of their own
        await_generation(client)
    assert client.status()["epochs"]["moves"] > moves, "the dead rows are still there"


class Operation(NamedTuple):
    """A maintenance operation: `run` completes it; `shape` is the new (shards, replicas)."""

    run: Callable[[Client, list[Any]], None]
    shape: tuple[int, int] | None = None


def _resize(shards: int, replicas: int) -> Operation:
    def resize(client: Client, made: list[Any]) -> None:
        client.resize(shards, replicas)

    return Operation(resize, (shards, replicas))


OPERATIONS = {
    "nothing": Operation(_nothing),
    "a swap": Operation(_swap),
    "a delta merge": Operation(_merge),
    "a compaction": Operation(_epoch),
    "adding a replica": _resize(1, 3),
    "removing a replica": _resize(1, 2),
    "adding a shard": _resize(2, 1),
    "removing a shard": _resize(1, 2),
}
"""Run in this order; each starts from the state that the previous one left."""
assert {operation.shape or SHAPES[0] for operation in OPERATIONS.values()} == set(SHAPES)


def operate(data_dir: str, workload: str, seed: int, pipe: Any) -> None:
    """Run the operations named through the pipe, and reply with the seconds of each."""
    made = list(expressions(pool(workload, seed), 0, POOL))
    for item in made:
        item["id"] = f"p{item['id']}"
    with Client(data_dir, timeout_s=60.0) as client:
        pipe.send("ready")
        while name := pipe.recv():
            pipe.send(timed(partial(OPERATIONS[name].run, client, made)).wall_s)


def measure_pauses(
    results: Results, client: Client, publisher: ScheduledPublisher, batch: int, operator: Child
) -> None:
    """Publish batches of `batch` events during each operation; `operator` runs `operate`."""
    operator.receive()  # waits for its start
    await_idle(client)
    await_generation(client)  # reclaims the dead rows of earlier measurements
    speeds, shape = _speeds(client, publisher), SHAPES[0]
    for shards, replicas in SHAPES[1:]:
        results.add(
            f"full speed, {shards} x {replicas} / 1 x 2", "", speeds[shards, replicas] / speeds[shape]
        )
    with watching() as machine:
        machine.longest_s()  # waits for the probes' start
        for name, operation in OPERATIONS.items():
            await_idle(client)
            quiet, _ = publisher.full_speed(FULL_SPEED_S)
            before, shape = shape, operation.shape or shape
            capacity = quiet * min(1.0, speeds[shape] / speeds[before])
            window = _OperationWindow(name, operator.pipe)
            machine.longest_s()
            took_us = publisher.on_schedule(capacity / 2 / batch, window)
            results.add(figure_of(name), "ms", float(took_us.max()) / 1e3)
            results.add(f"machine, longest stall during {name}", "ms", 1e3 * machine.longest_s())
            note(f"{name}: {window.seconds:.1f} s")


def _speeds(client: Client, publisher: ScheduledPublisher) -> dict[tuple[int, int], float]:
    """Return the events per second at full speed by shards and replicas."""
    speeds = {}
    for shape in SHAPES[::-1]:  # ends with the initial shape
        client.resize(*shape)
        await_idle(client)
        publisher.full_speed(WARM_S)
        speeds[shape], _ = publisher.full_speed(FULL_SPEED_S)
    return speeds


class _OperationWindow:
    """Starts an operation shortly after the first batch, and stops publishing shortly after it ends."""

    def __init__(self, name: str, pipe: Any) -> None:
        self._name, self._pipe = name, pipe
        self._start_s = time.monotonic() + BEFORE_S
        self._asked = False
        self._stop_s = np.inf
        self._poll_s = 0.0
        self.seconds = 0.0

    def __call__(self) -> bool:
        """Return whether to send another batch."""
        now_s = time.monotonic()
        if not self._asked:
            if now_s >= self._start_s:
                self._asked = True
                self._pipe.send(self._name)
        elif self._stop_s == np.inf and now_s >= self._poll_s:
            self._poll_s = now_s + POLL_EVERY_S
            if self._pipe.poll():
                self.seconds = self._pipe.recv()
                self._stop_s = now_s + AFTER_S
            elif now_s - self._start_s > TIMEOUT_S:
                raise TimeoutError(f"{self._name} does not end after {TIMEOUT_S:.0f} s")
        return now_s < self._stop_s


def figure_of(name: str) -> str:
    """Return the name of the figure of one of `OPERATIONS`."""
    return f"batch, longest at half load, during {name}"


TARGETS = {figure_of(name): TARGET for name in OPERATIONS if name != "nothing"}
