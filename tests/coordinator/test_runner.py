"""Each task queue of long work stays in order, and holds up no other."""

import math
from types import SimpleNamespace

import pytest

from pubsub_cluster.base.errors import BusyError, ClusterError
from pubsub_cluster.coordinator import runner as module
from pubsub_cluster.coordinator.runner import WAITING_SIZE_BYTES_MAX, Runner, TaskQueue

A, B = TaskQueue("delivery", "a"), TaskQueue("delivery", "b")


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now_s=0.0, monotonic=lambda: clock.now_s)
    monkeypatch.setattr(module, "time", clock)
    return clock


def test_task_queues_take_turns_and_each_keeps_its_order(monkeypatch):
    monkeypatch.setattr(module, "WORK_S", 0)
    runner, done, disk = Runner(), [], []

    def steps(name, *conditions):
        yield from conditions
        done.append(name)

    runner.start(A, steps("large_batch", *[None] * 50, lambda: disk), 2 * WAITING_SIZE_BYTES_MAX)
    runner.check_room(A)
    runner.start(A, steps("next"), WAITING_SIZE_BYTES_MAX)
    with pytest.raises(BusyError):
        runner.check_room(A)
    runner.check_room(B)
    runner.check_room(TaskQueue("scan", "a"))
    runner.start(B, steps("neighbour", None))
    for turn_count in (4, 100):
        for _ in range(turn_count):
            runner.work()
        assert done == ["neighbour"]
    assert runner.wait_s(0) == math.inf and runner.tenants() == {"a"}
    disk.append("written")
    while not runner.wait_s(0):
        runner.work()
    assert done == ["neighbour", "large_batch", "next"] and not (runner or runner.tenants())


def test_all_task_queues_share_the_budget_of_a_turn(clock):
    runner, step_s = Runner(), 0.001

    def steps():
        for _ in range(3):
            clock.now_s += step_s
            yield None

    for name in range(100):
        runner.start(TaskQueue("scan", "a", name), steps())
    assert module.START_S <= clock.now_s <= module.START_S + step_s
    while runner:
        runner.begin_turn(begin_s := clock.now_s)
        runner.work()
        assert clock.now_s - begin_s <= module.WORK_S + step_s
    assert clock.now_s == pytest.approx(300 * step_s)


def test_a_pause_sets_the_timeout_and_a_step_names_the_cause(clock):
    causes = []
    runner = Runner(did=causes.append)
    runner.start(TaskQueue("compaction"), (pause_s for pause_s in [0.5]))
    runner.work()
    assert runner.wait_s(0.25) == 0.25 and not (causes or runner.tenants())
    runner.begin_turn(0.5)
    runner.work()
    assert causes == ["index"] and not runner


def test_an_exception_becomes_the_reply_and_frees_the_task_queue(clock):
    runner, errors = Runner(), []

    def failing(error):
        yield None
        raise error

    runner.start(A, failing(KeyError("x")), on_error=errors.append)
    runner.start(A, failing(BusyError("full")), on_error=errors.append)
    runner.start(A, failing(KeyError("nobody waits for this")))
    with pytest.raises(KeyError, match="nobody"):
        runner.work()
    assert list(map(type, errors)) == [ClusterError, BusyError] and not runner


def test_neither_new_tasks_nor_many_task_queues_starve_another_tenant(clock):
    runner, counts = Runner(), {"a": 0, "b": 0}

    def steps(tenant, step_s):
        while True:
            clock.now_s += step_s
            counts[tenant] += 1
            yield None

    runner.start(A, steps("a", module.WORK_S / 100))
    for name in range(50):
        runner.start(TaskQueue("queue", "b", name), steps("b", module.WORK_S / 100))
    runner.start(B, (1.0 for _ in steps("b", module.START_S)))
    runner.work()
    assert counts["a"] >= 50


def test_a_slice_is_followed_by_a_longer_rest_only_while_another_tenant_waits(monkeypatch):
    now_s, waiting = [0.0], {"loud"}
    for name in ("monotonic", "thread_time"):
        monkeypatch.setattr(f"time.{name}", lambda: now_s[0])

    def steps():
        while True:
            now_s[0] += 0.003
            yield None

    own = Runner(others_publish=lambda busy: bool(waiting - busy))
    own.start(TaskQueue("delivery", "loud"), steps())
    own.work()
    assert own.wait_s(now_s[0]) == 0
    waiting.add("quiet")
    assert own.wait_s(now_s[0] + 0.004) > 0 == own.wait_s(now_s[0] + 0.006)
