"""The worker's loop: heartbeats, and attaching and dropping layouts."""

import time
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest
import zmq

from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogues
from pubsub_cluster.workers.loop import WorkerLoop
from pubsub_cluster.workers.tasks import TaskMatcher

SETUP = wire.Setup(0, 1, "c", "s", "r", "n", 0, {}, {})


def test_worker_sends_heartbeats_while_preparing_a_swap(monkeypatch: Any) -> None:
    """A long delta takes longer than the silence after which the coordinator kills a worker."""
    loop = WorkerLoop("inproc://nobody", 0, None)
    messages: list[Any] = []
    now_s = 0.0
    monkeypatch.setattr(loop, "_send", messages.append)
    monkeypatch.setattr(time, "monotonic", lambda: now_s)

    def work() -> list[Any]:
        nonlocal now_s
        now_s += 0.3
        if now_s > 3.0:
            loop._running = False
        return []

    monkeypatch.setattr(loop, "_swap", SimpleNamespace(is_pending=True, work=work, idle=lambda forget: []))
    loop.run()
    beats = [message for message in messages if isinstance(message, wire.Heartbeat)]
    assert 2 <= len(beats) <= 4


def test_a_worker_that_only_catches_up_still_sends_heartbeats(monkeypatch):
    loop, calls = WorkerLoop("inproc://nobody", 0, None), []
    monkeypatch.setattr(loop, "_send", calls.append)
    loop._counters = SimpleNamespace(add=lambda name, _: calls.append(name))
    engine = SimpleNamespace(catch_up=lambda *arguments: calls.append(arguments))
    loop._setup, loop._matcher = SETUP, SimpleNamespace(engine=engine)
    loop._handle(wire.decode_to_worker(wire.encode(wire.CatchUp(3, 5_000, 7))))
    loop._context.destroy(linger=0)
    assert calls == [(3, 5_000, (0, 1), 7), "busy_us", wire.Heartbeat()]


def test_unmappable_layout_is_reported_and_the_worker_continues(monkeypatch: Any) -> None:
    loop = WorkerLoop("inproc://nobody", 0, None)
    messages: list[Any] = []
    dropped: list[int] = []
    monkeypatch.setattr(loop, "_send", messages.append)
    loop._matcher = SimpleNamespace(drop=dropped.append)
    loop._handle(wire.AttachLayout(7, "pubsub-0badc0de-1-1-layout-7", (0,) * 10, b"", "catalogue"))
    loop._context.destroy(linger=0)
    (refused,) = messages
    assert isinstance(refused, wire.LayoutRefused)
    assert refused.generation == 7 and "is missing" in refused.error["condition"]
    assert dropped == [7]


@pytest.fixture
def given_back(monkeypatch: Any) -> list[bool]:
    """Records the loop's heap releases."""
    calls: list[bool] = []
    monkeypatch.setattr("pubsub_cluster.workers.loop.release_memory", lambda: calls.append(True))
    return calls


@pytest.fixture
def idle_loop(monkeypatch: Any) -> Iterator[WorkerLoop]:
    """An idle loop over an empty catalogue that ends after a few polls."""
    loop = WorkerLoop("inproc://nobody", 0, None)
    looks = 0

    def nothing(_flags: int) -> bytes:
        nonlocal looks
        looks += 1
        loop._running = looks < 4
        raise zmq.Again

    def mapped(name: str) -> Any:
        return SimpleNamespace(name=name, reader=CatalogueReader.of(CatalogueWriter.in_memory(16)))

    monkeypatch.setattr(Catalogues, "_map", staticmethod(mapped))
    monkeypatch.setattr(loop, "_socket", SimpleNamespace(recv=nothing))
    monkeypatch.setattr(loop, "_send", lambda message: None)
    monkeypatch.setattr("pubsub_cluster.workers.tasks.SlabReader.attach", lambda *_, **__: None)
    loop._matcher = TaskMatcher(SETUP, loop._send, Catalogues("c"))
    yield loop
    loop._context.destroy(linger=0)


@pytest.mark.parametrize("generation", [7, 0], ids=["one that could not be mapped", "one that is there"])
def test_worker_survives_the_drop_of_any_generation(
    idle_loop: WorkerLoop, given_back: list[bool], generation: int
) -> None:
    """Every worker drops a refused generation, including the one that refused it."""
    idle_loop._handle(wire.DropLayout(generation))
    idle_loop.run()
    assert not idle_loop._swap.is_pending and idle_loop._matcher.engine.layout(generation) is None
    assert given_back == [True], "once, when idle"


def test_a_worker_that_has_freed_nothing_keeps_its_memory(
    idle_loop: WorkerLoop, given_back: list[bool]
) -> None:
    idle_loop.run()
    assert not given_back
