"""The dynamic algorithm of RR-4089, section 4: adapts tables as subscriptions and events change.

The report's approximate metrics are the benefit margin BM(c) = nu(p_c) * |c|, the benefit B(H) = |H| and the
reparation power RP(H, C') = |Dmove(H, C')|. Three situations trigger action:

1. BM(c) reaches BMmax: the cluster's subscriptions move to their best existing tables, cascading to receiving
   clusters. Clusters still above the threshold are marked for repair.
2. B(H) falls below Bmin: the table is removed and its subscriptions move to the best remaining ones.
3. A candidate table reaches RPmin for the marked clusters: it is created and takes the subscriptions that
   benefit.

Where the report is silent, the candidate that saves most is created, and only if a subscription moves to it;
a move needs a strictly lower nu; and slots are never removed. Redistribution terminates because each
subscription moves directly to its best place, so a cluster is visited once per set of tables and statistics.

This module only makes and explains decisions; it builds no layouts. `Maintenance` is the algorithm. The tuner
runs it as `DynamicClustering`, and the report's matcher (`papers.rr4089.algorithms.dynamic`) on its own
clusters.
"""

from dataclasses import dataclass, field
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.tuner.messages import CREATED, REDISTRIBUTED, REMOVED, Thresholds
from pubsub_cluster.tuner.model.configuration import Bools
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.planner.cluster_store import CandidateSums, ClusterStore
from pubsub_cluster.tuner.planner.clustering import BETTER, Clustering, Placements
from pubsub_cluster.tuner.planner.reparation import Reparation
from pubsub_cluster.tuner.planner.thresholds import EXCESS_SHARE, KEEP_SHARE, TablePrices

SAMPLE_PER_TABLE = 1_024
"""Subscriptions sampled per table to estimate the loss from removing it."""

CHANGE_SHARE = 8
"""That estimate is refreshed once one in this many subscriptions has changed."""


@dataclass(frozen=True)
class Decision:
    """One decision with the figures that led to it.

    Attributes
    ----------
    kind : str
        `CREATED`, `REMOVED` or `REDISTRIBUTED`.
    ways : tuple of int
        Schema of the table, ``2 * attribute + by_cell``; empty for a redistribution.
    figures : dict
        Metric and threshold by name, and what follows: JSON can carry it.
    moved : int64[m]
        Subscriptions that moved.
    left, entered : int32[]
        Clusters that they left and that they are in now; ascending.
    """

    kind: str
    ways: tuple[int, ...]
    figures: dict[str, float]
    moved: I8 = field(repr=False)
    left: I4 = field(repr=False)
    entered: I4 = field(repr=False)

    def to_dict(self) -> dict[str, Any]:
        """Return the decision as a JSON-compatible record."""
        return {
            "kind": self.kind,
            "ways": list(self.ways),
            **{name: round(value, 6) for name, value in self.figures.items()},
            "moved": len(self.moved),
            "clusters_left": len(self.left),
            "clusters_entered": len(self.entered),
        }


