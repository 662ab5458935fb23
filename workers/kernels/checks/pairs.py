"""Compares two attributes: some value of one must compare with some value of the other."""

from __future__ import annotations

from pubsub_cluster.base.arrays import I1, I4, U1
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    EQUAL,
    FAILS,
    GREATER,
    HOLDS,
    IGNORES_ACCENTS,
    IGNORES_CASE,
    LESS,
    UNDECIDED,
    Outline,
)
from pubsub_cluster.workers.kernels.checks.values import Value, order_of, value_at
from pubsub_cluster.workers.kernels.parsing.entries import FALLBACK, KIND_BOOLEAN, KIND_TEXT
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.strings.automaton import Folding, folded_char
from pubsub_cluster.workers.kernels.tables import Index

PAIR_STEPS_MAX = 1 << 16
"""Longer arrays are left to Python, which sorts them instead of trying every pair."""


@leaf
def _next_char(data: U1, at: int, folding: Folding) -> tuple[int, int]:
    """Return the folded character at `at`, and where the next one starts."""
    lead = int64(data[at])
    if lead < 0x80:
        return int64(folding.lower[lead]), at + 1
    chunk, _, stop = folded_char(data, at, lead, folding)
    return chunk, stop


@routine
def _order_ignoring(left: Value, right: Value, data: U1, mode: int, folding: Folding) -> int:
    """Return `EQUAL` or `LESS` for two texts that are equal or not, or `UNDECIDED` if accents may matter."""
    (_, at, _, stop), (_, other, _, other_stop) = left, right
    if mode & IGNORES_ACCENTS:
        for first, last in ((at, stop), (other, other_stop)):
            for place in range(first, last):
                if data[place] >= 0x80:
                    return UNDECIDED
    if not mode & IGNORES_CASE:
        return order_of(left, data, right, data)
    while at < stop and other < other_stop:
        char, at = _next_char(data, at, folding)
        other_char, other = _next_char(data, other, folding)
        if char != other_char:
            return LESS
    return EQUAL if at == stop and other == other_stop else LESS


@leaf
def compare_pairs(
    outline: Outline, scope: tuple[int, int], names: tuple[int, int], mode: int, folding: Folding
) -> tuple[int, int]:
    """Return the verdict on the entries in `scope`, and the steps taken.

    `mode` has the orders that pass, `IGNORES_CASE` and `IGNORES_ACCENTS`.
    """
    start, stop = scope
    verdict, steps, orders = FAILS, stop - start, mode & (LESS | EQUAL | GREATER)
    for entry in range(start, stop):
        if outline.name[Index(entry)] != names[0]:
            continue
        left = value_at(outline.values, entry)
        is_ordering = orders != EQUAL and orders != LESS | GREATER
        if left[0] > KIND_TEXT or (left[0] == KIND_BOOLEAN and is_ordering):
            continue
        for other in range(start, stop):
            if outline.name[Index(other)] != names[1] or outline.values.kind[other] != left[0]:
                continue
            right = value_at(outline.values, other)
            if left[0] == KIND_TEXT:
                steps += min(left[3] - left[1], right[3] - right[1]) >> 3
            if left[0] == KIND_TEXT and mode != orders:
                order = _order_ignoring(left, right, outline.data, mode, folding)
            else:
                order = order_of(left, outline.data, right, outline.data)
            if order == UNDECIDED:
                verdict = UNDECIDED
            elif order & orders:
                return HOLDS, steps
        if steps > PAIR_STEPS_MAX:
            return UNDECIDED, steps
        steps += stop - start
    return verdict, steps


@kernel
def compare_events(outline: Outline, first: int, comparisons: I4, folding: Folding, verdict: I1) -> bool:
    """Write ``verdict[i, c]`` for event ``first + i``; ``comparisons[c]`` is two names and a mode.

    Returns whether some verdict is `UNDECIDED`.
    """
    is_undecided = False
    for row in range(verdict.shape[0]):
        scope = outline.event_first[first + row], outline.event_stop[first + row]
        for at in range(comparisons.shape[0]):
            names = int64(comparisons[at, 0]), int64(comparisons[at, 1])
            verdict[row, at] = UNDECIDED
            if scope[0] != FALLBACK:
                verdict[row, at] = compare_pairs(outline, scope, names, int64(comparisons[at, 2]), folding)[0]
            is_undecided |= verdict[row, at] == UNDECIDED
    return is_undecided
