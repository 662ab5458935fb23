"""Decides whether each pattern and comparison of two attributes is tested first or last.

Tested *first*, it is a bit: it is evaluated once per event, and clauses can be filed under it. A *deferred*
one is left out of the layout, as if it held, and is tested only for the rows that match otherwise.

In ``service = "billing" AND message MATCHES "timeout.*db"`` the pattern is deferred, because few events are
from that service. On its own, or shared by thousands of rules that many events reach, it is tested first.
"""

import itertools

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4
from pubsub_cluster.tuner.model.access import program_access
from pubsub_cluster.tuner.model.build_input import BuildInput
from pubsub_cluster.tuner.model.candidates import clause_chances, literal_chances, program_chance
from pubsub_cluster.tuner.model.source import BLOCK_CLAUSES

CANDIDATE_NS = 40.0
"""What a candidate costs until its deferred predicates are tested."""
LABEL_TEST_NS = 15.0


def choose_deferred(work: BuildInput) -> I4:
    """Return the catalogue predicates that are cheaper to test last."""
    predicates, bits = work.predicates, work.bits
    if not bits.is_tested.any():
        return np.zeros(0, np.int32)
    own = slice(predicates.point_count, predicates.slotted_count)
    is_tested = np.zeros(len(predicates.test), bool)
    is_tested[own] = bits.is_tested
    test_ns = np.full(len(predicates.test), LABEL_TEST_NS)
    test_ns[own] = bits.last_ns
    demand = _Demand(work, is_tested, test_ns)
    demand.add_clauses()
    demand.add_programs()
    last_ns = demand.row_ns[own] + np.minimum(demand.candidates[own], 1.0) * bits.last_ns
    deferred: I4 = predicates.catalogue[own][bits.is_tested & (last_ns < bits.first_ns)]
    return deferred


class _Demand:
    """How many candidates per event would need each tested predicate if it were deferred, and their cost.

    The rarest tested predicates of a clause or program *lead*: the others are needed only when one of those
    holds. So in ``a MATCHES "rare" AND b MATCHES "[0-9]+"`` the first stays a bit and the second is deferred.
    """

    def __init__(self, work: BuildInput, is_tested: npt.NDArray[np.bool_], test_ns: F8) -> None:
        self.candidates, self.row_ns = np.zeros(len(is_tested)), np.zeros(len(is_tested))
        self._work, self._is_tested = work, is_tested
        self._chance = literal_chances(work.ways.probability)
        self._assumed = np.where(is_tested.repeat(2), 1.0, self._chance)
        self._other_ns = np.where(is_tested, 0.0, test_ns)

    def add_clauses(self) -> None:
        work, source = self._work, self._work.source
        blocks = [
            slice(first, first + BLOCK_CLAUSES) for first in range(0, source.clause_count, BLOCK_CLAUSES)
        ]
        row_ns = np.full(len(source.row_catalogue), CANDIDATE_NS)
        if source.clause_row is not None:  # a row of several clauses is evaluated whole
            has_several = np.bincount(source.clause_row, minlength=len(row_ns)) > 1
            for block in blocks:
                clauses = work.clauses(block)
                row = source.rows_of(block)[clauses.owner]
                row_ns += has_several * np.bincount(row, self._other_ns[clauses.literal >> 1], len(row_ns))
        for block in blocks:
            clauses = work.clauses(block)
            at = np.flatnonzero(self._is_tested[clauses.literal >> 1])
            literal, owner = clauses.literal[at], clauses.owner[at]
            chance = np.where(literal & 1, 1.0, self._chance[literal])
            leader = np.ones(len(clauses.start) - 1)
            np.minimum.at(leader, owner, chance)
            reached = clause_chances(clauses, self._assumed)[owner]
            reached *= np.where(chance > leader[owner], leader[owner], 1.0)
            np.add.at(self.candidates, literal >> 1, reached)
            np.add.at(self.row_ns, literal >> 1, reached * row_ns[source.rows_of(block)[owner]])

    def add_programs(self) -> None:
        work = self._work
        for first, stop in itertools.pairwise(work.source.program_start.tolist()):
            code = work.program_code[first:stop]
            used = code[code >= 0] >> 1
            tested = np.unique(used[self._is_tested[used]])
            if not len(tested):
                continue
            reached = np.full(len(tested), program_chance(code.tolist(), self._assumed))
            if (access := program_access(code.tolist(), work.ways)) is not None:
                led = float(work.ways.probability[list(access)].sum())
                reached = np.where(np.isin(tested, list(access)), reached, np.minimum(reached, led))
            self.candidates[tested] += reached
            self.row_ns[tested] += reached * (CANDIDATE_NS + self._other_ns[used].sum())
