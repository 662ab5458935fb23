"""A deadline error blames the step with the most time in total, whichever one was running."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import numpy as np
import pytest

from pubsub_cluster import LimitError
from pubsub_cluster.base.deadline import CHECK_STEP
from pubsub_cluster.base.tenants import qualified
from pubsub_cluster.coordinator.access.batch_errors import hide_other_owners
from pubsub_cluster.workers import deadline_cause
from pubsub_cluster.workers.deadline_cause import DeadlineCause
from tests.workers.kernels.test_checks import Matchers


def blamed(monkeypatch: pytest.MonkeyPatch, steps: list[tuple[str, float]], has_tenants: bool = False) -> Any:
    """Return what the error shows after steps that start at the given times, with a deadline of 10 s."""
    clock = SimpleNamespace()
    monkeypatch.setattr(deadline_cause, "time", clock)
    monkeypatch.setattr(DeadlineCause, "_rank_rows", lambda self: None)
    monkeypatch.setattr(DeadlineCause, "_culprit", lambda *_: None)
    matcher: Any = SimpleNamespace(has_tenants=lambda _: has_tenants)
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


@pytest.mark.parametrize("is_measured", [False, True], ids=["ended before any test", "ended later"])
def test_one_of_many_equally_costly_checks_is_named(monkeypatch, is_measured: bool) -> None:
    matchers = Matchers([f"ANY i (@ > 0 AND @ * @ > {1_000 + number})" for number in range(300)])
    engine, counts, clock = matchers.engine, matchers.counts, SimpleNamespace(process_time=lambda: 0.0)
    monkeypatch.setattr(deadline_cause, "time", clock)
    matcher: Any = SimpleNamespace(
        counts=counts,
        generation=0,
        catalogues=SimpleNamespace(of=lambda _: SimpleNamespace(reader=matchers.checker.catalogue)),
        costs=lambda _: engine.costs(0, counts, 0),
        own_rows=lambda _: np.ones(counts.rows, np.bool_),
        patterns=lambda _: SimpleNamespace(rows_with=lambda _: []),
    )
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


@pytest.mark.parametrize(("owner", "seen"), [("bob", "rule"), ("ann", None)])
def test_a_check_with_too_many_steps_is_named_only_to_its_owner(owner: str, seen: str | None) -> None:
    error = LimitError("too many steps", seen="rule", limit_name="check_steps_max", subscription_owner="bob")
    hide_other_owners(error, qualified("tenant", owner))
    assert error.seen == seen and ("bob" in str(error.to_dict())) == (owner == "bob")
