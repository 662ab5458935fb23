"""Presents the matcher's clusters to the tuner's dynamic algorithm; see `tuner.planner.cluster_store`."""

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.papers.rr4089.algorithms import cluster_kernels as ck
from pubsub_cluster.papers.rr4089.algorithms import schema_kernels as sk
from pubsub_cluster.papers.rr4089.algorithms.clusters import BITS, Clusters
from pubsub_cluster.papers.rr4089.algorithms.schemas import Schemas
from pubsub_cluster.tuner.model.configuration import Bools
from pubsub_cluster.tuner.planner.cluster_store import Candidates
from pubsub_cluster.tuner.planner.clustering import Placements

CANDIDATE_WIDTH_MAX = 4
SCAN_SHARE = 8
"""From one cluster in this many, scanning all subscriptions beats reading the clusters."""


class MatcherStore:
    """A `ClusterStore` whose schemas are table ids. All single equalities count as one schema."""

    def __init__(self, clusters: Clusters) -> None:
        self._clusters = clusters
        self._schema: I4 = np.zeros(0, np.int32)
        self._nu: F8 = np.zeros(0)
        self._nu_epoch = -1

    @property
    def _rows(self) -> I4:
        held = self._clusters.held
        return np.asarray(held.clusters[: held.counts[ck.CLUSTERS]])

    @property
    def cluster(self) -> I4:
        """The cluster of each subscription."""
        return np.asarray(self._clusters.held.cluster)

    @property
    def cluster_schema(self) -> I4:
        """The table of each cluster; cached, since it never changes."""
        if len(new := self._rows[len(self._schema) :, ck.ACCESS]):
            self._schema = np.append(self._schema, self._clusters.held.access[new, ck.TABLE])
        return self._schema

    @property
    def cluster_count(self) -> I8:
        """The size of each cluster."""
        return self._rows[:, ck.COUNT].astype(np.int64)

    @property
    def cluster_nu(self) -> F8:
        """The nu of each cluster; cached until the statistics change."""
        if self._nu_epoch != self._clusters.statistics.epoch:
            self._nu, self._nu_epoch = np.zeros(0), self._clusters.statistics.epoch
        if len(new := np.empty(len(self._rows) - len(self._nu))):
            sk.cluster_nu(self._clusters.held, len(self._nu), new)
            self._nu = np.append(self._nu, new)
        return self._nu

    @property
    def schema_way(self) -> I4:
        """The ways of each table."""
        tables = self._clusters.held.tables
        ways = np.where(np.arange(ck.WIDTH_MAX) < tables[:, :1], 2 * tables[:, 1:], -1)
        ways[ck.SINGLE, 0] = 0  # only its width matters
        return ways

    @property
    def schema_count(self) -> I8:
        """The size of each table."""
        return np.asarray(self._clusters.held.population)

    @property
    def present(self) -> F8:
        """The mu of each attribute."""
        return np.array([self._clusters.statistics.presence(one) for one in range(len(self._clusters.bit))])

    @property
    def tables(self) -> list[int]:
        """The active tables."""
        held = self._clusters.held
        return list(held.live[: held.counts[ck.TABLES]].tolist())

    def ways(self, schema: int) -> tuple[int, ...]:
        """See `ClusterStore`."""
        return tuple(way for way in self.schema_way[schema].tolist() if way >= 0)

    def schema(self, ways: tuple[int, ...]) -> int:
        """See `ClusterStore`."""
        return self._clusters.name_table(attributes_of(ways))

    def add_table(self, schema: int) -> None:
        """See `ClusterStore`."""
        self._clusters.add_table(attributes_of(self.ways(schema)))

    def drop_table(self, schema: int) -> I8:
        """See `ClusterStore`."""
        return self._clusters.drop_table(attributes_of(self.ways(schema))).astype(np.int64)

    def members(self, clusters: Bools) -> I8:
        """See `ClusterStore`; sorted, so that later passes read memory in order."""
        rows = np.flatnonzero(clusters)
        if len(rows) * SCAN_SHARE < len(clusters):
            return np.sort(self._clusters.members(rows)).astype(np.int64)
        marked = np.zeros(len(self._rows) + 1, bool)  # a free id has cluster -1
        marked[rows] = True
        return np.flatnonzero(marked[self.cluster])

    def schema_of(self, numbers: I8) -> I4:
        """See `ClusterStore`."""
        return self.cluster_schema[self.cluster[numbers]]

    def nu_of(self, numbers: I8) -> F8:
        """See `ClusterStore`."""
        return self.cluster_nu[self.cluster[numbers]]

    def best(self, numbers: I8, without: I4 | None = None) -> Placements:
        """See `ClusterStore`."""
        return self._best_of(self.tables, numbers, without)

    def places_in(self, numbers: I8, schema: int) -> tuple[I8, Placements]:
        """See `ClusterStore`."""
        places = self._best_of([schema], numbers, None)
        fitting = np.flatnonzero(places.schema == schema)
        return numbers[fitting], places.pick(fitting)

    def move(self, numbers: I8, places: Placements) -> None:
        """See `ClusterStore`; the kernel finds the best places again as it moves."""
        self._clusters.put(numbers.astype(np.int32))

    def _best_of(self, tables: list[int], numbers: I8, without: I4 | None) -> Placements:
        count = len(numbers)
        found = np.empty(count, np.int32), np.empty(count)
        excluded = np.full(count, -1, np.int32) if without is None else without
        sk.best_places(
            self._clusters.held, numbers.astype(np.int32), np.array(tables, np.int32), excluded, found
        )
        return Placements(found[0], np.zeros(count, np.int16), found[1])


class MatcherSums(Schemas):
    """Exact `CandidateSums`. RP counts only the subscriptions whose nu would strictly fall."""

    def add(self, numbers: I8, sign: int = 1) -> None:
        """See `CandidateSums`."""
        self.weigh(numbers.astype(np.int32), sign)

    def candidates(self) -> Candidates:
        """See `CandidateSums`. The report's table price ignores the remaining checks, so they are 0."""
        clusters = self._clusters
        masks, sums = self.sums()
        is_new = ~np.isin(masks, np.array([clusters.mask_of(table) for table in clusters.tables], np.int64))
        masks, sums = masks[is_new], sums[is_new]
        way_by_bit_length = np.full(BITS + 1, -1, np.int32)
        attributes = np.flatnonzero(clusters.bit >= 0)
        way_by_bit_length[clusters.bit[attributes] + 1] = 2 * attributes
        ways = np.empty((len(masks), CANDIDATE_WIDTH_MAX), np.int32)
        for column in range(CANDIDATE_WIDTH_MAX):
            lowest = masks & -masks
            ways[:, column] = way_by_bit_length[np.frexp(lowest)[1]]
            masks = masks ^ lowest
        movers = sums[:, sk.MOVERS].astype(np.int64)
        return Candidates(ways, movers, movers, sums[:, sk.GAIN], np.zeros(len(ways)))


def attributes_of(ways: tuple[int, ...]) -> tuple[int, ...]:
    """Return the attributes of some ways, ascending."""
    return tuple(sorted(way >> 1 for way in ways))
