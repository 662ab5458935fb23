"""Tells the coordinator which subscriptions have cost a worker most, in slices between its tasks.

A worker computes the list in at most 0.2 % of its time, so it is a few seconds old, or minutes with a million
rules.
"""

import time
from collections.abc import Iterator

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogue
from pubsub_cluster.workers.matching.costs import CostScan
from pubsub_cluster.workers.tasks import TaskMatcher

INTERVAL_S = 5.0
"""Between reports while tasks keep coming. An idle worker waits only for `TIME_SHARE_MAX`."""
TIME_SHARE_MAX = 0.002
"""Of a worker's time."""
ROWS_PER_TENANT, ROWS_MAX = 32, 8_192


class CostReports:
    """Remembers the last task that no report has covered, and the report in progress."""

    def __init__(self) -> None:
        self.unreported: wire.Task | None = None
        self._steps: Iterator[wire.Costs | None] | None = None
        self._catalogue: Catalogue | None = None
        self._ended_s, self._spent_s = time.monotonic(), 0.0

    @property
    def is_pending(self) -> bool:
        """Whether `step` has something to do."""
        return self._steps is not None

    def start_if_due(self, matcher: TaskMatcher, now_s: float, is_idle: bool) -> None:
        """Begin a report on the generation of the last task, if there is something new."""
        rest_s = max(0.0 if is_idle else INTERVAL_S, self._spent_s / TIME_SHARE_MAX)
        if self._steps is None and now_s >= self._ended_s + rest_s:
            self._start(matcher)

    def before_drop(self, matcher: TaskMatcher, generation: int) -> None:
        """Begin the last report on a generation, unless its catalogue goes too."""
        leaving = matcher.catalogues.unshared(generation)
        if leaving is not None and leaving is self._catalogue:
            self._steps = self._catalogue = None
        if self.unreported is not None and self.unreported.generation == generation:
            if leaving is None and self._steps is None:
                self._start(matcher)
            self.unreported = None

    def step(self) -> wire.Costs | None:
        """Read one block of the catalogue; return the report after the last."""
        if self._steps is None:
            return None
        started_s = time.thread_time()
        report = next(self._steps)
        self._spent_s += time.thread_time() - started_s
        if report is not None:
            self._steps, self._catalogue, self._ended_s = None, None, time.monotonic()
        return report

    def _start(self, matcher: TaskMatcher) -> None:
        task, self.unreported = self.unreported, None
        if task is not None and (scan := matcher.cost_scan(task)) is not None:
            self._catalogue, self._spent_s = matcher.catalogues.of(task.generation), 0.0
            self._steps = _report_steps(self._catalogue, scan)


def _report_steps(catalogue: Catalogue, scan: CostScan) -> Iterator[wire.Costs | None]:
    """Yield None after each block, and then the costliest rows of each tenant."""
    rows, ns = np.zeros(0, np.int64), np.zeros(0)
    for block_rows, block_ns in scan.blocks():
        if len(block_rows):
            rows, ns = np.append(rows, block_rows), np.append(ns, block_ns)
            order = np.argsort(-ns, kind="stable")
            tenants = catalogue.visibility.tenants.of(rows[order])
            kept = order[_first_of_each(tenants, ROWS_PER_TENANT)[:ROWS_MAX]]
            rows, ns = rows[kept], ns[kept]
        yield None
    yield wire.Costs(catalogue.name, scan.event_count, rows.tolist(), ns.tolist())


def _first_of_each(groups: I8, count: int) -> I8:
    """Return the positions of the first `count` members of each group, in ascending order."""
    order = groups.argsort(kind="stable")
    ordered = groups[order]
    return np.sort(order[np.arange(len(order)) - ordered.searchsorted(ordered) < count])
