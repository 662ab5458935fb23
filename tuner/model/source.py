"""Reads live rows and their clauses from the catalogue on demand.

Literals are read in blocks and never copied whole, which keeps the builder's peak memory close to the size of
the layout.
"""

from collections.abc import Mapping, Sequence
from itertools import chain, pairwise
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, expand_slices
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.codec import PSEUDO_PREDICATE_NUMBERS
from pubsub_cluster.shm.catalogue.rows import clause_ranges, first_clauses, literal_ranges, live_rows

BLOCK_CLAUSES = 1 << 17


class Source(NamedTuple):
    """Live rows, their clauses and programs.

    Attributes
    ----------
    columns : CatalogueColumns
    row_catalogue : int32[R]
        Catalogue row of each layout row; by handle.
    clause_catalogue, clause_row : int32[n] or None
        Catalogue clause and layout row of each clause; None where each row has one clause, as most have.
    program_row : int64[G]
    program_start : int64[G+1]
    program_code : int32[]
        Literals numbered by the catalogue.
    is_left_out : bool[predicates] or None
        Predicates that `gather` leaves out: those that only store a check, which always hold, and deferred
        ones, which are assumed to.
    added : Clauses or None
        Further literals of each clause, on computed attributes or the tenant.
    """

    columns: Any
    row_catalogue: I4
    clause_catalogue: I4 | None
    clause_row: I4 | None
    program_row: I8
    program_start: I8
    program_code: I4
    is_left_out: npt.NDArray[np.bool_] | None = None
    added: Clauses | None = None

    @property
    def clause_count(self) -> int:
        """Number of clauses."""
        return len(self.row_catalogue if self.clause_row is None else self.clause_row)

    def rows_of(self, picked: slice | I4 | I8) -> I4:
        """Return the layout rows of picked clauses."""
        if self.clause_row is not None:
            return self.clause_row[picked]
        if isinstance(picked, slice):
            return np.arange(*picked.indices(self.clause_count), dtype=np.int32)
        return picked.astype(np.int32, copy=False)

    def catalogue_clauses(self, picked: slice | I4 | I8) -> I4 | I8:
        """Return the catalogue's numbers of picked clauses."""
        if self.clause_catalogue is not None:
            return self.clause_catalogue[picked]
        return first_clauses(self.columns, self.row_catalogue[picked])


class Clauses(NamedTuple):
    """Literals of some clauses.

    Attributes
    ----------
    start : int64[m+1]
    literal : int32[]
    owner : int32[]
        Which of the m clauses each literal belongs to.
    """

    start: I8
    literal: I4
    owner: I4


def collect_source(columns: Any, counts: CatalogueCounts, version: int, rows: I4 | None = None) -> Source:
    """Collect the clauses and programs of `rows`; by default of all that are live at `version`, by handle."""
    rows = live_rows(columns, counts.rows, version) if rows is None else rows
    pseudo_predicates = np.isin(columns.predicate_operator[: counts.predicates], PSEUDO_PREDICATE_NUMBERS)
    is_left_out = pseudo_predicates if pseudo_predicates.any() else None
    blocks = [slice(first, first + BLOCK_CLAUSES) for first in range(0, len(rows), BLOCK_CLAUSES)]
    if all((_clauses(columns, rows[block])[1] == 1).all() for block in blocks):
        none = np.zeros(0, np.int64)
        return Source(
            columns, rows, None, None, none, np.zeros(1, np.int64), np.zeros(0, np.int32), is_left_out
        )
    clause_total = sum(int(_clauses(columns, rows[block])[1].sum()) for block in blocks)
    clause, clause_row = np.empty(clause_total, np.int32), np.empty(clause_total, np.int32)
    program_rows, programs = [np.zeros(0, np.int64)], [np.zeros(0, np.int64)]
    at = 0
    for block in blocks:
        mine = rows[block]
        first, count, is_program = _clauses(columns, mine)
        stop = at + int(count.sum())
        clause[at:stop] = expand_slices(first, count)
        clause_row[at:stop] = np.repeat(np.arange(block.start, block.start + len(mine)), count)
        program_rows.append(block.start + np.flatnonzero(is_program))
        programs.append(first[is_program])
        at = stop

    program_row = np.concatenate(program_rows)
    start, size = literal_ranges(columns, np.concatenate(programs))
    code = columns.literal[expand_slices(start, size)]
    program_start = np.zeros(len(program_row) + 1, np.int64)
    np.cumsum(size, out=program_start[1:])
    return Source(columns, rows, clause, clause_row, program_row, program_start, code, is_left_out)


def _clauses(columns: Any, rows: I4) -> tuple[I8, I8, npt.NDArray[np.bool_]]:
    """Return first clause and number of clauses of rows, none where a row is stored as a program."""
    first, count, is_program = clause_ranges(columns, rows)
    count[is_program] = 0
    return first, count, is_program


def literal_uses(source: Source, predicate_count: int) -> I8:
    """Return how many literals each catalogue predicate has in live rows, programs included."""
    uses = np.bincount(source.program_code[source.program_code >= 0] >> 1, minlength=predicate_count)
    for first in range(0, source.clause_count, BLOCK_CLAUSES):
        literal = gather(source, slice(first, first + BLOCK_CLAUSES)).literal
        uses += np.bincount(literal >> 1, minlength=predicate_count)
    return uses.astype(np.int64)


