"""Dynamic clustering: create and drop tables as the workload changes (RR-4089 section 4).

The decisions are the tuner's (`tuner.planner.dynamic`), applied in place to this matcher's clusters. A round
of maintenance looks at every cluster, so it runs after a fixed share of the subscriptions has changed, or the
statistics have. That keeps its cost per change constant. Large table removals take several rounds (`paced`),
and every change runs one until they are done.
"""

from functools import partial
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.rr4089.algorithms.learning import LearningMatcher
from pubsub_cluster.papers.rr4089.algorithms.maintained import MatcherSums, attributes_of
from pubsub_cluster.papers.rr4089.algorithms.paced import PacedMaintenance
from pubsub_cluster.papers.rr4089.algorithms.propagation import PREFETCHED
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered
from pubsub_cluster.tuner import messages
from pubsub_cluster.tuner.messages import CREATED, REMOVED

ROUND_SHARE = 32
"""Maintenance runs after one change per this many subscriptions."""


class Thresholds(NamedTuple):
    """Fixed maintenance thresholds. The report gives none; these suit W0.

    Attributes
    ----------
    margin_max : float
        BMmax: expected checks of a cluster per event.
    benefit_min : float
        Bmin: subscriptions of a table.
    power_min : float
        RPmin: subscriptions that would move to a new table.
    """

    margin_max: float = 0.1
    benefit_min: float = 10_000.0
    power_min: float = 50_000.0

    def overrides(self) -> messages.Thresholds:
        """Return them in the tuner's form, which never creates a table below Bmin."""
        return messages.Thresholds(self.margin_max, self.benefit_min, max(self.power_min, self.benefit_min))


THRESHOLDS = Thresholds()


class MaintenanceLog(NamedTuple):
    """A record of the maintenance performed so far.

    Attributes
    ----------
    created, removed : list of tuple of int
        Attributes of tables.
    moved : int
        Moves of subscriptions.
    """

    created: list[tuple[int, ...]]
    removed: list[tuple[int, ...]]
    moved: int


class Dynamic(Clustered):
    """Clustering that adapts its tables to the subscriptions and events.

    Parameters
    ----------
    thresholds : Thresholds, optional
        By default they follow from the cost model, as in the tuner.

    Attributes
    ----------
    thresholds : Thresholds or None
        May be replaced; applies from the next round.
    is_automatic : bool
        If False, tables change only when `maintain` is called.
    maintenance : PacedMaintenance
    done : MaintenanceLog
    """

    def __init__(self, thresholds: Thresholds | None = None) -> None:
        super().__init__(PREFETCHED)
        self.thresholds = thresholds
        self.is_automatic = True
        self.done = MaintenanceLog([], [], 0)
        self._start()

    def _start(self) -> None:
        self._schemas = MatcherSums(self.clusters)
        self.maintenance = PacedMaintenance(self.clusters, self._schemas)
        self._statistics_epoch, self._change_count = -1, 0

    @property
    def candidates(self) -> I4:
        """Return the clusters that no existing table can relieve."""
        return np.flatnonzero(self.maintenance.to_repair).astype(np.int32)

    def adopt(self, tables: list[tuple[int, ...]]) -> None:
        """Begin with tables; there are no subscriptions yet."""
        for attributes in tables:
            self.clusters.add_table(attributes)

    def maintain(self) -> None:
        """Run one round of maintenance now."""
        self._change_count = 0
        self.maintenance.thresholds = (
            self.thresholds.overrides() if self.thresholds else messages.Thresholds()
        )
        for decision in self.maintenance.maintain():
            if decision.kind == CREATED:
                self.done.created.append(attributes_of(decision.ways))
            elif decision.kind == REMOVED:
                self.done.removed.append(attributes_of(decision.ways))
            self.done = self.done._replace(moved=self.done.moved + len(decision.moved))

    def _place_first(self, numbers: I4) -> None:
        self._start()
        self.clusters.put(numbers)
        self._changed(numbers)

    def _leaving(self, numbers: I4) -> None:
        self._count(numbers, -1)

    def _changed(self, inserted: I4) -> None:
        has_new_statistics = self._statistics_epoch != self.clusters.statistics.epoch
        if has_new_statistics:
            self._statistics_epoch = self.clusters.statistics.epoch
            self.maintenance.reset()
        self._count(inserted, 1)
        is_due = has_new_statistics or self._change_count * ROUND_SHARE >= self.store.count
        if self.is_automatic and (is_due or self.maintenance.is_budget_spent):
            self.maintain()

    def _count(self, numbers: I4, sign: int) -> None:
        if len(numbers):
            self._change_count += len(numbers)
            self.maintenance.count_changes(numbers.astype(np.int64), sign)


def matcher(schema: Schema = EMPTY_SCHEMA, **given: float) -> LearningMatcher:
    """Return the matcher. With one of the `Thresholds` given, the others have their defaults."""
    return LearningMatcher("dynamic", partial(Dynamic, Thresholds(**given) if given else None), schema, True)
