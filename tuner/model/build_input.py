"""The builder's input, which `tuner.model.work` prepares."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.shm.index.code_space import CodeSpaces, LabelTests
from pubsub_cluster.tuner.model.access import AccessPaths
from pubsub_cluster.tuner.model.predicates import Predicates
from pubsub_cluster.tuner.model.source import Clauses, Source, gather
from pubsub_cluster.tuner.statistics.bits import BitEstimates
from pubsub_cluster.tuner.statistics.selectivity import LabelStatistics


class BuildInput(NamedTuple):
    """Everything planning and packing need.

    Attributes
    ----------
    attribute_id : int32[A]
        The catalogue's number of each attribute, or `COMPUTED`.
    literal : int32[]
        The layout's literal for each of the catalogue, and then for those on computed attributes.
    predicate_count : int
        Of the catalogue.
    bits : BitEstimates
        By bit.
    computed : int32[]
        The layout's column of that name.
    """

    attribute_id: I4
    attribute_names: list[str]
    tests: LabelTests
    source: Source
    spaces: CodeSpaces
    predicates: Predicates
    literal: I4
    statistics: LabelStatistics
    ways: AccessPaths
    program_code: I4
    predicate_count: int
    bits: BitEstimates
    computed: I4

    def clauses(self, picked: slice | I4 | I8) -> Clauses:
        """Return picked clauses with their literals numbered by the layout."""
        found = gather(self.source, picked)
        return found._replace(literal=self.literal[found.literal])

    def stored_tests(self) -> I4:
        """Return the layout's column ``predicate_test``, which also has the triggers of the bits."""
        test = self.predicates.test
        if (self.bits.trigger >= 0).any():
            test = test.copy()
            test[self.predicates.point_count : self.predicates.slotted_count, 2] = self.bits.trigger
        return test.reshape(-1)
