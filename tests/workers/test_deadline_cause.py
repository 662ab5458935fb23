"""A deadline error blames the step with the most time in total, whichever one was running."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from pubsub_cluster.workers import deadline_cause
from pubsub_cluster.workers.deadline_cause import DeadlineCause


def blamed(monkeypatch: pytest.MonkeyPatch, steps: list[tuple[str, float]], has_tenants: bool = False) -> Any:
    """Return what the error shows after steps that start at the given times, with a deadline of 10 s."""
    clock = SimpleNamespace()
    monkeypatch.setattr(deadline_cause, "time", clock)
    monkeypatch.setattr(DeadlineCause, "_rank_rows", lambda self: None)
    no_patterns = SimpleNamespace(row_with=lambda *_: None)
    matcher: Any = SimpleNamespace(patterns=lambda _: no_patterns, has_tenants=lambda _: has_tenants)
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
