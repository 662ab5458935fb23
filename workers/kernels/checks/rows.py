"""Finds the checks of candidate rows. A row is read from the catalogue when it first is a candidate."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I1, I4, I8, U4
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.checks.instructions import ASKED, HOLDS, UNDECIDED, Candidates
from pubsub_cluster.workers.kernels.scalars import int64

PROGRAM_BITS = 28
NO_SHAPE = -1
_PROGRAM_BASE = 1 - UNDECIDED  # makes every stored program positive


class CheckSource(NamedTuple):
    """The catalogue's columns that lead to a check (`language.checks.storage`)."""

    clause_start: U4
    literal_start: U4
    literal: I4
    predicate_operator: I1
    predicate_constant_start: I8


class KnownChecks(NamedTuple):
    """What has been read and assembled so far."""

    check: I8  # by row: its first constant, shifted by `PROGRAM_BITS`, and its program; 0 until it is read
    shape: I8  # the pseudo-predicates of assembled shapes, ascending
    program: I8  # of each of them
    shape_operator: int
    constants_operator: int


@leaf
def _pseudo_predicates_of(row: int, source: CheckSource, known: KnownChecks) -> tuple[int, int]:
    """Return the shape and the first constant of a row's check."""
    shape, constant = int64(NO_SHAPE), int64(0)
    first = source.literal_start[int64(source.clause_start[row]) >> 1]
    for at in range(first, source.literal_start[int64(source.clause_start[row + 1]) >> 1]):
        literal = int64(source.literal[at])
        if literal > 0 and literal & 1:
            if source.predicate_operator[literal >> 1] == known.shape_operator:
                shape = literal >> 1
            elif source.predicate_operator[literal >> 1] == known.constants_operator:
                constant = int64(source.predicate_constant_start[literal >> 1])
    return shape, constant


@leaf
def _place_of(shape: int, shapes: I8) -> int:
    low, high = 0, len(shapes)
    while low < high:
        middle = (low + high) >> 1
        if shapes[middle] < shape:
            low = middle + 1
        else:
            high = middle
    return low


@kernel
def find_checks(
    rows: I8, first: int, source: CheckSource, known: KnownChecks, candidates: Candidates
) -> tuple[int, int, bool]:
    """Write the program and first constant of each of ``rows[first:]`` to `candidates`.

    Returns where it stopped, the shape to assemble before resuming there or `NO_SHAPE`, and whether one of
    the rows written has a check.
    """
    has_check = False
    for at in range(first, len(rows)):
        check = known.check[rows[at]]
        if check == 0:
            shape, constant = _pseudo_predicates_of(rows[at], source, known)
            program = int64(HOLDS)
            if shape != NO_SHAPE:
                place = _place_of(shape, known.shape)
                if place == len(known.shape) or known.shape[place] != shape:
                    return at, shape, has_check
                program = known.program[place]
            check = known.check[rows[at]] = constant << PROGRAM_BITS | program + _PROGRAM_BASE
        candidates.program[at] = (check & (1 << PROGRAM_BITS) - 1) - _PROGRAM_BASE
        candidates.first_constant[at] = check >> PROGRAM_BITS
        candidates.outcome[at] = ASKED
        has_check |= candidates.program[at] != HOLDS
    return len(rows), int64(NO_SHAPE), has_check
