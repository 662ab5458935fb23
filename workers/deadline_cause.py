"""Finds out what a slow batch spent its time on, for the error at its deadline.

The fork that matches the batch is ended by a signal, so it keeps its findings in shared memory.
"""

from __future__ import annotations

import logging
import mmap
import struct
import time
from collections import defaultdict

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.base.deadline import Watch
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.tenants import unqualified
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.tasks import TaskMatcher

NAME_LENGTH_MAX = 1_000
RANKINGS = 8
"""How often before the deadline the fork looks for its costliest row."""
DOMINANT_SHARE = 0.5
_NO_ROW = -1
_NUMBERS = struct.Struct("<dq")
log = logging.getLogger("pubsub_cluster.worker")


class _SharedRecord:
    """A number, a row and a name that a fork writes and its parent reads."""

    def __init__(self) -> None:
        self._page = mmap.mmap(-1, _NUMBERS.size + 4 * NAME_LENGTH_MAX + 1)
        self.write(0.0, "")

    def write(self, number: float, name: str = "", row: int = _NO_ROW) -> None:
        data = _NUMBERS.pack(number, row) + name[:NAME_LENGTH_MAX].encode() + b"\xff"  # not in any UTF-8
        self._page[: len(data)] = data

    def read(self) -> tuple[float, str, int]:
        number, row = _NUMBERS.unpack_from(self._page)
        return number, self._page[_NUMBERS.size :].partition(b"\xff")[0].decode(errors="replace"), row


class DeadlineCause(Watch):
    """Adds up a fork's CPU time by the name of the step, such as a pattern. Create it before forking.

    Checks run many at a time in steps without a useful name, so it also follows the engine's costs per row.

    Parameters
    ----------
    matcher : TaskMatcher
    task : Task
    first_step : str
        The step that made the task slow.
    deadline_s : float
    """

    def __init__(self, matcher: TaskMatcher, task: wire.Task, first_step: str, deadline_s: float) -> None:
        self._matcher, self._task, self._deadline_s = matcher, task, deadline_s
        self._spent_s: dict[str, float] = defaultdict(float)
        self._name, self._started_s, self._most_s, self._rank_at_s = first_step, 0.0, 0.0, 0.0
        self._ns_before: F8 | None = None
        self._running = _SharedRecord()  # its number is the CPU time that was not spent on this name
        self._costliest_step, self._costliest_row = _SharedRecord(), _SharedRecord()
        self._running.write(0.0, first_step)

    def step(self, name: str, worst_s: float) -> None:
        """Charge the time since the last call to the step that it announced."""
        now_s = time.process_time()  # a fork's clock starts at zero
        self._spent_s[self._name] += now_s - self._started_s
        if self._spent_s[self._name] > self._most_s:
            self._most_s = self._spent_s[self._name]
            self._costliest_step.write(self._most_s, self._name)
        if now_s >= self._rank_at_s:
            self._rank_at_s = now_s + self._deadline_s / RANKINGS
            self._rank_rows()
            now_s = time.process_time()
        self._name, self._started_s = name, now_s
        self._running.write(now_s - self._spent_s[name], name)

    def error(self) -> LimitError:
        """Return the error for a fork that was ended at the deadline; it names nothing of another tenant."""
        matcher, task = self._matcher, self._task
        other_s, running, _ = self._running.read()
        spent_s, name = max((self._deadline_s - other_s, running), self._costliest_step.read()[:2])
        share, row = spent_s / self._deadline_s, matcher.patterns(task).row_with(name, NAME_LENGTH_MAX)
        error = LimitError(
            "the batch passed its deadline while testing a pattern or a check",
            seen=name,
            limit=f"{self._deadline_s:g} s of CPU time",
            remedy="Simplify the subscription, publish fewer events or shorter texts and arrays, "
            "or raise batch_deadline_s.",
            limit_name="batch_deadline_s",
        )
        if row is None:
            if matcher.has_tenants(task):  # the name may be another tenant's pattern
                log.warning("refused a batch: %s", error)
                error.seen, error.remedy = None, f"The cluster's log names the step. {error.remedy}"
            share, _, row = self._costliest_row.read()
        if row != _NO_ROW:
            culprit = unqualified(matcher.catalogues.of(task.generation).reader.subscription_id(row))
            cause = f"Subscription {culprit!r} has the costliest test, with {share:.0%} of all tests' time"
            rest = "." if share >= DOMINANT_SHARE else "; `status` lists further costly subscriptions."
            error.remedy = f"{cause}{rest} {error.remedy}"
            error.fields["subscription_id"] = culprit
        return error

    def _rank_rows(self) -> None:
        """Record the tenant's row that has cost most since the first call, and its share of the time."""
        is_own, costs = self._matcher.own_rows(self._task), self._matcher.costs(self._task)
        ns = np.zeros(len(is_own))
        ns[costs.rows] = costs.ns
        if self._ns_before is None:
            self._ns_before = ns
            return
        ns = (ns - self._ns_before).clip(0)
        if (own := ns * is_own).any():
            self._costliest_row.write(own.max() / ns.sum(), row=int(own.argmax()))
