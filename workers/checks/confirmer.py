"""The last step of matching: drops the candidates that the index could not rule out."""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.index.layout import LayoutView
from pubsub_cluster.workers.checks.checker import Checker
from pubsub_cluster.workers.checks.deferred import DeferredPredicates
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.events.batch import EventBatch


class Confirmer:
    """Runs the checks of one generation's candidates, and then their deferred predicates.

    Generations of one catalogue share the `checker` and what `previous` has compiled, so that both survive a
    rebuild.
    """

    def __init__(
        self, checker: Checker, layout: LayoutView, base_rows: int, previous: Confirmer | None = None
    ) -> None:
        self.checker = checker
        self.meter = RowMeter(checker.catalogue)
        self.deferred: DeferredPredicates = DeferredPredicates(
            checker.catalogue, layout, base_rows, self.meter, previous.deferred if previous else None
        )

    def is_needed(self, counts: CatalogueCounts) -> bool:
        """Return whether some candidate below `counts` may be no match."""
        return self.checker.is_needed(counts) or self.deferred.is_needed(counts)

    def confirm(self, batch: EventBatch, offsets: I8, rows: I8, counts: CatalogueCounts) -> I8:
        """Return the indices of the candidates that match; see `Checker.confirm`."""
        if not self.checker.is_needed(counts):
            kept = self.deferred.confirm(batch, offsets, rows, counts)
            return np.arange(len(rows)) if kept is None else kept
        checked = self.checker.confirm(batch, offsets, rows, self.meter)
        if not len(checked) or not self.deferred.is_needed(counts):
            return checked
        kept = self.deferred.confirm(batch, checked.searchsorted(offsets), rows.take(checked), counts)
        return checked if kept is None else checked.take(kept)
