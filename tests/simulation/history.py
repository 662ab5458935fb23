"""The coordinator's runs and the steps of the wall clock: what a restart must keep, and what time it was."""

import contextlib
from typing import NamedTuple

SAVED_AFTER_S = 0.5  # the manual's "about 0.2 s", and room for the simulation's slowest turns
DISK_RECOVERY_S = 1.5  # a failing store tries again once a second


class Moment(NamedTuple):
    run_id: int
    at_s: float


class Span(NamedTuple):
    """The lowest and highest readings of the wall clock during some time, and its steps before and after."""

    low_s: float
    high_s: float
    steps_before: int
    steps_after: int


class History:
    def __init__(self, clock, disk):
        self._clock, self._disk = clock, disk
        self.run_id = 0
        self.offsets = [(0.0, clock.wall_offset_s)]  # of the wall clock, each from a time on
        self.failed_test_s = 0.0  # when the workers last failed to test a condition
        self._checkpoints_s = [0.0, 0.0]  # the last two commits
        self._saved_s = []  # for each run that has ended: its progress before this time is on the disk

    @property
    def now(self):
        return Moment(self.run_id, self._clock.now_s)

    @property
    def turn_s(self):
        """No later than the time that the coordinator takes for the present."""
        return self._clock.turn_began_s

    def step_wall(self, step_s):
        self._clock.step_wall(step_s)
        self.offsets.append((self._clock.now_s, self._clock.wall_offset_s))

    def span_since(self, start_s):
        first = max(at for at, (from_s, _) in enumerate(self.offsets) if from_s <= start_s)
        offsets = [offset_s for _, offset_s in self.offsets[first:]]
        return Span(start_s + min(offsets), self._clock.now_s + max(offsets), first, len(self.offsets) - 1)

    def longest_since_s(self, start_s):
        """Return the most time that can seem to have passed, by either clock."""
        span = self.span_since(start_s)
        return span.high_s - span.low_s

    def checkpoint_committed(self):
        self._checkpoints_s = [self._checkpoints_s[1], self._clock.now_s]

    @contextlib.contextmanager
    def one_checkpoint(self):
        """After a failure the store commits a checkpoint in parts. They count as one, if all succeed."""
        before = self._checkpoints_s
        try:
            yield
            has_committed = self._checkpoints_s is not before
        finally:
            self._checkpoints_s = before
        if has_committed:
            self.checkpoint_committed()

    def end_run(self, promised_s=None):
        """`promised_s` is a time before which the way that it has ended must have saved all progress."""
        # Checkpoints are made one at a time, so the last has all that came before the one that it follows.
        saved_s, now_s = max(self._checkpoints_s[0], promised_s or 0.0), self._clock.now_s
        if self._disk.troubled_until_s < now_s - DISK_RECOVERY_S:
            saved_s = max(saved_s, now_s - SAVED_AFTER_S)
        self._saved_s.append(saved_s)
        self.run_id += 1

    def has_lasted(self, change, until):
        """Return whether progress that was made at one moment, if any, certainly holds at another."""
        if change is None or change.at_s >= until.at_s:
            return False
        return change.run_id == until.run_id or change.at_s < self._saved_s[change.run_id]
