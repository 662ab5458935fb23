"""Lets long work be written as a generator, which yields wherever the poll loop may do something else.

The work then reads as sequential code, and no other request is handled between two of its yields. A yield
can also ask for a pause, or wait for a condition such as the end of a write. `runner` takes the steps.
"""

import contextlib
from collections.abc import Callable, Generator, Iterable, Iterator
from typing import TypeAlias

Condition: TypeAlias = Callable[[], object]
type Steps[Result] = Generator[Condition | float | None, None, Result]
"""After each step it yields None, seconds to pause, or a condition that is true when the next begins.

A condition is tested in every turn, so it must be cheap.
"""


def one_step(work: Callable[[], None]) -> Steps[None]:
    """Make a task of a call that only has to wait for its turn."""
    yield from ()
    work()


def awaited(begin: Callable[[Callable[[Exception | None], None]], None]) -> Steps[None]:
    """Begin something that ends with a callback, wait for that, and raise the error that it is given."""
    errors: list[Exception | None] = []
    begin(errors.append)
    yield lambda: errors
    if (error := errors.pop()) is not None:
        raise error


class _Abandoned(Exception):
    """Ends guarded work. The guard's own error could be taken for one that the work expects, and ignored."""


def guarded[Result](steps: Steps[Result], error_of: Callable[[], Exception | None]) -> Steps[Result]:
    """Run work until `error_of` returns an error before a step. Then let it clean up, and raise the error."""
    try:
        while (error := error_of()) is None:
            yield next(steps)
    except StopIteration as end:
        result: Result = end.value
        return result
    with contextlib.suppress(_Abandoned, StopIteration):
        yield steps.throw(_Abandoned())
        yield from steps
    raise error


def slices_of[Item](
    items: Iterable[Item], weight_of: Callable[[Item], int], count_max: int, weight_max: int
) -> Iterator[list[Item]]:
    """Yield the items a step's worth at a time. A slice ends with the item that reaches a limit."""
    some, weight = [], 0
    for item in items:
        some.append(item)
        if (weight := weight + weight_of(item)) >= weight_max or len(some) >= count_max:
            yield some
            some, weight = [], 0
    if some:
        yield some
