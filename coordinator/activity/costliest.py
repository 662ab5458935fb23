"""Combines the workers' measurements into the status's list of the costliest subscriptions."""

import heapq
from collections import Counter, defaultdict
from typing import Any

import numpy as np

from pubsub_cluster.base.tenants import Scope, tenant_of, unqualified
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.workers.messages import Costs

LISTED = 10


class CostliestSubscriptions:
    """Keeps the latest report of each worker."""

    def __init__(self, scheduler: Scheduler, registry: Registry) -> None:
        self._scheduler, self._registry = scheduler, registry
        self._reports: dict[int, Costs] = {}

    def reported(self, worker_idx: int, report: Costs) -> None:
        """Replace a worker's report, and forget those of workers that have left."""
        self._reports = {at: one for at, one in self._reports.items() if at in self._scheduler.workers}
        self._reports[worker_idx] = report

    def status(self, tenant: str | None) -> list[dict[str, Any]]:
        """Return the costliest live subscriptions of one tenant, or of all."""
        catalogue, ns_per_event = self._registry.catalogue, self._ns_per_event()
        rows = np.fromiter(ns_per_event, np.int64, len(ns_per_event))
        if tenant is None:
            rows = rows[catalogue.columns.removed_version[rows] == 0]
        else:
            rows = self._registry.live_rows(Scope(tenant), rows)
        reader, found = CatalogueReader.of(catalogue), []
        for row in heapq.nlargest(LISTED, rows.tolist(), key=ns_per_event.__getitem__):
            owner = reader.owner_name(int(catalogue.columns.owner[row]))
            found.append(
                {
                    "id": unqualified(reader.subscription_id(row)),
                    "owner": unqualified(owner),
                    "tenant": tenant_of(owner),
                    "ns_per_event": round(ns_per_event[row], 1),
                }
            )
        return found

    def _ns_per_event(self) -> dict[int, float]:
        """Return the time by row. The replicas of a shard divide the events, and each shard sees them all."""
        catalogue, pool = self._registry.catalogue, self._scheduler.pool_manager.pool
        reports = [
            (worker.shard_idx, report)
            for worker_idx, worker in self._scheduler.workers.items()
            if worker.pool is pool
            and (report := self._reports.get(worker_idx)) is not None
            and report.catalogue_segment == catalogue.name  # a compaction renumbers the rows
        ]
        event_counts: Counter[int] = Counter()
        for shard_idx, report in reports:
            event_counts[shard_idx] += report.event_count
        found: dict[int, float] = defaultdict(float)
        for shard_idx, report in reports:
            for row, ns in zip(report.rows, report.ns, strict=True):
                found[row] += ns / max(event_counts[shard_idx], 1)
        return found
