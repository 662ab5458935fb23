"""A deadline error blames the step with the most time in total, whichever one was running."""

import time
from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from pubsub_cluster import LimitError
from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.access.batch_errors import hide_other_owners
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.workers import deadline_cause
from pubsub_cluster.workers.deadline_cause import DeadlineCause
from pubsub_cluster.workers.matching.costs import CostScan
from pubsub_cluster.workers.slow_task import SlowTask
from tests.support.check_matchers import Matchers


def blamed(monkeypatch: pytest.MonkeyPatch, steps: list[tuple[str, float]], has_tenants: bool = False) -> Any:
    """Return what the error shows after steps that start at the given times, with a deadline of 10 s."""
    clock = SimpleNamespace()
    monkeypatch.setattr(deadline_cause, "time", clock)
    monkeypatch.setattr(DeadlineCause, "_rank_rows", lambda self: None)
    monkeypatch.setattr(DeadlineCause, "_culprit", lambda *_: None)
    matcher: Any = SimpleNamespace(
        has_tenants=lambda _: has_tenants, counts=[0] * len(CatalogueCounts._fields)
    )
    cause = DeadlineCause(matcher, matcher, "first", 10.0)
    for name, started_s in steps:
        clock.process_time = lambda started_s=started_s: started_s
        cause.step(name, 0.0)
    return cause.error().seen


@pytest.mark.parametrize(
    ("steps", "name"),
    [
        ([], "first"),
        ([("slow", 0), ("quick", 9)], "slow"),
        ([("quick", 0), ("endless", 2)], "endless"),
        ([("often", 0), ("once", 2), ("often", 5), ("other", 7), ("last", 9)], "often"),
        ([("often", 0), ("once", 3), ("often", 7)], "often"),
    ],
)
def test_the_step_with_the_most_time_is_named(monkeypatch, steps: list[tuple[str, float]], name: str) -> None:
    assert blamed(monkeypatch, steps) == name


def test_a_step_that_may_be_another_tenants_is_not_named(monkeypatch: pytest.MonkeyPatch) -> None:
    assert blamed(monkeypatch, [("secret", 0)], has_tenants=True) is None


def worker_of(matchers: Matchers) -> Any:
    """Return a stand-in for both a worker's matcher and its task."""
    return SimpleNamespace(
        counts=matchers.counts,
        generation=0,
        catalogues=SimpleNamespace(of=lambda _: SimpleNamespace(reader=matchers.checker.catalogue)),
        cost_scan=lambda _: matchers.engine.cost_scan(0, matchers.counts, 0),
        own_rows=lambda _: np.ones(matchers.counts.rows, np.bool_),
        patterns=lambda _: SimpleNamespace(rows_with=lambda _: []),
    )


@pytest.mark.long
@pytest.mark.parametrize("is_measured", [False, True], ids=["ended before any test", "ended later"])
def test_one_of_many_equally_costly_checks_is_named(monkeypatch, is_measured: bool) -> None:
    matchers = Matchers([f"ANY i (@ > 0 AND @ * @ > {1_000 + number})" for number in range(300)])
    matcher, clock = worker_of(matchers), SimpleNamespace(process_time=lambda: 0.0)
    monkeypatch.setattr(deadline_cause, "time", clock)
    matchers.compare([{"i": [1, 2]}], generation=0)  # the worker's slice
    cause = DeadlineCause(matcher, matcher, CHECK_STEP, 10.0)
    with cause:
        if is_measured:
            matchers.compare([{"i": [1, 2]}], generation=0)
            clock.process_time = lambda: 9.0
            cause.step(CHECK_STEP, 0.0)
    error = cause.error()
    assert error.seen == CHECK_STEP and error.fields["subscription_id"] in matchers.texts
    assert "with less than 1% of" in str(error)
    assert ("since the index was last built" in str(error)) != is_measured


def test_the_costs_of_earlier_batches_are_not_blamed(monkeypatch) -> None:
    matchers = Matchers([f"ANY {name} (@ > 0 AND @ * @ > 1000)" for name in ("earlier", "now")])
    matcher, clock = worker_of(matchers), SimpleNamespace(process_time=lambda: 0.0)
    monkeypatch.setattr(deadline_cause, "time", clock)
    matchers.compare([{"earlier": [1, 2] * 50}], generation=0)
    cause = DeadlineCause(matcher, matcher, CHECK_STEP, 10.0)
    with cause:
        matchers.compare([{"now": [1, 2]}], generation=0)
        clock.process_time = lambda: 2.0  # and this step runs until the deadline
        cause.step(CHECK_STEP, 0.0)
    assert cause.error().fields["subscription_id"].startswith("ANY now")
    assert "with 100% of" in str(cause.error())


def test_a_batch_far_from_its_deadline_does_not_scan_a_large_catalogue(monkeypatch) -> None:
    matchers = Matchers(["ANY i (@ > 0 AND @ * @ > 1000)"])
    matcher, clock = worker_of(matchers), SimpleNamespace(process_time=lambda: 3.0)
    matcher.counts = matchers.counts._replace(rows=1_000_000)
    monkeypatch.setattr(deadline_cause, "time", clock)
    monkeypatch.setattr(CostScan, "blocks", lambda _: pytest.fail("the catalogue is scanned"))
    with DeadlineCause(matcher, matcher, CHECK_STEP, 10.0):
        assert matchers.compare([{"i": [1, 200]}], generation=0) == 1


def spend(cpu_s: float) -> None:
    end_s = time.thread_time() + cpu_s
    while time.thread_time() < end_s:
        pass


@pytest.mark.long
@pytest.mark.parametrize(("work_s", "is_refused"), [(0.6, False), (1.5, True)])
def test_only_matching_counts_towards_the_deadline(monkeypatch, work_s: float, is_refused: bool) -> None:
    matcher = worker_of(Matchers(["ANY i (@ > 0 AND @ * @ > 1000)"]))
    monkeypatch.setattr(CostScan, "blocks", lambda _: spend(0.3) or ())  # as in a large catalogue

    def work() -> list[Any]:
        for _ in range(30):
            check_deadline("pattern")
            spend(work_s / 30)
        return [b"done"]

    slow = SlowTask(work, DeadlineCause(matcher, matcher, "first", 1.0), 1.0)
    while not slow.read():
        pass
    if is_refused:
        matcher.has_tenants = lambda _: False
        with pytest.raises(LimitError, match="deadline") as caught:
            slow.result()
        assert caught.value.seen == "pattern"
    else:
        assert slow.result() == b"done"


@pytest.mark.parametrize(("owner", "seen"), [("bob", "rule"), ("ann", None)])
def test_a_check_with_too_many_steps_is_named_only_to_its_owner(owner: str, seen: str | None) -> None:
    error = LimitError("too many steps", seen="rule", limit_name="check_steps_max", subscription_owner="bob")
    hide_other_owners(error, qualified("tenant", owner))
    assert error.seen == seen and ("bob" in str(error.to_dict())) == (owner == "bob")


def test_a_step_that_outlasts_the_timer_has_at_most_all_the_time(monkeypatch) -> None:
    matcher = worker_of(Matchers(["t MATCHES 'a.*b?c'"]))
    matcher.patterns = lambda _: SimpleNamespace(rows_with=lambda _: [0])
    monkeypatch.setattr(deadline_cause, "time", SimpleNamespace(process_time=lambda: 1.02))
    cause = DeadlineCause(matcher, matcher, "a.*b?c", 1.0)
    with cause:
        cause.step("a.*b?c", 0.0)
    assert "with 100% of" in str(cause.error())
