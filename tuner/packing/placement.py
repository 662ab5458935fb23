"""Places every clause in its most selective table or slot.

Selectivity is the papers' nu: the product of the probabilities of the looked-up literals, raised by the price
of the copies that lists need (`tuner.model.copies`). Clauses are processed in cache-sized blocks, as a matrix
of key parts by clauses, so a table's nu is a product of rows.
"""

from collections.abc import Callable
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F4, I4, I8
from pubsub_cluster.tuner.model.access import AccessPaths
from pubsub_cluster.tuner.model.copies import priced_nu
from pubsub_cluster.tuner.model.predicates import Predicates
from pubsub_cluster.tuner.model.source import Clauses
from pubsub_cluster.tuner.model.tables import NO_LOOKUP, Lookup

MATRIX_ITEMS_MAX = 1 << 20
BLOCK_CLAUSES_MIN, BLOCK_CLAUSES_MAX = 1 << 12, 1 << 16
SLOT, NEVER = -1, -2
"""Special placements: the clause stays in its slot, or it is unsatisfiable."""

TABLES_MAX = 1 << 15
"""Below this count, table numbers fit in int16."""


class LiteralCosts(NamedTuple):
    """Lookup costs; all arrays except `tables` are indexed by literal, ``2 * predicate + negated``.

    Attributes
    ----------
    tables : list of list of int
        Rows of the matrix that each table is the product of.
    row_count : int
        Of the matrix; the last one is for what no table looks up.
    row, cost : tuple of int32[2P], tuple of float32[2P]
        By label, by cell; empty where no table looks anything up in that way.
    slot_cost : float32[2P]
    members : float32[2P] or None
        Keys by label; None where all have one.
    is_impossible : bool[2P] or None
        None where all are possible.
    members_per_use : float32[P]
    clause_count : int
        As in `Predicates`.
    """

    tables: list[list[int]]
    row_count: int
    row: tuple[I4, I4]
    cost: tuple[F4, F4]
    slot_cost: F4
    members: F4 | None
    is_impossible: npt.NDArray[np.bool_] | None
    members_per_use: F4
    clause_count: int


def literal_costs(
    codes: list[list[int]], predicates: Predicates, lookup: Lookup, ways: AccessPaths
) -> LiteralCosts:
    """Precompute the per-literal costs for `place_clauses`.

    Parameters
    ----------
    codes : list of list of int
        Part codes of each table.
    predicates, lookup, ways
        Per-predicate data.
    """
    wanted = sorted({code for mine in codes for code in mine})
    number = {code: row for row, code in enumerate(wanted)}
    row_of_code = np.full(2 * len(predicates.attribute_point), len(wanted), np.int32)  # -1 picks the last
    row_of_code[wanted] = np.arange(len(wanted))
    rows, costs = [], []
    for by_cell in (0, 1):
        is_used = any(code & 1 == by_cell for code in wanted)
        predicate_row = row_of_code[2 * predicates.attribute + by_cell]
        is_here = (lookup.cost[by_cell] < NO_LOOKUP) & (predicate_row < len(wanted))
        rows.append(_by_literal(predicate_row, is_here, len(wanted))[: None if is_used else 0])
        costs.append(_by_literal(lookup.cost[by_cell], is_here, NO_LOOKUP)[: None if is_used else 0])
    everything = np.ones(len(ways.cost), bool)
    has_sets, is_impossible = bool((lookup.member_count > 1).any()), predicates.is_impossible
    return LiteralCosts(
        [[number[code] for code in mine] for mine in codes],
        len(wanted) + 1,
        (rows[0].astype(np.int32), rows[1].astype(np.int32)),
        (costs[0], costs[1]),
        _by_literal(ways.price.astype(np.float32), everything, 1.0),
        _by_literal(lookup.member_count.astype(np.float32), everything, 1.0) if has_sets else None,
        _by_literal(is_impossible, everything, False) if is_impossible.any() else None,
        predicates.members_per_use,
        predicates.clause_count,
    )


def _by_literal(value: npt.NDArray[Any], is_here: npt.NDArray[np.bool_], otherwise: Any) -> npt.NDArray[Any]:
    """Return a predicate's value for its positive literal, `otherwise` elsewhere."""
    found = np.full(2 * len(value), otherwise, value.dtype)
    found[0::2] = np.where(is_here, value, value.dtype.type(otherwise))
    return found


