"""Failpoints at which tests can kill a process, before or after a write or send.

`fault_point` returns the function unchanged unless the environment variable named by `VARIABLE` is set at
import. The variable names a directory in which a test arms a failpoint by creating a file such as
``before.store.write``. The first process to reach it appends its pid to the file name and sends itself
SIGKILL, so it fires exactly once. See ``tests/faults/``.
"""

import functools
import os
import signal
from collections.abc import Callable
from pathlib import Path

VARIABLE = "PUBSUB_CLUSTER_FAULT_POINTS"

_directory = os.environ.get(VARIABLE)


def fault_point[**Given, Result](name: str) -> Callable[[Callable[Given, Result]], Callable[Given, Result]]:
    """Decorate a function with the failpoints ``before.<name>`` and ``after.<name>``."""
    if _directory is None:
        return lambda function: function
    return _watched(Path(_directory), name)


def _watched[**Given, Result](
    directory: Path, name: str
) -> Callable[[Callable[Given, Result]], Callable[Given, Result]]:
    before, after = str(directory / f"before.{name}"), str(directory / f"after.{name}")

    def mark(function: Callable[Given, Result]) -> Callable[Given, Result]:
        @functools.wraps(function)
        def watched(*args: Given.args, **kwargs: Given.kwargs) -> Result:
            _reached(before)
            result = function(*args, **kwargs)
            _reached(after)
            return result

        return watched

    return mark


def _reached(path: str) -> None:
    try:
        os.rename(path, f"{path}.{os.getpid()}")
    except FileNotFoundError:
        return
    os.kill(os.getpid(), signal.SIGKILL)
