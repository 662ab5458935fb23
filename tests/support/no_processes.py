"""A pytest plugin for ``make test-fast`` that fails every test that starts a process.

It asks the kernel, so it also sees processes that C code or `multiprocessing` start: a running child is
listed in /proc, and one that has been reaped has added its page faults to our resource usage.
"""

from __future__ import annotations

import contextlib
import resource
from collections.abc import Iterator
from pathlib import Path

import pytest

_BASELINE = pytest.StashKey[tuple[list[int], int]]()


def children() -> list[int]:
    """Return the pids of our direct children, without reading the whole of /proc."""
    pids: list[int] = []
    for listing in Path("/proc/self/task").glob("*/children"):
        with contextlib.suppress(OSError):  # the thread has ended
            pids.extend(int(pid) for pid in listing.read_text().split())
    return pids


def _trace_of_children() -> tuple[list[int], int]:
    return children(), resource.getrusage(resource.RUSAGE_CHILDREN).ru_minflt


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Iterator[None]:
    """Take the baseline before any fixture, of whatever scope."""
    item.stash[_BASELINE] = _trace_of_children()
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Iterator[None]:
    """Compare with the baseline after the test's fixtures have ended."""
    yield
    if _trace_of_children() != item.stash[_BASELINE]:
        pytest.fail("the test started a process; mark it `cluster` or `heavy`", pytrace=False)