def gather(source: Source, picked: Any) -> Clauses:
    """Return the literals of picked clauses (a slice or an array), numbered by the catalogue."""
    clause = source.catalogue_clauses(picked)
    columns, count = source.columns, len(clause)
    if count and int(clause[-1]) - int(clause[0]) == count - 1 and bool((clause[1:] > clause[:-1]).all()):
        start = columns.literal_start[int(clause[0]) : int(clause[0]) + count + 1].astype(np.int64)
        literal = columns.literal[int(start[0]) : int(start[-1])]
        start -= start[0]
        size = np.diff(start)
    else:
        first, size = literal_ranges(columns, clause)
        start = np.zeros(count + 1, np.int64)
        np.cumsum(size, out=start[1:])
        literal = columns.literal[expand_slices(first, size)]
    if source.is_left_out is not None:
        kept = np.flatnonzero(~source.is_left_out[literal >> 1])
        start, literal = kept.searchsorted(start), literal[kept]
        size = np.diff(start)
    owner = np.repeat(np.arange(count, dtype=np.int32), size)
    if source.added is None:
        return Clauses(start, literal, owner)
    first = source.added.start[:-1][picked]
    more = source.added.start[1:][picked] - first
    ends, added = start[1:].repeat(more), source.added.literal[expand_slices(first, more)]
    start = start + np.append(0, more.cumsum())
    return Clauses(
        start, np.insert(literal, ends, added), np.arange(count, dtype=np.int32).repeat(size + more)
    )


def with_added(
    source: Source, copies: Sequence[tuple[I8, I4]], programs: Mapping[int, list[list[int]]]
) -> Source:
    """Return a source whose clauses and programs require further literals.

    Parameters
    ----------
    source : Source
        Without added literals.
    copies : sequence of (int64[k], int32[k, m])
        Clauses, and the literals to add to each; negative ones are skipped. A clause that occurs several
        times is copied.
    programs : mapping of int to list of list of int
        By program: conjunctions of literals, one of which must hold too.
    """
    is_kept = np.ones(source.clause_count, bool)
    for clauses, _ in copies:
        is_kept[clauses] = False
    parts = [(np.flatnonzero(is_kept), np.zeros((np.count_nonzero(is_kept), 0), np.int32)), *copies]
    clause = np.concatenate([clauses for clauses, _ in parts])
    size = np.concatenate([(literals >= 0).sum(axis=1) for _, literals in parts])
    literal = np.concatenate([literals[literals >= 0] for _, literals in parts])
    order = np.argsort(clause, kind="stable")
    literal, size, clause = (
        literal[expand_slices((size.cumsum() - size)[order], size[order])],
        size[order],
        clause[order],
    )
    added = Clauses(np.append(0, size.cumsum()), literal, np.arange(len(size), dtype=np.int32).repeat(size))
    codes = _programs_of(source)
    for program, conjunctions in programs.items():
        for literals in conjunctions:
            codes[program] += *literals, -2 * len(literals)
        codes[program] += -2 * len(conjunctions) - 1, -4
    return _with_programs(source, codes)._replace(
        clause_catalogue=source.catalogue_clauses(clause).astype(np.int32),
        clause_row=source.rows_of(clause),
        added=added,
    )


def with_required(source: Source, rows: I8, literal: int) -> Source:
    """Return a source in which the clauses and programs of some layout rows require one more literal."""
    has_it = np.isin(source.rows_of(slice(None)), rows)
    start, literals = np.zeros(source.clause_count + 1, np.int64), np.zeros(0, np.int32)
    if source.added is not None:
        start, literals, _ = source.added
    size = np.diff(start) + has_it
    owner = np.arange(len(size), dtype=np.int32).repeat(size)
    added = Clauses(np.append(0, size.cumsum()), np.insert(literals, start[1:][has_it], literal), owner)
    codes = _programs_of(source)
    for program in np.flatnonzero(np.isin(source.program_row, rows)).tolist():
        codes[program] += literal, -4
    return _with_programs(source, codes)._replace(added=added)


def without(source: Source, deferred: I4, predicate_count: int) -> Source:
    """Return a source in which the literals of some predicates are assumed to hold.

    A program that would always hold then keeps its predicates, and so do all other rows.
    """
    if not len(deferred):
        return source
    codes, assumed = _programs_of(source), set(deferred.tolist())
    for code in codes:
        if not _assuming(code, assumed):
            assumed.difference_update(item >> 1 for item in code)
    is_left_out = np.zeros(predicate_count, bool)
    is_left_out[list(assumed)] = True
    if source.is_left_out is not None:
        is_left_out[: len(source.is_left_out)] |= source.is_left_out
    return _with_programs(source, [_assuming(code, assumed) for code in codes])._replace(
        is_left_out=is_left_out
    )


def _assuming(code: list[int], assumed: set[int]) -> list[int]:
    """Return a program in which the literals of some predicates hold; empty if it always does."""
    stack: list[list[int]] = []
    for item in code:
        if item >= 0:
            stack.append([] if item >> 1 in assumed else [item])
            continue
        operands = stack[-(-item >> 1) :]
        del stack[-len(operands) :]
        left = [operand for operand in operands if operand]
        if not left or (item & 1 and len(left) < len(operands)):
            stack.append([])
        else:
            stack.append([*chain.from_iterable(left), -2 * len(left) - (item & 1)])
    return stack[0]


def _programs_of(source: Source) -> list[list[int]]:
    code = source.program_code.tolist()
    return [code[first:stop] for first, stop in pairwise(source.program_start.tolist())]


def _with_programs(source: Source, codes: list[list[int]]) -> Source:
    start = np.cumsum([0, *map(len, codes)], dtype=np.int64)
    return source._replace(
        program_start=start, program_code=np.fromiter(chain.from_iterable(codes), np.int32)
    )


def renumbered(codes: I4, number: I4) -> I4:
    """Return literals (and connectives, which stay) with their predicates numbered by `number`."""
    if not len(number):
        return codes.astype(np.int32)
    known = np.maximum(codes, 0)
    changed = 2 * number[known >> 1] + (known & 1)
    return np.where(codes >= 0, changed, codes).astype(np.int32)
