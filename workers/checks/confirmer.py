"""The last step of matching: drops the candidates that the index could not rule out."""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.workers.checks.checker import Checker
from pubsub_cluster.workers.checks.deferred import DeferredPlan, DeferredPredicates
from pubsub_cluster.workers.checks.meter import RowMeter
from pubsub_cluster.workers.events.batch import EventBatch


class Confirmer:
    """Runs the checks of one generation's candidates, and then their deferred predicates.

    Generations of one catalogue share the `checker` and what `previous` has compiled, so that both survive a
    rebuild.
    """

    def __init__(
        self, checker: Checker, deferred: DeferredPlan, base_rows: int, previous: Confirmer | None = None
    ) -> None:
        self.checker = checker
        self._counts: CatalogueCounts | None = None
        self._has_checks = self._has_deferred = False  # below these counts
        self.meter = RowMeter(checker.catalogue)
        self.deferred: DeferredPredicates = DeferredPredicates(
            checker.catalogue, deferred, base_rows, self.meter, previous.deferred if previous else None
        )

    def is_needed(self, counts: CatalogueCounts) -> bool:
        """Return whether some candidate below `counts` may be no match."""
        if counts is not self._counts:  # single events ask again and again
            self._has_checks = self.checker.is_needed(counts)
            self._counts, self._has_deferred = counts, self.deferred.is_needed(counts)
        return self._has_checks or self._has_deferred

    def defer(self, predicates: I4) -> None:
        """Note predicates that a part of the delta has deferred."""
        self._counts = None
        self.deferred.add(predicates)

    def confirm(self, batch: EventBatch, offsets: I8, rows: I8, counts: CatalogueCounts) -> I8:
        """Return the indices of the candidates that match, after `is_needed`; see `Checker.confirm`."""
        if not self._has_checks:
            kept = self.deferred.confirm(batch, offsets, rows, counts)
            return np.arange(len(rows)) if kept is None else kept
        checked = self.checker.confirm(batch, offsets, rows, self.meter)
        if not self._has_deferred or not len(checked):
            return checked
        kept = self.deferred.confirm(batch, checked.searchsorted(offsets), rows.take(checked), counts)
        return checked if kept is None else checked.take(kept)
