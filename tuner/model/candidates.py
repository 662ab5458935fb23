"""Estimates how often clauses and programs hold, taking their literals as independent."""

import itertools
import math
from collections.abc import Sequence

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.tuner.model.build_input import BuildInput
from pubsub_cluster.tuner.model.source import BLOCK_CLAUSES, Clauses

CHANCE_MIN = 1e-12


def literal_chances(probability: F8) -> F8:
    """Return the probability of each literal, given that of each predicate."""
    return np.clip(np.stack((probability, 1.0 - probability), axis=1).reshape(-1), CHANCE_MIN, 1.0)


def clause_chances(clauses: Clauses, chance: F8) -> F8:
    """Return the probability of each clause, given that of each literal."""
    logarithm = np.bincount(clauses.owner, np.log(chance[clauses.literal]), len(clauses.start) - 1)
    return np.exp(logarithm.astype(np.float64))


def program_chance(code: Sequence[int], chance: F8) -> float:
    """Return the probability of a postfix program, given that of each literal."""
    stack: list[float] = []
    for item in code:
        if item >= 0:
            stack.append(chance.item(item))
            continue
        operands = stack[-(-item >> 1) :]
        del stack[-len(operands) :]
        stack.append(1.0 - math.prod([1.0 - each for each in operands]) if item & 1 else math.prod(operands))
    return stack[0]


def row_chances(work: BuildInput) -> F8:
    """Return how often each layout row is a candidate."""
    source, chance = work.source, literal_chances(work.ways.probability)
    found = np.zeros(len(source.row_catalogue))
    for first in range(0, source.clause_count, BLOCK_CLAUSES):
        block = slice(first, first + BLOCK_CLAUSES)
        np.add.at(found, source.rows_of(block), clause_chances(work.clauses(block), chance))
    codes, bounds = work.program_code.tolist(), itertools.pairwise(source.program_start.tolist())
    found[source.program_row] = [program_chance(codes[first:stop], chance) for first, stop in bounds]
    return np.minimum(found, 1.0)
