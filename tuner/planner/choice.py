"""Adapts the builder's input to the greedy algorithm.

Only a sample of the clauses is read. Without sampled events, an attribute's constants are assumed equally
likely and attributes independent.
"""

from collections.abc import Callable

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.shm.index.code_space import CodeSpaces
from pubsub_cluster.tuner.model.access import AccessPaths
from pubsub_cluster.tuner.model.configuration import Configuration, Problem
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.model.predicates import FLAG_COLUMN, Predicates
from pubsub_cluster.tuner.model.source import Clauses
from pubsub_cluster.tuner.planner.greedy import choose_configuration
from pubsub_cluster.tuner.statistics.selectivity import LabelStatistics

SAMPLE_SEED = 4_089
FIRST_SAMPLE_CLAUSES = 1 << 18
"""Size of the uniform sample from which the cost-weighted sample is drawn."""


def choose_tables(
    clause_count: int,
    clauses: Callable[[I8], Clauses],
    spaces: CodeSpaces,
    predicates: Predicates,
    ways: AccessPaths,
    statistics: LabelStatistics,
    constants: CostConstants | None = None,
    max_bytes: int | None = None,
) -> Configuration:
    """Choose the tables of a layout.

    Parameters
    ----------
    clause_count : int
        Clauses of the catalogue.
    clauses : callable
        From ascending numbers of clauses to their literals, numbered by the layout.
    spaces, predicates, ways, statistics
        Of the layout.
    constants : CostConstants, optional
        Measured on this machine.
    max_bytes : int, optional
        Bound of hash areas and clusters.

    Returns
    -------
    Configuration
        The same for the same input.
    """
    picked = np.arange(clause_count)
    if clause_count > FIRST_SAMPLE_CLAUSES:
        random = np.random.default_rng(SAMPLE_SEED)
        picked = np.sort(random.choice(clause_count, FIRST_SAMPLE_CLAUSES, replace=False, shuffle=False))
    sampled = clauses(picked)
    problem = make_problem(sampled, spaces, predicates, ways, statistics)
    problem = problem._replace(weight=clause_count / max(len(picked), 1))
    return choose_configuration(problem, constants or DEFAULT_CONSTANTS, max_bytes)


def make_problem(
    clauses: Clauses,
    spaces: CodeSpaces,
    predicates: Predicates,
    ways: AccessPaths,
    statistics: LabelStatistics,
) -> Problem:
    """Return the greedy's view of some clauses."""
    is_interval = (predicates.attribute >= 0) & (predicates.reference < 0) & ~predicates.is_impossible
    is_point = is_interval & (predicates.lo == predicates.hi)
    members = np.where(predicates.is_set, np.diff(ways.slot_start) * ways.is_implied, is_point)
    return Problem(
        attribute_count=spaces.attribute_count,
        predicate_attribute=predicates.attribute.astype(np.int32),
        predicate_is_point=is_point,
        predicate_is_range=is_interval,
        predicate_is_flag=predicates.column == FLAG_COLUMN,
        predicate_member_count=members.astype(np.int32),
        predicate_lo=predicates.lo.astype(np.int32),
        predicate_hi=predicates.hi.astype(np.int32),
        predicate_probability=ways.probability,
        clause_start=clauses.start,
        literal=clauses.literal,
        label_start=spaces.label_start,
        label_probability=statistics.label,
        present=statistics.present,
        sample_labels=statistics.events,
    )
