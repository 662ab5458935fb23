"""Long work as a generator, which yields wherever the poll loop may do something else."""

from __future__ import annotations

from collections.abc import Callable, Generator
from typing import TypeAlias, TypeVar

Result = TypeVar("Result")
Condition: TypeAlias = Callable[[], object]
Steps: TypeAlias = Generator[Condition | None, None, Result]
"""Yields None after a step, or a condition that must be true before the next."""


class NeedsStepsError(Exception):
    """The work is too much for one turn of the loop. Nothing has been changed."""


def at_once(steps: Steps[Result]) -> Result:
    """Return the result of work that has only one step; raise `NeedsStepsError` if it has more."""
    try:
        next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    raise NeedsStepsError
