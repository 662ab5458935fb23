"""Places clauses in tables by the planner's cost model, to check what a configuration costs."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I1, I4, I8
from pubsub_cluster.tuner.model.configuration import (
    BY_CELL,
    BY_LABEL,
    Configuration,
    Problem,
    TableSchema,
)
from pubsub_cluster.tuner.model.constants import DEFAULT_CONSTANTS, CostConstants
from pubsub_cluster.tuner.planner.assignment import (
    MATRIX_ITEMS_MAX,
    ClauseSample,
    model_table,
    sample_clauses,
)
from pubsub_cluster.tuner.planner.cost import (
    Block,
    TableModel,
    fit_table,
    make_block,
    schema_rows,
    table_cost,
)

TIE = 1e-6  # two places whose costs differ by a smaller share are equally good

BLOCK_CLAUSES_MAX = 1 << 18


class TableMembers(NamedTuple):
    """The clauses of one table.

    Attributes
    ----------
    clause : int64[m]
        Ascending.
    literal : int64[m, k]
        Position in `Problem.literal` of the literal that is looked up by each attribute of the schema.
    cell : int32[m, k]
        Its cell; -1 where the attribute is taken by label.
    """

    clause: I8
    literal: I8
    cell: I4


def assign_clauses(
    problem: Problem, configuration: Configuration, constants: CostConstants = DEFAULT_CONSTANTS
) -> tuple[TableMembers, ...]:
    """Return the members of every table; clauses that are in none are best off in their slot.

    Of equally good places each gets about the same number of clauses (example 3.1 of RR-4089).
    """
    tables, slices = configuration
    wanted = sorted({way for schema in tables for way in schema_rows(schema)})
    if not wanted or not problem.clause_count:
        return tuple(_no_members(len(schema.attributes)) for schema in tables)
    sampled = sample_clauses(problem, slices, constants, wanted)
    placed = [fit_table(sampled.block, sampled.rows(schema) or []) for schema in tables]
    models = [
        model_table(sampled, schema, fit, constants) for schema, fit in zip(tables, placed, strict=True)
    ]
    block_size = min(BLOCK_CLAUSES_MAX, max(MATRIX_ITEMS_MAX // len(wanted), 1))
    found: list[list[TableMembers]] = [[] for _ in tables]
    for first in range(0, problem.clause_count, block_size):
        clause = np.arange(first, min(first + block_size, problem.clause_count))
        block = make_block(problem, sampled.ways, clause, wanted, constants, sampled.slot_share)
        table_of = place_block(block, sampled, tables, models, constants)
        for table, members in enumerate(_members(problem, block, sampled, tables, table_of)):
            found[table].append(members)
    return tuple(
        TableMembers(*(np.concatenate(part) for part in zip(*pieces, strict=True))) for pieces in found
    )


def place_block(
    block: Block,
    sampled: ClauseSample,
    tables: Sequence[TableSchema],
    models: Sequence[TableModel],
    constants: CostConstants,
) -> I4:
    """Return the best table of every clause of a block, -1 for its slot."""
    best = block.cost.copy()
    table_of = np.full(len(best), -1, np.int32)
    ties: I1 = np.ones(len(best), np.int8)
    for table, (schema, model) in enumerate(zip(tables, models, strict=True)):
        fit = fit_table(block, sampled.rows(schema) or [])
        cost = table_cost(block, fit, schema.cells.count(BY_LABEL), model, constants)
        column, before = fit.column, best[fit.column]
        better = cost < before * (1.0 - TIE)
        tied = ~better & (cost <= before * (1.0 + TIE)) & (table_of[column] >= 0)
        best[column[better]] = cost[better]
        table_of[column[better]] = table
        ties[column[better]] = 1
        equal = column[tied]
        if len(equal):
            ties[equal] += ties[equal] < 100
            turn = equal[block.clause[equal] % ties[equal] == 0]
            table_of[turn] = table
    return table_of


def _members(
    problem: Problem, block: Block, sampled: ClauseSample, tables: Sequence[TableSchema], table_of: I4
) -> list[TableMembers]:
    """Return the members among a block's clauses, table by table."""
    order = np.argsort(table_of, kind="stable")
    bounds = np.searchsorted(table_of[order], np.arange(len(tables) + 1))
    start = problem.clause_start[block.clause]
    members = []
    for table, schema in enumerate(tables):
        column = order[bounds[table] : bounds[table + 1]]
        if not len(column):
            members.append(_no_members(len(schema.attributes)))
            continue
        rows = sampled.rows(schema) or []
        literal = np.stack([start[column] + block.literal[row][column] for row in rows], axis=1)
        cell = sampled.ways.cell[problem.literal[literal] >> 1]
        cell = np.where(np.array(schema.cells) == BY_CELL, cell, -1).astype(np.int32)
        members.append(TableMembers(block.clause[column], literal, cell))
    return members


def _no_members(width: int) -> TableMembers:
    return TableMembers(np.zeros(0, np.int64), np.zeros((0, width), np.int64), np.zeros((0, width), np.int32))
