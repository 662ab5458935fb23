"""Background client processes that change the catalogue during a measurement."""

import contextlib
import time
from collections import deque
from collections.abc import Iterator
from typing import Any, NamedTuple

from pubsub_cluster.client import Client
from pubsub_cluster.papers.bench.cluster_level import expressions, raise_first
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.workloads.rules import Rules

STEPS_PER_SECOND = 5
LIVE_STEPS = 10
"""The lifetime of a temporary subscription, in steps."""
POOL = 20_000
"""Distinct temporary subscriptions."""
SINGLES_PER_SECOND = 20


class Changer(NamedTuple):
    """The settings of one background client.

    Attributes
    ----------
    data_dir : str
    workload : str
    seed : int
    rate : int
        Insertions per second; 0 adds and removes single subscriptions instead.
    name : str
        The prefix of its subscription ids.
    is_paced : bool
        If false, it never waits, and `rate` only sets the size of its requests.
    """

    data_dir: str
    workload: str
    seed: int
    rate: int
    name: str = "c"
    is_paced: bool = True


def pool(workload: str, seed: int) -> Rules:
    """Return the temporary subscriptions."""
    found: Rules = WORKLOADS[workload].make(subscriptions=POOL, seed=seed + 1).rules()
    return found


def change(task: Changer, pipe: Any) -> None:
    """Change the catalogue between two messages on the pipe, then report the changes made."""
    made = [item["expr"] for item in expressions(pool(task.workload, task.seed), 0, POOL)]
    with Client(task.data_dir, timeout_s=60.0) as client:
        pipe.send("ready")
        while pipe.recv():
            work = _many if task.rate else _single
            pipe.send(work(client, made, pipe, task))


def _many(client: Client, made: list[Any], pipe: Any, task: Changer) -> dict[str, Any]:
    step = task.rate // STEPS_PER_SECOND
    live: deque[list[str]] = deque()
    steps = number = inserted = removed = 0
    watch = Stopwatch()
    while not pipe.poll():
        ids = [f"{task.name}{number + offset}" for offset in range(step)]
        items = [{"id": name, "expr": made[(number + at) % POOL]} for at, name in enumerate(ids)]
        raise_first(client.subscribe_many(items))
        number, inserted = number + step, inserted + step
        live.append(ids)
        if len(live) > LIVE_STEPS:
            gone = live.popleft()
            raise_first(client.unsubscribe_many(gone))
            removed += len(gone)
        steps += 1
        if task.is_paced:
            time.sleep(max(0.0, steps / STEPS_PER_SECOND - watch.wall_s()))
    pipe.recv()
    seconds = watch.wall_s()
    while live:
        raise_first(client.unsubscribe_many(live.popleft()))
    # The removal rate excludes the first steps, which have nothing to remove.
    steady = seconds * max(0, steps - LIVE_STEPS) / max(1, steps)
    return {
        "inserted": inserted / seconds,
        "removed": removed / steady if steady else 0.0,
    }


def _single(client: Client, made: list[Any], pipe: Any, _: Changer) -> dict[str, Any]:
    took: list[float] = []
    watch = Stopwatch()
    while not pipe.poll():
        request = Stopwatch()
        client.subscribe(made[len(took) % POOL], id="single")
        took.append(request.wall_s())
        client.unsubscribe("single")
        time.sleep(max(0.0, len(took) / SINGLES_PER_SECOND - watch.wall_s()))
    pipe.recv()
    return {"single_s": took}


class Changers:
    """Controls the background client processes."""

    def __init__(self, stack: contextlib.ExitStack, tasks: list[Changer]) -> None:
        self._children = {task: stack.enter_context(child_process(change, task)) for task in tasks}
        for child in self._children.values():
            child.receive()

    @contextlib.contextmanager
    def running(
        self, only: str | None = None, lead_s: float = LIVE_STEPS / STEPS_PER_SECOND
    ) -> Iterator[dict[str, Any]]:
        """Make changes from `lead_s` before the block to its end, then fill the dictionary with the totals.

        `only` selects the clients: ``many`` for bulk changes or ``single``.
        """
        children = [
            child
            for task, child in self._children.items()
            if only in (None, "many" if task.rate else "single")
        ]
        for child in children:
            child.send()
        time.sleep(lead_s)
        totals: dict[str, Any] = {}
        yield totals
        for child in children:
            child.send()
        for child in children:
            for name, value in child.receive().items():
                totals[name] = totals[name] + value if name in totals else value
