"""Static clustering: choose multi-attribute tables greedily by a cost model (RR-4089 section 3).

The tuner's greedy loop (`tuner.planner.selection`) chooses the tables, here with the report's cost model.
The report recomputes the best instance for each candidate; we update running totals for the subscriptions
that move. A candidate's number of accesses is estimated, and it has at most four attributes
(`schema_kernels`). Later insertions use the best existing table.
"""

import math
from functools import partial
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.predicate_kernels import EQ
from pubsub_cluster.papers.rr4089.algorithms.cluster_kernels import ACCESS
from pubsub_cluster.papers.rr4089.algorithms.clusters import Clusters
from pubsub_cluster.papers.rr4089.algorithms.cost import COSTS, Costs
from pubsub_cluster.papers.rr4089.algorithms.learning import LearningMatcher
from pubsub_cluster.papers.rr4089.algorithms.propagation import PREFETCHED
from pubsub_cluster.papers.rr4089.algorithms.schema_kernels import GAIN, MOVERS, SAVED
from pubsub_cluster.papers.rr4089.algorithms.schemas import Schemas
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered
from pubsub_cluster.tuner.planner.selection import Selection, TableValue


class Static(Clustered):
    """Clustering whose tables are chosen once, at build time.

    Parameters
    ----------
    costs : Costs
    space_max : float
        Maxsize, bytes of the cost model.

    Attributes
    ----------
    steps : int
        Candidates that the greedy algorithm has weighed.
    space : float
        Bytes of the clustering, by the cost model.
    """

    def __init__(self, costs: Costs = COSTS, space_max: float = math.inf) -> None:
        super().__init__(PREFETCHED, costs.predicate)
        self._costs, self._space_max = costs, space_max
        self.steps, self.space = 0, 0.0

    def _place_first(self, numbers: I4) -> None:
        self.clusters.put(numbers)
        search = _Search(self.clusters, numbers, self._costs, self._space_max)
        search.run(self._first_space(numbers))
        self.steps, self.space = search.evaluated_count, search.size_bytes

    def _first_space(self, numbers: I4) -> float:
        size = self.store.size[numbers]
        return self._costs.reference_bytes * float(size.sum() - np.count_nonzero(self.has_access(numbers)))

    def has_access(self, numbers: I4) -> npt.NDArray[np.bool_]:
        """Return which subscriptions have an access predicate, bool[k]."""
        held = self.clusters.held
        found: npt.NDArray[np.bool_] = held.clusters[held.cluster[numbers], ACCESS] != 0
        return found


class _Table(NamedTuple):
    schema: tuple[int, ...]


class _Search(Selection[tuple[int, ...], _Table]):
    """Values candidate tables by the report's cost model (section 3.2.2)."""

    def __init__(self, clusters: Clusters, numbers: I4, costs: Costs, space_max: float) -> None:
        super().__init__(space_max)
        self._clusters, self._numbers, self._costs = clusters, numbers, costs
        self._schemas = Schemas(clusters)
        predicates = clusters.store.predicates
        is_equal = predicates.comparison[: predicates.bound] == EQ
        self._value_counts = np.bincount(predicates.attribute[: predicates.bound][is_equal]).tolist()
        self._sums: dict[int, list[float]] = {}

    def run(self, initial_bytes: float) -> None:
        """Add tables until none helps or fits."""
        self.size_bytes = initial_bytes
        self._weigh(self._numbers)
        for schema in sorted(map(self._clusters.schema_of, self._sums)):
            if (found := self.evaluate(schema)) is not None:
                self._push(found[0], schema, 0)
        self._add_all()

    def evaluate(self, schema: tuple[int, ...]) -> tuple[TableValue, _Table] | None:
        """See `Selection`."""
        sums, costs = self._sums.get(self._clusters.mask_of(schema)), self._costs
        if sums is None:
            return None
        self.evaluated_count += 1
        price = costs.table(len(schema), math.prod(map(self._clusters.statistics.presence, schema)))
        keys = math.prod(self._value_counts[attribute] for attribute in schema)
        accesses = keys * -math.expm1(-sums[MOVERS] / keys)
        added = costs.table_bytes + costs.access_bytes * accesses - costs.reference_bytes * sums[SAVED]
        return TableValue(sums[GAIN] - price, added), _Table(schema)

    def _install(self, table: _Table) -> None:
        movers = self._schemas.movers_to(self._clusters.add_table(table.schema), self._numbers)
        self._schemas.weigh(movers, -1)
        self._clusters.put(movers)
        self._weigh(movers)

    def _weigh(self, numbers: I4) -> None:
        self._schemas.weigh(numbers, 1)
        masks, sums = self._schemas.sums()
        self._sums = dict(zip(masks.tolist(), sums.tolist(), strict=True))


def matcher(schema: Schema = EMPTY_SCHEMA, space_max: float = math.inf) -> LearningMatcher:
    """Return the matcher."""
    return LearningMatcher("static", partial(Static, space_max=space_max), schema, False)
