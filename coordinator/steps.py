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


def guarded(steps: Steps[Result], error_of: Callable[[], Exception | None]) -> Steps[Result]:
    """Run work, and raise in it the first error that `error_of` returns after a step."""
    try:
        yield next(steps)
        while (error := error_of()) is None:
            yield next(steps)
        yield steps.throw(error)
    except StopIteration as end:
        result: Result = end.value
        return result
    return (yield from steps)