class Maintenance[Store: ClusterStore, Sums: CandidateSums]:
    """Maintains clusters with the dynamic algorithm.

    Parameters
    ----------
    clustering : ClusterStore
        May hold subscriptions and tables already.
    sums : CandidateSums
        Empty totals over the same subscriptions.
    constants : CostConstants
        Used to derive the thresholds that are not set.
    thresholds : Thresholds

    Attributes
    ----------
    clustering : ClusterStore
        Report outside changes to it with `count_changes` and `reset`.
    """

    def __init__(
        self,
        clustering: Store,
        sums: Sums,
        constants: CostConstants = DEFAULT_CONSTANTS,
        thresholds: Thresholds | None = None,
    ) -> None:
        self.clustering = clustering
        self._prices = TablePrices(constants)
        self._thresholds = thresholds or Thresholds()
        self._reparation = sums
        self._candidate: Bools = np.zeros(0, bool)
        self._settled: I8 = np.zeros(0, np.int64)
        self._epoch = 1
        self._lost: dict[int, tuple[float, float]] = {}
        self._changes: I8 = np.zeros(0, np.int64)  # of each schema since it was asked for `_lost`

    @property
    def thresholds(self) -> Thresholds:
        """The configured thresholds; changes apply from the next `maintain`."""
        return self._thresholds

    @thresholds.setter
    def thresholds(self, thresholds: Thresholds) -> None:
        self._thresholds = thresholds

    def reset(self) -> None:
        """Discard everything derived from the previous statistics."""
        self._reparation.clear()
        self._candidate[:] = False
        self._epoch += 1
        self._lost.clear()

    def maintain(self) -> list[Decision]:
        """Run both phases; return what was decided, in order."""
        clustering = self.clustering
        decisions = self.redistribute(self.in_excess())
        while (losing := self._table_to_remove()) is not None:
            table, figures = losing
            numbers = clustering.drop_table(table)
            self._lost.clear()
            moved = self._move(numbers, clustering.best(numbers))
            decisions.append(Decision(REMOVED, clustering.ways(table), figures, *moved))
            received = np.zeros(len(clustering.cluster_count), bool)
            received[moved[2]] = True
            decisions += self.redistribute(self.in_excess() & received)
        self._update_candidates()
        while (wanted := self._table_to_create()) is not None:
            decisions.append(self._create(*wanted))
        return decisions

    def margin(self) -> F8:
        """Return BM of every cluster (float64[C])."""
        return np.asarray(self.clustering.cluster_nu * self.clustering.cluster_count)

    def margin_max(self) -> F8:
        """Return the threshold of every schema (float64[S]): BMmax for its clusters."""
        clustering = self.clustering
        if self._thresholds.bm_max is not None:
            return np.full(len(clustering.schema_count), self._thresholds.bm_max)
        filled = clustering.cluster_schema[clustering.cluster_count > 0]
        count = np.bincount(filled, minlength=len(clustering.schema_count))
        price = self._prices.next_table(clustering, clustering.schema_way)
        return np.asarray(EXCESS_SHARE * price / np.maximum(count, 1))

    def in_excess(self) -> Bools:
        """Return which clusters are in situation 1 (bool[C])."""
        clustering = self.clustering
        margin = self.margin()
        return np.asarray((margin > 0.0) & (margin >= self.margin_max()[clustering.cluster_schema]))

    @property
    def to_repair(self) -> Bools:
        """Clusters that no existing table can relieve (bool[C])."""
        self._grow_columns()
        return self._candidate.copy()

    def redistribute(self, excess: Bools) -> list[Decision]:
        """Move these clusters' subscriptions to their best places, cascading to overfull receivers."""
        clustering = self.clustering
        all_moved = []
        first_margin = float(self.margin()[excess].sum()) if excess.any() else 0.0
        while True:
            self._grow_columns()
            excess = excess & (self._settled[: len(excess)] != self._epoch)
            if not excess.any():
                break
            self._settled[: len(excess)][excess] = self._epoch
            numbers = clustering.members(_padded(excess, len(clustering.cluster_count)))
            places = clustering.best(numbers)
            better = np.flatnonzero(places.nu < clustering.nu_of(numbers) * BETTER)
            if not len(better):
                break
            moved = self._move(numbers[better], places.pick(better))
            all_moved.append(moved)
            received = np.zeros(len(clustering.cluster_count), bool)
            received[moved[2]] = True
            excess = self.in_excess() & received
        if not all_moved:
            return []
        numbers, left, entered = (np.unique(np.concatenate(part)) for part in zip(*all_moved, strict=True))
        figures = {
            "margin": first_margin,
            "margin_max": float(self.margin_max()[clustering.cluster_schema[left]].min()),
        }
        return [Decision(REDISTRIBUTED, (), figures, numbers, left, entered)]

    def _move(self, numbers: I8, places: Placements) -> tuple[I8, I4, I4]:
        """Move subscriptions; return them with the clusters that they left and that they are in."""
        clustering = self.clustering
        left = np.unique(clustering.cluster[numbers])
        self.count_changes(numbers, -1)
        clustering.move(numbers, places)
        self.count_changes(numbers, 1)
        return numbers, left, np.unique(clustering.cluster[numbers])

    def count_changes(self, numbers: I8, sign: int) -> None:
        """Count subscriptions after their arrival (1) or before their departure (-1)."""
        clustering = self.clustering
        self._changes = _padded(self._changes, len(clustering.schema_count))
        self._changes += np.bincount(clustering.schema_of(numbers), minlength=len(self._changes))
        cluster = clustering.cluster[numbers]
        known = cluster < len(self._candidate)  # newer clusters are not marked yet
        mine = numbers[known][self._candidate[cluster[known]]]
        if len(mine):
            self._reparation.add(mine, sign)

    def _grow_columns(self) -> None:
        count = len(self.clustering.cluster_schema)
        self._candidate = _padded(self._candidate, count)
        self._settled = _padded(self._settled, count)
        self._changes = _padded(self._changes, len(self.clustering.schema_count))

    def _update_candidates(self) -> None:
        """Let clusters in situation 1 be candidates for repair, and no others."""
        self._grow_columns()
        excess = self.in_excess()
        joined, gone = excess & ~self._candidate, self._candidate & ~excess
        if gone.any():
            self._reparation.add(self.clustering.members(gone), -1)
        if joined.any():
            self._reparation.add(self.clustering.members(joined))
        self._candidate = excess

    def _table_to_remove(self) -> tuple[int, dict[str, float]] | None:
        """Return the table that is furthest below Bmin (situation 2), with its figures."""
        clustering, worst = self.clustering, None
        least = 1.0
        margins = self._losses() if self._thresholds.b_min is None else {}
        for table in clustering.tables:
            benefit = int(clustering.schema_count[table])
            figures = {"benefit": float(benefit)}
            if self._thresholds.b_min is not None:
                b_min = self._thresholds.b_min
            elif benefit == 0:
                b_min = 1.0
            else:
                loss, nu = margins[table]
                price = float(self._price(clustering.schema_way[[table]], np.array([nu * benefit]))[0])
                b_min = KEEP_SHARE * price / max(loss, 1e-300)
                figures |= {"price": price, "loss_per_subscription": loss}
            share = benefit / b_min if b_min > 0.0 else 1.0
            if benefit < b_min and share < least:
                least, worst = share, (table, {**figures, "benefit_min": b_min})
        return worst

    def _losses(self) -> dict[int, tuple[float, float]]:
        """Return per table the mean of what its subscriptions would lose without it, and of their nu."""
        clustering = self.clustering
        count = clustering.schema_count
        stale = [
            table
            for table in clustering.tables
            if count[table]
            and (table not in self._lost or self._changes[table] * CHANGE_SHARE > count[table])
        ]
        if stale:
            is_stale = np.zeros(len(count), bool)
            is_stale[stale] = True
            numbers = clustering.members(is_stale[clustering.cluster_schema])
            schema = clustering.schema_of(numbers)
            order = np.argsort(schema.astype(np.int16 if len(count) < 1 << 15 else np.int32), kind="stable")
            stop = np.cumsum(np.where(is_stale, count, 0))
            step = np.maximum(count // SAMPLE_PER_TABLE, 1)
            picked = np.concatenate([order[stop[one] - count[one] : stop[one] : step[one]] for one in stale])
            numbers, schema = numbers[picked], schema[picked]
            nu = clustering.nu_of(numbers)
            loss = np.maximum(clustering.best(numbers, without=schema).nu - nu, 0.0)
            held = np.maximum(np.bincount(schema, minlength=len(count)), 1)
            mean_loss = np.bincount(schema, loss, len(count)) / held
            mean_nu = np.bincount(schema, nu, len(count)) / held
            for table in stale:
                self._lost[table] = float(mean_loss[table]), float(mean_nu[table])
            self._changes[stale] = 0
        return {table: self._lost[table] for table in clustering.tables if table in self._lost}

    def _price(self, ways: I4, nu_sum: F8) -> F8:
        return np.asarray(self._prices.probing(self.clustering, ways) + self._prices.finding(nu_sum))

    def _table_to_create(self) -> tuple[int, dict[str, float]] | None:
        """Return the candidate in situation 3 that saves most, with its figures."""
        set_ = self._thresholds
        ways, power, movers, saved, remaining = self._reparation.candidates()
        if not len(ways):
            return None
        price = self._price(ways, remaining)
        rp_min = price * power / np.maximum(saved, 1e-300)
        if set_.rp_min is not None:
            rp_min = np.full(len(ways), set_.rp_min)
        enough = (power >= rp_min) & (movers >= (set_.b_min or 1.0))
        if not enough.any():
            return None
        best = int(np.argmax(np.where(enough, saved - price, -np.inf)))
        figures = {
            "power": float(power[best]),
            "power_min": float(rp_min[best]),
            "saves": float(saved[best]),
            "price": float(price[best]),
            "clusters_to_repair": float(self._candidate.sum()),
        }
        return self.clustering.schema(tuple(way for way in ways[best].tolist() if way >= 0)), figures

    def _create(self, schema: int, figures: dict[str, float]) -> Decision:
        """Make a table and move to it what is better off there, of the clusters to be repaired."""
        clustering = self.clustering
        clustering.add_table(schema)
        candidates = np.flatnonzero(self._candidate)
        settled = self._settled[candidates] == self._epoch
        numbers, places = clustering.places_in(clustering.members(self._candidate), schema)
        better = np.flatnonzero(places.nu < clustering.nu_of(numbers) * BETTER)
        moved = self._move(numbers[better], places.pick(better))
        self._epoch += 1
        self._settled[candidates[settled]] = self._epoch  # already moved where beneficial
        self._lost.clear()
        self._update_candidates()
        return Decision(CREATED, clustering.ways(schema), figures, *moved)


class DynamicClustering(Maintenance[Clustering, Reparation]):
    """The dynamic algorithm on the tuner's `Clustering`, which must be changed through this object only."""

    def __init__(
        self,
        clustering: Clustering,
        constants: CostConstants = DEFAULT_CONSTANTS,
        thresholds: Thresholds | None = None,
    ) -> None:
        super().__init__(clustering, Reparation(clustering), constants, thresholds)

    def insert(self, start: I8, atom: I4, size: I4) -> I8:
        """Add subscriptions; as `Clustering.insert`."""
        numbers = self.clustering.insert(start, atom, size)
        self.count_changes(numbers, 1)
        return numbers

    def remove(self, numbers: I8) -> None:
        """Take subscriptions out; as `Clustering.remove`."""
        self.count_changes(numbers, -1)
        self.clustering.remove(numbers)

    def set_statistics(
        self, atom_way: I4, atom_nu: F8, present: F8, constants: CostConstants | None = None
    ) -> None:
        """Replace the statistics and append any new atoms; subscriptions move only in `maintain`.

        Parameters
        ----------
        atom_way, atom_nu, present
            As of `Clustering`; at least as many as before.
        constants : CostConstants, optional
            New measurements.
        """
        self.clustering.set_statistics(atom_way, atom_nu, present)
        if constants is not None:
            self._prices = TablePrices(constants)
        self.reset()

    def add_atoms(self, atom_way: I4, atom_nu: F8, present: F8) -> None:
        """Append atoms, keeping the statistics of existing ones; parameters as for `set_statistics`."""
        self.clustering.add_atoms(atom_way, atom_nu, present)
        if self._reparation.is_outgrown():
            self._reparation.clear()
            self._candidate[:] = False

    def power(self, schema: int) -> int:
        """Return RP of a candidate table for the clusters to be repaired."""
        return int(self._reparation.power[schema]) if schema < len(self._reparation.power) else 0


def _padded(column: Any, count: int) -> Any:
    missing = count - len(column)
    return np.append(column, np.zeros(missing, column.dtype)) if missing else column
