"""Finds the events that end matches, where `clear_when`, a gap or `notify_cleared` makes that a question.

Only a key that matches can stop matching. So `clear_when` is tested on few events, and which ones is known
only after matching: a decision that lacks a test waits for a worker.
"""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.history import Question
from pubsub_cluster.base.arrays import F8, I4, I8, U4
from pubsub_cluster.coordinator.steps import Steps

NO_ROW = NEVER = -1

type EndingTest = bytes | tuple[str, int]


class RowEndings(NamedTuple):
    """For each of some rows, a test that holds at least at the events that end its alerts.

    Attributes
    ----------
    test : int32[rows]
        An index into `tests`; at most 0 if the row has none, or cannot match.
    bound : float64[rows]
        NaN if the test is a condition. A test that is an attribute and a sign may hold only for a value with
        ``sign * value >= sign * bound``.
    """

    test: I4
    bound: F8
    tests: Sequence[EndingTest]


class Conditions(Protocol):
    """The subscriptions as one publication saw them; see `PublishedConditions`."""

    @property
    def exist(self) -> bool:
        """Whether any subscription may have a `clear_when`."""

    def may_have_gaps(self, handles: U4, events: I8) -> bool:
        """Return False if some events have a usable value for every condition of some handles."""

    def of(self, handles: U4, with_gaps: bool = False) -> Steps[tuple[I4, list[bytes | None]]]:
        """Return the row and the `clear_when` of each handle; `NO_ROW` and None if it could not match.

        With `with_gaps`, a rule that has none gets the condition that `language.gaps` derives.
        """

    def endings(self, rows: I4, with_gaps: Mask) -> Steps[RowEndings]:
        """Return what ends the alerts of some rows. Those without a `clear_when` need `with_gaps`."""

    def have(self, attribute: str, events: I8) -> Steps[Mask]:
        """Return which of some events have any value for an attribute."""

    def last_rows(self, handles: U4) -> I4:
        """Return the row of each handle, whether it can match or not; `NO_ROW` if it is long removed."""

    def may_match(self, rows: I4) -> Mask:
        """Return False for the rows that are paused, removed or outside their validity."""

    def recoveries(self, handles: U4, default: bytes | None) -> Steps[list[bytes | None]]:
        """Return the `recovery_condition` of each handle; None if it is removed.

        `default` stands in for a missing `clear_when`. If it is empty, gaps apply. None gives None.
        """

    def first_satisfying(self, conditions: Sequence[bytes], events: I8, start: I8, stop: I8) -> Steps[I8]:
        """Return where in its slice of `events` each condition first holds, as an index; or `NEVER`."""


class Endings:
    """The tests of one publication. The latest answers are kept, in case their decision is made again."""

    def __init__(self, conditions: Conditions) -> None:
        self.conditions = conditions
        self._known: dict[tuple[bytes, bytes], int] = {}  # by a condition and its events

    def first_satisfying(self, tests: Sequence[tuple[Question, bytes]], events: I8) -> Steps[list[int]]:
        """Return which of each question's events is the first to satisfy its condition; below 0 if none.

        `events` has the index in the publication for each of `Batch.keys`. Many subscriptions have the same
        condition, and ask about the same events. These share one test.
        """
        if not tests:
            return []
        listed: list[int] = []  # the events of one key after another
        firsts: dict[int, int] = {}
        spans = []
        for question, condition in tests:
            if (first := firsts.get(id(question.key_events))) is None:
                first = firsts[id(question.key_events)] = len(listed)
                listed += question.key_events
            spans.append((condition, first + question.start, first + question.stop))
        published = events[listed]
        contents = {own: published[slice(*own)].tobytes() for own in {span[1:] for span in spans}}
        names = {span: (span[0], contents[span[1:]]) for span in spans}
        known = {name: self._known[name] for name in names.values() if name in self._known}
        if needed := [span for span, name in names.items() if name not in known]:
            conditions, starts, stops = zip(*needed, strict=True)
            start = np.array(starts)
            found = yield from self.conditions.first_satisfying(conditions, published, start, np.array(stops))
            known.update(zip(map(names.__getitem__, needed), (found - start).tolist(), strict=True))
            self._known = known
        return [known[names[span]] for span in spans]
