"""The share of the coordinator's time that background work gets."""

from types import SimpleNamespace
from typing import Any

import pytest

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator import runner, throttle
from pubsub_cluster.coordinator.storage.change_log import Committed
from pubsub_cluster.coordinator.subscriptions import change_queue
from pubsub_cluster.coordinator.subscriptions.change_queue import ChangeQueue
from pubsub_cluster.coordinator.throttle import REST_S_MAX, Throttle
from pubsub_cluster.coordinator.tuning import catalogue_compaction
from pubsub_cluster.coordinator.tuning.catalogue_compaction import CatalogueCompactor
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.cutover import SLICE_FREED


def always(_now_s: float) -> bool:
    return True


class Clock:
    """Advances only during work, as if that had its own CPU."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now_s = 100.0
        self.worked_s = 0.0
        known = SimpleNamespace(monotonic=lambda: self.now_s, thread_time=lambda: self.worked_s)
        for module in (throttle, change_queue, catalogue_compaction, runner):
            monkeypatch.setattr(module, "time", known)

    def goes(self, seconds: float) -> None:
        self.worked_s += seconds
        self.now_s += seconds

    def work(self, what: Throttle, seconds: float, waited_s: float = 0.0) -> None:
        what.begin()
        self.worked_s += seconds
        self.now_s += seconds + waited_s
        what.end()


def test_work_gets_its_share_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, third = Clock(monkeypatch), Throttle(1 / 3, 1 / 3, always)
    assert third.rest_s(100.0) == 0

    clock.work(third, 0.002)  # until 100.002
    assert third.rest_s(100.002) == pytest.approx(0.004) and third.rest_s(100.007) == 0

    clock.work(third, 0.002, waited_s=0.5)
    assert third.rest_s(clock.now_s) == pytest.approx(0.004), "other work does not count as its time"

    clock.work(third, 0.0)
    assert third.rest_s(clock.now_s) == 0, "it took no time"

    clock.work(third, 1.0)
    assert third.rest_s(clock.now_s) == pytest.approx(REST_S_MAX)


def test_burst_gets_a_smaller_share_than_sustained_work(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, changes = Clock(monkeypatch), Throttle(0.25, 0.5, always)

    def share_of_the_next(seconds: float) -> float:
        begin_s, worked_s = clock.now_s, clock.worked_s
        while clock.now_s < begin_s + seconds:
            clock.work(changes, 0.001)
            clock.now_s += changes.rest_s(clock.now_s)
        return (clock.worked_s - worked_s) / (clock.now_s - begin_s)

    assert 0.25 < share_of_the_next(0.1) < 0.29
    assert changes.rest_s(clock.now_s - 0.001, False), "a burst pauses even when the loop is idle"
    share_of_the_next(1.0)
    clock.work(changes, 0.001)
    assert changes.rest_s(clock.now_s) and not changes.rest_s(clock.now_s, False)
    assert share_of_the_next(0.1) == pytest.approx(0.5, abs=0.03)
    clock.now_s += 10.0
    assert 0.25 < share_of_the_next(0.1) < 0.29, "the pause is over"


class SlowStore:
    """Reports every group at once; each call takes two milliseconds."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._reports: list[Committed] = []

    def commit(self, _changes: object, _origin: object) -> int:
        self._clock.goes(0.002)
        self._reports.append(Committed(1, None))
        return 1

    def poll(self) -> list[Committed]:
        self._clock.goes(0.002)
        reports, self._reports = self._reports, []
        return reports


def test_changes_pause_after_staging_and_after_applying(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    clock, published_s = Clock(monkeypatch), [100.0]
    store: Any = SlowStore(clock)
    registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
    component = ChangeQueue(
        registry, store, lambda key, fields: None, is_in_use=lambda now_s: now_s < published_s[0] + 1
    )
    assert component.wait_s(100.0) == float("inf"), "there is nothing to do"
    for number in range(2):
        component.submit(
            b"bulk", (str(number),), Op.SUBSCRIBE, [{"expr": {"attr": "x", "op": "=", "value": 1}}]
        )
    assert component.is_due(100.0, True) and component.wait_s(100.0) == 0

    component.work()  # until 100.002
    assert 0.005 < component.wait_s(clock.now_s) <= 0.006, "a quarter of the time, and a little"
    assert not component.is_due(clock.now_s, False) and component.is_due(clock.now_s + 0.006, True)

    clock.now_s = 100.02
    component.hear()
    assert component.reported and component.wait_s(clock.now_s) == 0
    assert component.committed() and registry.live_count == 1
    assert 0.005 < component.wait_s(clock.now_s) <= 0.006
    published_s[0] = 0.0
    assert component.is_due(clock.now_s, True) and component.wait_s(clock.now_s) == 0, (
        "an idle loop needs no pause"
    )


def test_compaction_uses_a_tenth_of_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    clock, is_in_use = Clock(monkeypatch), [True]

    class Pool(list[int]):
        def __delitem__(self, span: Any) -> None:
            super().__delitem__(span)
            clock.goes(0.001)

    given_back = []
    monkeypatch.setattr(catalogue_compaction, "release_memory", lambda: given_back.append(clock.now_s))
    registry: Any = SimpleNamespace(
        staging=SimpleNamespace(leftovers=[]), renumber_some=lambda _buckets: False
    )
    scheduler: Any = SimpleNamespace(is_mapped=False)
    tasks = runner.Runner()
    component = CatalogueCompactor(registry, scheduler, tasks, bool, bool, bool, lambda _: is_in_use[0])
    component.tidy_up()
    assert not tasks
    registry.staging.leftovers.append(pool := Pool(range(4 * SLICE_FREED)))
    component.tidy_up()
    tasks.work()
    assert len(pool) == 3 * SLICE_FREED, "it is pausing"
    tasks.begin_turn(clock.now_s + 0.01)
    tasks.work()
    assert len(pool) == 2 * SLICE_FREED and not given_back
    is_in_use[0] = False
    tasks.begin_turn(clock.now_s + 0.02)
    tasks.work()
    assert not pool, "an idle loop needs no pause"
    while tasks:
        tasks.work()
    assert given_back == [clock.now_s], "what was freed goes back to the system, once"


def test_late_events_hold_changes_back_until_a_request_is_old(monkeypatch: pytest.MonkeyPatch) -> None:
    clock = Clock(monkeypatch)
    store: Any = SlowStore(clock)
    registry = Registry(CatalogueWriter.in_memory(1_000), EMPTY_SCHEMA, DEFAULT_LIMITS)
    queue = ChangeQueue(registry, store, lambda key, fields: None)
    for number in range(3):
        queue.submit(b"bulk", (str(number),), Op.SUBSCRIBE, [{"expr": "x = 1"}])

    def pause_after_late_events(seconds: float) -> float:
        for _ in range(round(seconds / 0.2)):
            clock.now_s += 0.2
            queue.backpressure.worked(0.01, clock.now_s)
            queue.backpressure.answered(0.5, clock.now_s)
        queue.work()
        return queue.wait_s(clock.now_s)

    assert pause_after_late_events(1.0) > REST_S_MAX
    assert not queue.is_due(clock.now_s + REST_S_MAX, False)
    assert pause_after_late_events(change_queue.HELD_S_MAX) < REST_S_MAX
