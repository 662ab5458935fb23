"""The greedy table selection of RR-4089, section 3.2.3, for keys by label and by cell.

Starting from the slots, it adds the table with the best benefit per byte until none helps or fits. A benefit
that needs no space counts as infinite; ties go to the larger benefit. Extensions to the report:

* If the candidate set GA is large, only pairs and extensions of chosen tables are tried, and only if their
  clauses cost enough to pay for a table.
* Evaluation is lazy. Benefits only fall as tables are added, so the head of the queue is re-evaluated and
  taken if it is still the best (or nearly, if GA is large).
* Tables made redundant by later ones are removed, and the search repeats.

The loop itself is in `selection`. Sizes model the layout's hash areas, cluster headers, residual columns and
targets.
"""

import itertools
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.tuner.model.configuration import (
    BY_LABEL,
    EMPTY_CONFIGURATION,
    SCHEMA_ATTRIBUTES_MAX,
    Bools,
    Configuration,
    Problem,
    TableSchema,
)
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.model.slices import choose_slices
from pubsub_cluster.tuner.planner.assignment import SAMPLE_CLAUSES, ClauseSample, model_table, sample_clauses
from pubsub_cluster.tuner.planner.cost import Fit, TableModel, checking_of, fit_table, schema_rows, table_cost
from pubsub_cluster.tuner.planner.selection import Selection, TableValue

GROUPS_MAX = 1_000
"""GA is taken whole up to this many sets of ways."""

NEARLY = 0.9
"""Where GA is large, a table is added when its value is at least this share of what any other may have."""

ROUNDS_MAX = 3
SPACE_WEIGHT = 0.5
"""Weight of space (beta) in the number of slices where space is bounded."""
HASH_ENTRY_BYTES, LOAD_MAX, HEADER_BYTES, WORD_BYTES = 16.0, 0.8, 8.0, 4.0
DIRECT_ENTRIES_PER_HASH_ENTRY = 16.0
"""As in `tuner.model.tables`."""


class ChosenTable(NamedTuple):
    """A table of the configuration, as seen on the sample.

    Attributes
    ----------
    schema : TableSchema
    model : TableModel
    fit : Fit
    cost : float64[m]
        nu * checking of each clause of the fit.
    """

    schema: TableSchema
    model: TableModel
    fit: Fit
    cost: F8


def all_groups(can: Bools, count_max: int, size_max: int) -> list[tuple[int, ...]] | None:
    """Return GA: all sets of up to `size_max` rows that some clause has together; None when too many.

    Parameters
    ----------
    can : bool[W, n]
        Which clause has which way.
    """
    packed = np.ascontiguousarray(np.packbits(can, axis=0).T)
    if not packed.size:
        return []
    kinds = np.unique(packed.view(np.dtype((np.void, packed.shape[1]))).reshape(-1))
    if len(kinds) > count_max:
        return None
    groups: set[tuple[int, ...]] = set()
    bits = kinds.view(np.uint8).reshape(len(kinds), -1)
    for kind in np.unpackbits(bits, axis=1, count=len(can)):
        rows = np.flatnonzero(kind).tolist()
        if len(rows) > count_max.bit_length():
            return None
        for size in range(1, min(len(rows), size_max) + 1):
            groups.update(itertools.combinations(rows, size))
        if len(groups) > count_max:
            return None
    return sorted(groups)


def table_bytes(entry_count: float, key_count: float, radix: float) -> float:
    """Return the bytes of a table's area and of its clusters' headers.

    The area is a position for every key there could be, or a hash of the keys there are
    (`tuner.model.tables`).
    """
    if entry_count <= 0.0:
        return 0.0
    keys = max(-key_count * float(np.expm1(-entry_count / key_count)), 1.0)
    capacity = 2.0 ** max(float(np.ceil(np.log2(keys / LOAD_MAX))), 1.0)
    is_direct = radix <= DIRECT_ENTRIES_PER_HASH_ENTRY * capacity
    return (WORD_BYTES * radix if is_direct else HASH_ENTRY_BYTES * capacity) + HEADER_BYTES * keys


