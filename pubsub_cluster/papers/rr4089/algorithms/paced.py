"""Spreads table removals over maintenance rounds, so that they do not stall matching.

The tuner plans in the background and can afford any number of removals at once. This matcher maintains its
clusters between events, so each round has a budget for them. Creating a table and redistributing overfull
clusters are not limited.
"""

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.rr4089.algorithms.clusters import Clusters
from pubsub_cluster.papers.rr4089.algorithms.cost import COSTS
from pubsub_cluster.papers.rr4089.algorithms.maintained import MatcherStore, MatcherSums
from pubsub_cluster.tuner.messages import REDISTRIBUTED
from pubsub_cluster.tuner.planner.dynamic import Decision, Maintenance

MOVES_PER_ROUND = 50_000
"""The most subscriptions that one round evicts from removed tables."""
SCANNED_PER_MOVE = 32
"""Choosing the next table to remove scans all subscriptions; this many count as one move."""


class PacedStore(MatcherStore):
    """A store that releases a dropped table's subscriptions only as far as `budget` allows."""

    def __init__(self, clusters: Clusters) -> None:
        super().__init__(clusters)
        self.budget = MOVES_PER_ROUND

    @property
    def tables(self) -> list[int]:
        """The tables that accept subscriptions."""
        return [table for table in super().tables if table != self._clusters.draining]

    def drop_table(self, schema: int) -> I8:
        """Start to drain a table and return the first subscriptions, which the caller must move next."""
        self._clusters.draining = schema
        numbers = self.drain()
        self.budget -= self._clusters.store.count // SCANNED_PER_MOVE
        return numbers

    def drain(self) -> I8:
        """Return the next subscriptions to move out of the draining table; drop it with the last."""
        table = self._clusters.draining
        if table is None:
            return np.zeros(0, np.int64)
        if self.schema_count[table] <= self.budget:
            self._clusters.draining = None
            numbers = super().drop_table(table)
        else:
            numbers = self.members(self.cluster_schema == table)[: self.budget]
        self.budget -= len(numbers)
        return numbers


class PacedMaintenance(Maintenance[PacedStore, MatcherSums]):
    """The dynamic algorithm, with removals beyond a round's budget left to the next rounds."""

    def __init__(self, clusters: Clusters, sums: MatcherSums) -> None:
        super().__init__(PacedStore(clusters), sums, COSTS.constants())

    @property
    def is_budget_spent(self) -> bool:
        """Whether the latest round may have left removals for the next."""
        return self.clustering.budget <= 0

    def maintain(self) -> list[Decision]:
        """Continue an unfinished removal, then run a round on the remaining budget."""
        store, decisions = self.clustering, []
        store.budget = MOVES_PER_ROUND
        if len(numbers := store.drain()):
            decisions.append(Decision(REDISTRIBUTED, (), {}, *self._move(numbers, store.best(numbers))))
        return decisions + super().maintain()

    def _table_to_remove(self) -> tuple[int, dict[str, float]] | None:
        return None if self.is_budget_spent else super()._table_to_remove()
