"""Runs the client's coroutines as plain calls.

The calls in `operations.calls` are written once, as coroutines. With a blocking session they never suspend,
so a single step runs each to completion without an event loop.
"""

from collections.abc import AsyncGenerator, Coroutine, Iterator
from contextlib import AbstractContextManager, nullcontext
from typing import Any

_NO_GUARD = nullcontext()


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion; raise `RuntimeError` if it suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        result: T = end.value
        return result
    coroutine.close()
    raise RuntimeError("a blocking client call tried to wait on an event loop")


def each[T](items: AsyncGenerator[T], guard: AbstractContextManager[None] = _NO_GUARD) -> Iterator[T]:
    """Iterate over an asynchronous generator that never suspends, holding `guard` during each step."""
    try:
        while True:
            try:
                with guard:
                    item = run(items.asend(None))
            except StopAsyncIteration:
                return
            yield item
    finally:
        with guard:
            run(items.aclose())