def choose_configuration(
    problem: Problem,
    constants: CostConstants = DEFAULT_CONSTANTS,
    max_bytes: int | None = None,
    clause_count_max: int = SAMPLE_CLAUSES,
    seed: int = 0,
) -> Configuration:
    """Choose the tables for a catalogue, from a sample of its clauses.

    Parameters
    ----------
    problem : Problem
    constants : CostConstants
    max_bytes : int, optional
        Bound of the hash areas and clusters, in the model's bytes; unbounded by default.
    clause_count_max : int
        Clauses looked at.
    seed : int
        Of the sample.
    """
    if not problem.clause_count:
        return EMPTY_CONFIGURATION
    slices = choose_slices(problem, 0.0 if max_bytes is None else SPACE_WEIGHT)
    sampled = sample_clauses(problem, slices, constants, clause_count_max=clause_count_max, seed=seed)
    search = Search(sampled, constants, max_bytes)
    search.run()
    used = {a for c in search.chosen for a, cell in zip(*c.schema, strict=True) if cell}
    kept = tuple(first if attribute in used else () for attribute, first in enumerate(slices))
    return Configuration(tuple(sorted(c.schema for c in search.chosen)), kept)


class Search(Selection[TableSchema, ChosenTable]):
    """The greedy loop on one sample.

    Parameters
    ----------
    sampled : ClauseSample
    constants : CostConstants
    max_bytes : int, optional

    Attributes
    ----------
    chosen : list of ChosenTable
    cost : float64[n]
        Of every sampled clause in its best place.
    size_bytes : float
        Of the best instance under the chosen tables, by the model.
    evaluated_count : int
        Tables whose benefit was worked out, repeats included.
    """

    def __init__(self, sampled: ClauseSample, constants: CostConstants, max_bytes: int | None = None) -> None:
        self._sampled, self._constants = sampled, constants
        super().__init__(np.inf if max_bytes is None else float(max_bytes))
        self._block, self._weight = sampled.block, sampled.weight
        self._can = (self._block.nu > 0).astype(np.float32)
        self._way_of = {row: way for way, row in sampled.row_of.items()}
        self._attribute_of = np.array([self._way_of[row] >> 1 for row in range(len(self._way_of))], np.int64)
        self._seen: set[TableSchema] = set()
        self._place()

    @property
    def total_cost(self) -> float:
        """Nanoseconds per event (RR-4089, section 3.1), excluding the fixed cost of slots."""
        overhead = sum(table.model.overhead_ns for table in self.chosen)
        return float(self.cost @ self._weight) + overhead

    def costs(self) -> F8:
        """Return what every sampled clause costs, an even part of its table's overhead included."""
        in_table = np.flatnonzero(self._table >= 0)
        table = self._table[in_table]
        overhead = np.array([each.model.overhead_ns for each in self.chosen])
        members = np.bincount(table, self._weight[in_table], minlength=len(self.chosen))
        found = self.cost.copy()
        found[in_table] += (overhead / np.maximum(members, 1.0))[table]
        return found

    def run(self) -> None:
        """Add and take out tables until neither helps."""
        for _ in range(ROUNDS_MAX):
            self._queue.clear()
            self._taken = {table.schema for table in self.chosen}
            self._seen = set(self._taken)
            self._offer_groups()
            added = self._add_all()
            if not self._take_out() or not added:
                return

    def cost_with(self, schemas: Sequence[TableSchema]) -> float:
        """Make these tables the chosen ones, whatever they cost; return the cost per event."""
        self.chosen = [found[1] for schema in schemas if (found := self.evaluate(schema)) is not None]
        self._place()
        return self.total_cost

    def evaluate(self, schema: TableSchema) -> tuple[TableValue, ChosenTable] | None:
        """Evaluate adding a table; None if no clause fits it."""
        rows = self._sampled.rows(schema)
        if rows is None:
            return None
        self.evaluated_count += 1
        fit = fit_table(self._block, rows)
        if not len(fit.column):
            return None
        model = model_table(self._sampled, schema, fit, self._constants)
        label_count = schema.cells.count(BY_LABEL)
        cost = table_cost(self._block, fit, label_count, model, self._constants)
        gain = self.cost[fit.column] - cost
        moves = gain > 0.0
        column = fit.column[moves]
        weight = self._weight[column]
        benefit = float(gain[moves] @ weight) - model.overhead_ns
        words = fit.copies[moves] * (self._block.word_count[column] - label_count + 1.0)
        moved_bytes = WORD_BYTES * float((words - self._words[column]) @ weight)
        entries = float(fit.copies[moves] @ weight)
        added = moved_bytes + table_bytes(entries, model.key_count, model.radix)
        return TableValue(benefit, added), ChosenTable(schema, model, fit, cost)

    def _place(self) -> None:
        """Put every clause into its best place."""
        self.cost = self._block.cost.copy()
        self._words = np.maximum(self._block.word_count, 1.0)
        self._table = np.full(len(self.cost), -1)
        for number, table in enumerate(self.chosen):
            self._move(number, table)
        self.size_bytes = self._size()

    def _move(self, number: int, table: ChosenTable) -> None:
        better = table.cost < self.cost[table.fit.column]
        column = table.fit.column[better]
        self.cost[column] = table.cost[better]
        self._table[column] = number
        label_count = table.schema.cells.count(BY_LABEL)
        words = self._block.word_count[column] - label_count + 1.0
        self._words[column] = table.fit.copies[better] * words

    def _size(self) -> float:
        """Return the modelled bytes of the current tables and slots (RR-4089, section 3.1)."""
        size = WORD_BYTES * float(self._words @ self._weight)
        for number, table in enumerate(self.chosen):
            mine = self._table[table.fit.column] == number
            entries = float(table.fit.copies[mine] @ self._weight[table.fit.column[mine]])
            size += table_bytes(entries, table.model.key_count, table.model.radix)
        return size

    def _offer_groups(self) -> None:
        """Queue the sets of ways that clauses have: all of them where they are few, else up to pairs."""
        groups = all_groups(self._can > 0, GROUPS_MAX, SCHEMA_ATTRIBUTES_MAX)
        if groups is not None:
            for group in groups:
                self._offer([self._way_of[row] for row in group])
            return
        self._nearly = NEARLY
        for row, way in self._way_of.items():
            self._offer([way])
            column = np.flatnonzero(self._block.nu[row])
            self._offer_extensions([way], column, self._block.nu[row][column].astype(np.float64))
        for table in self.chosen:
            self._offer_extensions(schema_rows(table.schema), table.fit.column, table.fit.nu)

    def _offer_extensions(self, ways: list[int], column: I8, nu: F8) -> None:
        """Queue a set of ways with one more each, at a quick estimate of the value.

        Parameters
        ----------
        ways : list of int
            Ascending.
        column : int64[m]
            Clauses of the sample that have all of them.
        nu : float64[m]
        """
        if len(ways) >= SCHEMA_ATTRIBUTES_MAX or not len(column):
            return
        constants, weight = self._constants, self._weight[column]
        cost = self.cost[column]
        pays = self._can[:, column] @ (cost * weight).astype(np.float32)
        for way in ways:
            pays[self._attribute_of == way >> 1] = 0.0
        rows = np.flatnonzero(pays > constants.table_ns)
        if not len(rows):
            return
        with_row = self._block.nu[rows].take(column, axis=1)
        has_row = with_row > 0.0
        label_count = sum(1 for way in ways if not way & 1)
        known = [self._sampled.row_of[way] for way in ways]
        key_count = float(np.prod(self._sampled.distinct[known])) * self._sampled.distinct[rows]
        radix = float(np.prod(self._sampled.radix[known])) * self._sampled.radix[rows]
        clusters = np.maximum(key_count, 1.0) * self._sampled.shapes
        load = np.maximum(has_row.astype(np.float32) @ weight.astype(np.float32) / clusters, 1e-9)
        levels, level = np.unique(np.rint(np.log2(load)), return_inverse=True)
        entry_ns = np.array(
            [checking_of(self._block, column, label_count, 2.0**one, constants) for one in levels.tolist()]
        )
        # These matrices are large and only order the queue, so they are single floats and change in place.
        gain = (entry_ns * nu).astype(np.float32)[level.reshape(-1)]
        gain *= with_row
        np.subtract(cost.astype(np.float32), gain, out=gain)
        moves = ((gain > 0.0) & has_row).astype(np.float32)
        gain *= moves
        added_words = self._block.word_count[column] - label_count - self._words[column]
        gained = gain @ weight.astype(np.float32)
        entries, words = (moves @ one.astype(np.float32) for one in (weight, weight * added_words))
        is_cell = np.array([self._way_of[row] & 1 for row in rows.tolist()], bool)
        words += np.where(is_cell, entries, 0.0)
        for at, row in enumerate(rows.tolist()):
            if (schema := self._new_schema([*ways, self._way_of[row]])) is None:
                continue
            added = WORD_BYTES * float(words[at])
            added += table_bytes(float(entries[at]), float(key_count[at]), float(radix[at]))
            benefit = float(gained[at]) - self._least_overhead(schema)
            self._push(TableValue(benefit, added), schema, -1)

    def _least_overhead(self, schema: TableSchema) -> float:
        """Return a table's overhead as if its attributes were independent and had one value."""
        present = self._sampled.problem.present[list(schema.attributes)]
        probes = 1.5 ** sum(schema.cells)
        probe_ns = self._constants.probe_of(len(schema.attributes), sum(schema.cells))
        return float(self._constants.table_ns * present.min() + np.prod(present) * probes * probe_ns)

    def _new_schema(self, ways: list[int]) -> TableSchema | None:
        """Return the schema of some ways when it may be a table and was not offered before."""
        ordered = sorted(ways)
        schema = TableSchema(tuple(way >> 1 for way in ordered), tuple(way & 1 for way in ordered))
        is_slot = len(ordered) == 1 and schema.cells[0] == BY_LABEL
        if is_slot or len(set(schema.attributes)) < len(ordered) or schema in self._seen:
            return None
        self._seen.add(schema)
        return schema

    def _offer(self, ways: list[int]) -> None:
        """Queue a schema once, with its present value."""
        schema = self._new_schema(ways)
        if schema is not None and (found := self.evaluate(schema)) is not None:
            self._push(found[0], schema, len(self.chosen))

    def _install(self, table: ChosenTable) -> None:
        self._move(len(self.chosen), table)
        if self._nearly < 1.0:
            self._offer_extensions(schema_rows(table.schema), table.fit.column, table.fit.nu)

    def _take_out(self) -> int:
        """Take out tables that cost more than they save beside the others; return how many."""
        before = len(self.chosen)
        share = 1.0
        while self.chosen:
            saving = self._savings()
            order = np.argsort(saving)
            losing = order[saving[order] < 0.0]
            if not len(losing):
                break
            kept, cost = self.chosen, self.total_cost
            out = set(losing[: max(1, int(len(losing) * share))].tolist())
            self.chosen = [table for number, table in enumerate(kept) if number not in out]
            self._place()
            if self.total_cost > cost or self.size_bytes > self._max_bytes:
                self.chosen = kept
                self._place()
                if len(out) == 1:
                    break
                share /= 2.0
        return before - len(self.chosen)

    def _savings(self) -> F8:
        """Return per table what the cost would rise by without it (negative: it would fall)."""
        number_of = [np.full(len(table.cost), number) for number, table in enumerate(self.chosen)]
        everyone: I8 = np.arange(len(self.cost))
        column = np.concatenate([everyone, *(table.fit.column for table in self.chosen)])
        cost = np.concatenate([self._block.cost, *(table.cost for table in self.chosen)])
        number = np.concatenate([np.full(len(everyone), -1), *number_of])
        order = np.lexsort((cost, column))
        first = np.searchsorted(column[order], everyone)
        second = np.minimum(first + 1, len(order) - 1)
        has_second = column[order[second]] == everyone
        rise = np.where(has_second, cost[order[second]] - cost[order[first]], 0.0)
        best = number[order[first]]
        rise *= self._weight
        saved = np.bincount(best[best >= 0], rise[best >= 0], minlength=len(self.chosen))
        overhead = np.array([table.model.overhead_ns for table in self.chosen])
        return np.asarray(saved - overhead)
