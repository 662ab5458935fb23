"""The decorators of all compiled functions.

`fastmath` stays off, because matching compares floats exactly. Kernels release the interpreter lock, never
raise, never allocate and never grow an array. See `_compiler` for how they are compiled and `_cache` for how
the machine code is stored.
"""

import enum
from collections.abc import Callable, Mapping
from types import FunctionType
from typing import Any, cast

import numba

from pubsub_cluster.workers.kernels import _cache
from pubsub_cluster.workers.kernels._compiler import Helper, Kernel
from pubsub_cluster.workers.kernels._target import choose_runnable_target

choose_runnable_target()  # before the first kernel is declared


class Status(enum.IntEnum):
    """A kernel's result code, which its caller turns into a retry or an error."""

    OK = 0
    OVERFLOW = 1  # an output array is full: grow it and resume from the position returned


OK = int(Status.OK)
OVERFLOW = int(Status.OVERFLOW)


def compile_cooperatively(parts: Mapping[str, Callable[[], None]]) -> None:
    """Run functions that compile kernels, leaving for last those that another process is running.

    Processes that start together thus compile different kernels and load each other's.

    Parameters
    ----------
    parts : mapping of str to callable
        By a name that is fit for a file; the slowest comes first.
    """
    postponed = []
    for name, run in parts.items():
        with _cache.STORE.lock(name, wait_s=0) as is_held:
            if is_held:
                run()
            else:
                postponed.append(run)
    for run in postponed:
        run()


# Kernels allocate nothing, so they need no reference counts (`_nrt`): with them, every call that passes a
# tuple of arrays costs an atomic increment and decrement per array, 30 times the cost of matching itself.
_OPTIONS: dict[str, Any] = {
    "nopython": True,
    "nogil": True,
    "error_model": "numpy",
    "_nrt": False,
    "no_cfunc_wrapper": True,
}
_IS_INTERPRETED = bool(numba.config.DISABLE_JIT)  # type: ignore[attr-defined]


def kernel[F: Callable[..., Any]](function: F) -> F:
    """Compile `function` at its first call, without the interpreter lock and with a cache on disk."""
    return function if _IS_INTERPRETED else cast(F, Kernel(function, _OPTIONS))


def routine[F: Callable[..., Any]](function: F) -> F:
    """Compile a function that only kernels call, without forcing it inline: for rare paths.

    An array is passed to it as seven words. If a `leaf` calls it first, Numba inlines it like that leaf.
    """
    return function if _IS_INTERPRETED else cast(F, Helper(function, _OPTIONS))


def separate[F: Callable[..., Any]](function: F) -> F:
    """Compile a function like `routine`, but never inline it just because a `leaf` calls it.

    Use it for a large function with many callers, whose copies would take minutes to compile. It does not
    replace `routine`, because regular expressions match much more slowly without that inlining.
    """
    return function if _IS_INTERPRETED else cast(F, Helper(function, {**_OPTIONS, "forceinline": False}))


def leaf[F: Callable[..., Any]](function: F) -> F:
    """Compile a function that only kernels call, and inline it into each caller."""
    return function if _IS_INTERPRETED else cast(F, Helper(function, {**_OPTIONS, "forceinline": True}))


def uncompiled[F: Callable[..., Any]](function: F) -> F:
    """Return a kernel as plain Python. It may call only `prefetch` and functions of its own module."""
    if not isinstance(function, Kernel):
        return function
    scope = {**function.py_func.__globals__, "prefetch": lambda _array, _at: None}
    for name, value in list(scope.items()):
        if isinstance(value, Kernel | Helper):
            scope[name] = FunctionType(value.py_func.__code__, scope)
    return cast(F, scope[function.py_func.__name__])


class FixedSignature:
    """Calls a kernel's machine code directly, for the argument types of the first call.

    Numba's dispatcher inspects every array on every call, which costs more than matching one event. This
    class skips that, so the caller must always pass the same types (see `inputs`). They are checked only
    under `NUMBA_BOUNDSCHECK`.

    The attribute `call` is equivalent to calling the object, but saves a Python frame after the first call.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function: Any = function
        self._code: Callable[..., Any] | None = None
        self._types: tuple[Any, ...] = ()
        self.call: Callable[..., Any] = self

    def __call__(self, *arguments: Any) -> Any:
        """Call the kernel."""
        if self._code is None:
            self._code = self._compile(arguments)
            if not numba.config.BOUNDSCHECK:  # type: ignore[attr-defined]
                self.call = self._code
        if numba.config.BOUNDSCHECK:  # type: ignore[attr-defined]
            assert self._types == _types_of(arguments), "argument types differ from the first call"
        return self._code(*arguments)

    def _compile(self, arguments: tuple[Any, ...]) -> Callable[..., Any]:
        self._types = _types_of(arguments)
        if isinstance(self._function, FunctionType):  # `uncompiled`, or under NUMBA_DISABLE_JIT
            return cast(Callable[..., Any], self._function)
        return cast(Callable[..., Any], self._function.compile(self._types))


def _types_of(arguments: tuple[Any, ...]) -> tuple[Any, ...]:
    return tuple(map(numba.typeof, arguments))
