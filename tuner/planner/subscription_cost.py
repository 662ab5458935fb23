"""Estimates each subscription's cost per event with the tuner's cost model.

A clause costs nu * checking in its best place under the greedy choice (RR-4089, sections 3.1 and 3.2.1), plus
its share of the table's overhead. A Boolean program costs the probability of its access set times the cost of
reaching and evaluating it. The string scan is shared by all subscriptions and is not included.
"""

import itertools

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.tuner.model.access import program_access
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.model.programs import expected_evaluations
from pubsub_cluster.tuner.model.slices import choose_slices
from pubsub_cluster.tuner.model.work import BuildInput, prepare
from pubsub_cluster.tuner.planner.assignment import sample_clauses
from pubsub_cluster.tuner.planner.choice import make_problem
from pubsub_cluster.tuner.planner.greedy import Search
from pubsub_cluster.tuner.statistics.bits import UNKNOWN_PROBABILITY
from pubsub_cluster.tuner.statistics.selectivity import EventSample


def subscription_costs(
    catalogue: CatalogueReader,
    counts: CatalogueCounts,
    version: int,
    sample: EventSample | None = None,
    constants: CostConstants = DEFAULT_CONSTANTS,
) -> F8:
    """Return the expected cost of every row of a catalogue.

    All clauses are looked at, none is sampled: meant for thousands of subscriptions, not for millions.

    Parameters
    ----------
    catalogue : CatalogueReader
    counts : CatalogueCounts
    version : int
        Rows removed at this version or before cost nothing.
    sample : EventSample, optional
        Without one all constants of an attribute are equally likely, and every attribute is always there.
    constants : CostConstants

    Returns
    -------
    float64[rows]
        Nanoseconds per event.
    """
    work = prepare(catalogue, counts, version, sample)
    cost = np.zeros(len(work.source.row_catalogue))
    everything = slice(0, work.source.clause_count)
    if work.source.clause_count:
        np.add.at(cost, work.source.rows_of(everything), _clause_costs(work, constants))
    unseen = UNKNOWN_PROBABILITY / ((sample.event_count if sample is not None else 0) + 1.0)
    cost[work.source.program_row] += _program_costs(work, constants, unseen)
    found = np.zeros(counts.rows)
    found[work.source.row_catalogue] = cost
    return found


def _clause_costs(work: BuildInput, constants: CostConstants) -> F8:
    clauses = work.clauses(slice(0, work.source.clause_count))
    problem = make_problem(clauses, work.spaces, work.predicates, work.ways, work.statistics)
    count = problem.clause_count
    sampled = sample_clauses(
        problem,
        choose_slices(problem, 0.0),
        constants,
        clause_count_max=count,
        literal_count_max=count + len(problem.literal),
    )
    search = Search(sampled, constants)
    search.run()
    return search.costs()


def _program_costs(work: BuildInput, constants: CostConstants, unseen: float) -> F8:
    """Return the cost of each program; `unseen` is the probability of a bit absent from the sample.

    It counts once per access set, so that a thousand unseen patterns do not add up to a likely hit.
    """
    ways, starts = work.ways, work.source.program_start
    looked_at = expected_evaluations(work.program_code, starts, ways.probability)
    codes = work.program_code.tolist()
    is_open = np.ones(len(looked_at))
    for program, (first, stop) in enumerate(itertools.pairwise(starts.tolist())):
        access = program_access(codes[first:stop], ways)
        if access is not None:
            slots = {slot for p in access for slot in ways.slot[ways.slot_start[p] : ways.slot_start[p + 1]]}
            chances = ways.slot_probability[list(slots)]
            seen = np.maximum(chances - unseen, 0.0)
            is_open[program] = min(1.0, float(chances.sum()), float(seen.sum()) + unseen)
    way = constants.cluster_ns + constants.entry_ns
    return np.asarray(is_open * (way + constants.residual_ns * looked_at))
