"""Decides when a worker tells the coordinator which subscriptions have cost it most, and which to name."""

from __future__ import annotations

import time

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.tasks import TaskMatcher

INTERVAL_S = 5.0
"""Between reports while tasks keep coming. An idle worker reports at once."""
TIME_SHARE_MAX = 0.002
"""Of a busy worker's time; a report on a large catalogue takes milliseconds."""
ROWS_PER_TENANT, ROWS_MAX = 32, 8_192


class CostReports:
    """Remembers the last task that no report has covered."""

    def __init__(self) -> None:
        self.unreported: wire.Task | None = None
        self.due_at_s = time.monotonic() + INTERVAL_S

    def take(self, matcher: TaskMatcher) -> wire.Costs | None:
        """Return the report for the generation of the last task; None if there is nothing new."""
        task, self.unreported = self.unreported, None
        if task is None:
            return None
        started_s = time.thread_time()
        catalogue, costs = matcher.catalogues.of(task.generation), matcher.costs(task)
        tenants = catalogue.visibility.tenants
        tenants.follow(matcher.counts.owners)
        kept = _first_of_each(tenants.of(costs.rows), ROWS_PER_TENANT)[:ROWS_MAX]
        self.due_at_s = time.monotonic() + max(INTERVAL_S, (time.thread_time() - started_s) / TIME_SHARE_MAX)
        return wire.Costs(
            catalogue.name, costs.event_count, costs.rows[kept].tolist(), costs.ns[kept].tolist()
        )


def _first_of_each(groups: I8, count: int) -> I8:
    """Return the positions of the first `count` members of each group, in ascending order."""
    order = groups.argsort(kind="stable")
    ordered = groups[order]
    return np.sort(order[np.arange(len(order)) - ordered.searchsorted(ordered) < count])
