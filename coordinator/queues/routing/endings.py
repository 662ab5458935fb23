"""Finds the events that end matches, where `clear_when` or `notify_cleared` makes that a question.

Only a key that matches can stop matching. So `clear_when` is tested on few events, and which ones is known
only after matching: a decision that lacks a test waits for a worker.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.timeline import NEVER, Gaps
from pubsub_cluster.base.arrays import I4, I8, U4
from pubsub_cluster.base.grouping import lengths_of, run_starts, with_end
from pubsub_cluster.coordinator.steps import Steps

NO_ROW = -1
_Test = tuple[bytes, int, int, int]  # a condition, a key, and the first and the last event


class Conditions(Protocol):
    """The subscriptions as one publication saw them; see `PublishedConditions`."""

    @property
    def exist(self) -> bool:
        """Whether any subscription may have a `clear_when`."""

    def of(self, handles: U4) -> Steps[tuple[I4, list[bytes | None]]]:
        """Return the row and the `clear_when` of each handle; `NO_ROW` and None if it could not match."""

    def recoveries(self, handles: U4, needs_clear_when: bool) -> Steps[list[bytes | None]]:
        """Return the `recovery_condition` of each handle; None if it is removed, or lacks what is needed."""

    def first_satisfying(self, conditions: Sequence[bytes], events: I8, start: I8, stop: I8) -> Steps[I8]:
        """Return where in its slice of `events` each condition first holds, as an index; or `NEVER`."""


class Endings:
    """The tests of one publication. The latest answers are kept, in case their decision is made again."""

    def __init__(self, conditions: Conditions) -> None:
        self.conditions = conditions
        self._known: dict[_Test, int] = {}  # the answer counts from the start of the gap

    def find(self, gaps: Gaps, needs_clear_when: Mask) -> Steps[tuple[I8, I4]]:
        """Return the index in `Gaps.events` that ends each gap's match or `NEVER`, and its catalogue row."""
        handles, rule_idx = np.unique(gaps.handle, return_inverse=True)
        rows, conditions = yield from self.conditions.of(handles)
        ends = np.where(needs_clear_when, NEVER, gaps.start)
        return (yield from self._test(gaps, conditions, rule_idx, ends)), rows[rule_idx]

    def recoveries(self, gaps: Gaps, needs_clear_when: bool) -> Steps[I8]:
        """Return the ends that `find` would, were the gaps' subscriptions active."""
        handles, rule_idx = np.unique(gaps.handle, return_inverse=True)
        conditions = yield from self.conditions.recoveries(handles, needs_clear_when)
        return (yield from self._test(gaps, conditions, rule_idx, np.full(len(rule_idx), NEVER)))

    def _test(self, gaps: Gaps, conditions: list[bytes | None], rule_idx: I8, ends: I8) -> Steps[I8]:
        """Replace the `ends` of the gaps that have a condition."""
        numbers = {one: at for at, one in enumerate(dict.fromkeys([None, *conditions]))}
        number = np.fromiter(map(numbers.__getitem__, conditions), np.int64, len(conditions))[rule_idx]
        # Many subscriptions have the same condition, and their gaps the same events.
        every = ((number > 0) & (gaps.start < gaps.stop)).nonzero()[0]
        every = every[np.lexsort((gaps.stop[every], gaps.start[every], number[every]))]
        firsts = run_starts(number[every], gaps.start[every], gaps.stop[every])
        start = gaps.start[asked := every[firsts]]
        columns = rule_idx[asked], gaps.key[asked], gaps.events[start], gaps.events[gaps.stop[asked] - 1]
        tests = [
            (conditions[rule] or b"", key, first, last)
            for rule, key, first, last in zip(*[column.tolist() for column in columns], strict=True)
        ]
        known = self._known
        if needed := {one: at for one, at in zip(tests, asked.tolist(), strict=True) if one not in known}:
            at, texts = np.fromiter(needed.values(), np.int64), [one[0] for one in needed]
            found = yield from self.conditions.first_satisfying(
                texts, gaps.events, gaps.start[at], gaps.stop[at]
            )
            known = self._known = {one: known[one] for one in known.keys() & tests} if known else {}
            known.update(zip(needed, (found - gaps.start[at]).tolist(), strict=True))
        offsets = np.fromiter(map(known.__getitem__, tests), np.int64, len(tests))
        ends[every] = np.where(offsets < 0, NEVER, start + offsets).repeat(
            lengths_of(with_end(firsts, len(every)))
        )
        return ends
