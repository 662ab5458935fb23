"""Tests every subscription on every event in plain Python, until the kernels are loaded.

`Engine` and the workers share this loop. It does not import Numba.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.errors import EventError
from pubsub_cluster.language.events import FlatEvent
from pubsub_cluster.language.reference.naive import Test

BATCH_SIZE_BYTES_MAX = 1 << 20
ATTRIBUTE_VALUES_MAX = 512
"""Bounds the time of one predicate, which cannot be interrupted."""
TESTS_PER_CLOCK_READING = 64


class MatchedRows(NamedTuple):
    """The rows of event i are ``rows[offsets[i]:offsets[i + 1]]``, in handle order."""

    offsets: I8
    rows: I4
    refused: dict[int, EventError]


def match_plainly(
    events: Iterable[FlatEvent | EventError],
    tests_for: Callable[[FlatEvent], Mapping[int, Test]],
    deadline_s: float,
    is_visible: Callable[[int], bool] | None = None,
) -> MatchedRows | None:
    """Return the matches; None if an event is too large or the thread's CPU time passes `deadline_s`.

    `tests_for` gives an event's tests by row, in handle order. `is_visible` filters the rows that pass.
    """
    offsets = [0]
    rows: list[int] = []
    refused: dict[int, EventError] = {}
    for event_idx, event in enumerate(events):
        if isinstance(event, EventError):
            event.fields["event_index"] = event_idx
            refused[event_idx] = event.detached()
        elif (holding := _holding(event, tests_for(event), deadline_s)) is None:
            return None
        else:
            rows += holding if is_visible is None else filter(is_visible, holding)
        offsets.append(len(rows))
    return MatchedRows(np.array(offsets, np.int64), np.array(rows, np.int32), refused)


def _holding(event: FlatEvent, tests: Mapping[int, Test], deadline_s: float) -> list[int] | None:
    longest = max(map(len, event.values()), default=1)
    if longest > ATTRIBUTE_VALUES_MAX:
        return None
    step, rows = max(TESTS_PER_CLOCK_READING // longest, 1), []
    for number, (row, test) in enumerate(tests.items()):
        if number % step == 0 and time.thread_time() > deadline_s:
            return None
        if test(event):
            rows.append(row)
    return rows