def place_clauses(
    clauses: Callable[[Any], Clauses], clause_count: int, prices: LiteralCosts
) -> npt.NDArray[Any]:
    """Return the table of each clause, `SLOT` or `NEVER`.

    Parameters
    ----------
    clauses : callable
        From some clauses, a slice or an array, to their literals, numbered by the layout.
    clause_count : int
    prices : LiteralCosts
    """
    small = np.int16 if len(prices.tables) < TABLES_MAX else np.int32  # sorted by radix
    table_of = np.empty(clause_count, small)
    size = MATRIX_ITEMS_MAX // prices.row_count
    size = min(max(size, BLOCK_CLAUSES_MIN), BLOCK_CLAUSES_MAX, max(clause_count, 1))
    matrix = np.empty(prices.row_count * size, np.float32)
    for first in range(0, clause_count, size):
        block = slice(first, min(first + size, clause_count))
        table_of[block] = assign_block(clauses(block), prices, matrix)
    return table_of


def assign_block(clauses: Clauses, prices: LiteralCosts, matrix: F4 | None = None) -> I4:
    """Return the table of each clause, `SLOT` or `NEVER`.

    Parameters
    ----------
    clauses : Clauses
        Literals numbered by the layout.
    prices : LiteralCosts
    matrix : float32[], optional
        Scratch buffer of ``prices.row_count * clauses`` items.
    """
    count, literal = len(clauses.start) - 1, clauses.literal
    table, best = np.full(count, SLOT, np.int32), np.full(count, NO_LOOKUP, np.float32)
    filled = np.flatnonzero(np.diff(clauses.start))
    if not len(filled):
        return table
    best[filled] = np.minimum.reduceat(prices.slot_cost[literal], clauses.start[filled])
    scratch = prices.row_count * count
    cost, members = _lay_out(
        clauses, prices, np.empty(scratch, np.float32) if matrix is None else matrix[:scratch]
    )
    if members is not None:
        listed = np.bincount(clauses.owner, prices.members_per_use[literal >> 1], count)
    held: dict[int, I8] = {}
    for number, parts in enumerate(prices.tables):
        for part in parts:
            if part not in held:
                held[part] = np.flatnonzero(cost[part] < NO_LOOKUP)
        rarest, *others = sorted(parts, key=lambda part: len(held[part]))
        rows = held[rarest]
        if not len(rows):
            continue
        product = cost[rarest][rows]
        for part in others:
            product *= cost[part][rows]
        better = np.flatnonzero(product < best[rows])
        if members is not None:
            able = rows[better]
            copies = np.prod([members[part][able] for part in parts], axis=0, dtype=np.float64)
            price = priced_nu(product[better], copies, listed[able], prices.clause_count)
            product[better] = np.minimum(price, best[able])
            better = better[product[better] < best[able]]
        chosen = rows[better]
        best[chosen] = product[better]
        table[chosen] = number
    if prices.is_impossible is not None:
        table[clauses.owner[prices.is_impossible[literal]]] = NEVER
    return table


def _lay_out(clauses: Clauses, prices: LiteralCosts, scratch: F4) -> tuple[F4, F4 | None]:
    """Return the cost and key count of each key part of each clause, using its cheapest literal."""
    count = len(clauses.start) - 1
    scratch[:] = NO_LOOKUP
    members = None if prices.members is None else np.ones(len(scratch), np.float32)
    backwards = clauses.literal[::-1]  # of equals the last one written stays
    for by_cell in (0, 1):
        if not len(prices.row[by_cell]):
            continue
        literal = backwards
        at = prices.row[by_cell][literal].astype(np.int64)
        at *= count
        at += clauses.owner[::-1]
        value = prices.cost[by_cell][literal]
        while len(at):
            scratch[at] = value
            if members is not None and prices.members is not None and by_cell == 0:
                members[at] = prices.members[literal]
            elif members is not None:
                members[at] = 1.0
            cheaper = np.flatnonzero(scratch[at] > value)
            at, value, literal = at[cheaper], value[cheaper], literal[cheaper]
    shape = (prices.row_count, count)
    return scratch.reshape(shape), None if members is None else members.reshape(shape)


def clauses_by_table(table_of: npt.NDArray[Any], table_count: int) -> list[I4]:
    """Return the clauses of `SLOT`, then of each table in reverse, as separately freeable arrays."""
    blocks = [slice(first, first + BLOCK_CLAUSES_MAX) for first in range(0, len(table_of), BLOCK_CLAUSES_MAX)]
    counts = np.zeros((len(blocks), table_count + 2), np.int64)
    for number, block in enumerate(blocks):
        counts[number] = np.bincount(table_of[block].astype(np.int32) - NEVER, minlength=table_count + 2)
    pieces = [np.empty(count, np.int32) for count in counts.sum(axis=0).tolist()]
    start = (np.cumsum(counts, axis=0) - counts).tolist()
    for number, block in enumerate(blocks):
        order = np.argsort(table_of[block], kind="stable").astype(np.int32)
        order += block.start
        stop = np.cumsum(counts[number])
        for piece in np.flatnonzero(counts[number]).tolist():
            mine = order[stop[piece] - counts[number, piece] : stop[piece]]
            first = start[number][piece]
            pieces[piece][first : first + len(mine)] = mine
    return [pieces[1], *pieces[:1:-1]]
