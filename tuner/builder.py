"""Builds a complete layout from a catalogue snapshot. The same input gives the same bytes.

1. Collect the live rows, sorted by handle.
2. Build code spaces and label tests for the predicates in use.
3. Choose the tables, and place each clause in a table or a slot.
4. Pack the entries (key or slot, residuals, target) into sections and assign them to partitions.

All steps are vectorised; Python loops only over distinct strings, tables and Boolean programs. Each build
packs everything anew, because at the tuner's low priority, incremental packing does not improve the clients'
latency.
"""

import itertools
from collections.abc import Callable
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import unexpired, without_distant
from pubsub_cluster.shm.catalogue.rows import live_rows
from pubsub_cluster.shm.index.blob import MANY_CLAUSES, MANY_KEYS
from pubsub_cluster.shm.index.layout import LayoutArrays, freeze_layout, layout_info
from pubsub_cluster.system.memory import release_memory
from pubsub_cluster.tuner.model.access import program_clauses
from pubsub_cluster.tuner.model.configuration import Configuration, check_configuration
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.model.entries import Bools
from pubsub_cluster.tuner.model.programs import step_programs
from pubsub_cluster.tuner.model.source import Clauses, Source
from pubsub_cluster.tuner.model.tables import (
    find_lookup,
    map_cells,
    part_codes,
    radices,
)
from pubsub_cluster.tuner.model.work import BuildInput, prepare
from pubsub_cluster.tuner.packing.clusters import BlobWriter, Sections, partition_clusters
from pubsub_cluster.tuner.packing.pack import TablePacker, residual_order
from pubsub_cluster.tuner.packing.placement import clauses_by_table, literal_costs, place_clauses
from pubsub_cluster.tuner.packing.slots import pack_slots
from pubsub_cluster.tuner.planner.choice import choose_tables
from pubsub_cluster.tuner.statistics.selectivity import EventStatistics

PARTITION_COUNT = 64


Chooser = Callable[[BuildInput, CostConstants | None, int | None], Configuration]


class _Indexed(NamedTuple):
    """The columns of tables, slots and blob, and which rows can be reached more than once."""

    columns: dict[str, np.ndarray]
    row_many: U1
    entry_count_max: int
    has_fronts: bool


def build_layout(
    catalogue: CatalogueReader,
    counts: CatalogueCounts,
    version: int,
    sample: EventStatistics | None,
    generation: int,
    partition_count: int = PARTITION_COUNT,
    configuration: Configuration | Chooser | None = None,
    constants: CostConstants | None = None,
    max_bytes: int | None = None,
    now_us: int = INT64_MIN,
    horizon_us: int = INT64_MAX,
) -> LayoutArrays:
    """Build a layout of all rows below ``counts.rows`` that are not removed at `version`.

    Parameters
    ----------
    catalogue : CatalogueReader
    counts : CatalogueCounts
        The catalogue's counts at the snapshot.
    version : int
        Rows removed at this version or before are left out.
    sample : EventStatistics, optional
        For estimates: a sample of events, or `tuner.statistics.frequencies`. Without one all constants of an
        attribute are taken as equally likely.
    generation : int
    partition_count : int
    configuration : Configuration or callable, optional
        The tables, or a function of (work, constants, max_bytes) that chooses them (`tuner.planner.live`).
        Defaults to the greedy algorithm.
    constants : CostConstants, optional
        Cost model constants measured on this machine.
    max_bytes : int, optional
        Size limit for the tables and clusters that the greedy algorithm chooses.
    now_us : int, optional
        Rows that have expired by then are left out, so the layout must not be used for an earlier time.
    horizon_us : int, optional
        Rows whose validity begins then or later may be left out; see `LayoutView.complete_until_us`.

    Returns
    -------
    LayoutArrays
        Read-only arrays in private memory.
    """
    rows = unexpired(
        catalogue.columns, counts.windows, live_rows(catalogue.columns, counts.rows, version), now_us
    )
    rows, complete_until_us = without_distant(catalogue.columns, counts.windows, rows, horizon_us)
    work = prepare(catalogue, counts, version, sample, rows)
    source, spaces, tests, predicates = work.source, work.spaces, work.tests, work.predicates
    chosen = _choose(work, configuration, constants, max_bytes)
    indexed = _index(work, chosen, partition_count)
    bits = predicates.catalogue[predicates.point_count : predicates.slotted_count]
    program_start, program_code = step_programs(
        work.program_code, source.program_start, work.ways.probability
    )
    return freeze_layout(
        LayoutArrays(
            info=layout_info(
                generation,
                version,
                counts,
                indexed.entry_count_max,
                predicates.flag_count,
                indexed.has_fronts,
                complete_until_us,
            ),
            attribute_catalogue=work.attribute_id,
            **spaces._asdict(),
            row_catalogue=source.row_catalogue,
            row_many=indexed.row_many,
            predicate_test=work.stored_tests(),
            set_start=tests.set_start,
            set_label=tests.set_label,
            bit_catalogue=bits,
            attribute_point=predicates.attribute_point,
            point_base=predicates.point_base,
            label_point=predicates.label_point,
            flag_base=predicates.flag_lists.base,
            flag_start=predicates.flag_lists.start,
            flag_test=predicates.flag_lists.test,
            program_start=program_start,
            program_code=program_code,
            program_row=source.program_row.astype(np.int32),
            computed=work.computed,
            prepared=np.zeros(0, np.uint8),
            **indexed.columns,
        )
    )


def _choose(
    work: BuildInput,
    given: Configuration | Chooser | None,
    constants: CostConstants | None,
    max_bytes: int | None,
) -> Configuration:
    """Choose the tables; `given` as in `build_layout`."""
    if isinstance(given, Configuration):
        chosen = given
    elif given is not None:
        chosen = given(work, constants, max_bytes)
    else:
        known = (work.spaces, work.predicates, work.ways, work.statistics)
        chosen = choose_tables(work.source.clause_count, work.clauses, *known, constants, max_bytes)
    check_configuration(chosen, np.diff(work.spaces.label_start))
    return chosen


def _index(
    work: BuildInput,
    configuration: Configuration,
    partition_count: int,
) -> _Indexed:
    """Place and pack all clauses, and assemble the index columns."""
    tables = _order_tables(configuration, work)
    row_once = _rows_of_one_clause(work.source)
    rows = RowTally(len(row_once))
    packer, clusters = _pack(work, configuration, tables, partition_count, row_once, rows)
    ways, blob = work.ways, packer.blob
    partition, cost = partition_clusters(clusters, ways.slot_probability, packer.partition_cost)
    access_start = np.zeros(len(ways.slot_probability) + 1, np.int32)
    np.cumsum(np.bincount(clusters.key, minlength=len(ways.slot_probability)), out=access_start[1:])

    slices = [configuration.slices(a) for a in range(work.spaces.attribute_count)]
    anchors = np.array([table.anchor for table in tables], np.int64)
    hanging = np.bincount(anchors, minlength=work.spaces.attribute_count)
    columns = {
        **packer.finish()._asdict(),
        "slice_start": _starts([len(first) for first in slices]),
        "slice_label": np.concatenate([np.zeros(0, np.int64), *slices]).astype(np.int32),
        "attribute_table": _starts(hanging.tolist()),
        "table_part": _starts([len(table.codes) for table in tables]),
        "part_code": np.array([code for table in tables for code in table.codes], np.int32),
        "part_multiplier": packer.multipliers(),
        "access_start": access_start,
        "cluster_start": clusters.start,
        "cluster_partition": partition,
        "cluster_attribute": ways.slot_attribute[clusters.key],
        "cluster_blob": blob.words,
        "partition_cost": cost,
    }
    row_many = np.where(row_once, np.uint8(MANY_KEYS), np.uint8(MANY_CLAUSES))
    row_many *= rows.again
    return _Indexed(columns, row_many, blob.entry_count_max, blob.has_fronts)


class _Table(NamedTuple):
    """A table to pack: its anchor attribute, and the code and radix of each key part."""

    anchor: int
    codes: list[int]
    radix: list[int]


def _order_tables(configuration: Configuration, work: BuildInput) -> list[_Table]:
    """Sort tables by their anchor: the attribute present in the fewest events."""
    present = work.statistics.present
    tables = []
    for schema in configuration.tables:
        anchor = min(schema.attributes, key=lambda a: (present[a], a))
        tables.append(_Table(anchor, part_codes(schema), radices(schema, work.predicates, configuration)))
    return sorted(tables)


def _pack(
    work: BuildInput,
    configuration: Configuration,
    tables: list[_Table],
    partition_count: int,
    row_once: Bools,
    rows: RowTally,
) -> tuple[TablePacker, Sections]:
    """Place and pack the clauses; return the table packer and the slots' sections."""
    predicates, ways = work.predicates, work.ways
    cells = map_cells(work.spaces, predicates, configuration, work.statistics.label)
    lookup = find_lookup(predicates, ways, cells)
    codes = [table.codes for table in tables]
    prices = literal_costs(codes, predicates, lookup, ways)
    by_table = clauses_by_table(place_clauses(work.clauses, work.source.clause_count, prices), len(codes))
    del prices

    order = residual_order(predicates, ways)
    blob = BlobWriter(4 * work.source.clause_count + 1024)
    packer = TablePacker(predicates, ways, lookup, cells, order, partition_count, blob, row_once)
    release_memory()  # otherwise freed temporaries outgrow the layout itself
    for table in tables:
        mine = by_table.pop()
        row = work.source.rows_of(mine)
        rows.add(packer.add(work.clauses(mine), row, table.codes, table.radix))
        release_memory()
    mine = by_table.pop()
    row = work.source.rows_of(mine)
    clauses, program = _with_programs(work.clauses(mine), work)
    is_only = np.append(row_once[row], np.zeros(len(program), bool))
    slots = pack_slots(clauses, np.append(row, ~program), is_only, (predicates, ways, order), blob)
    rows.add(np.append(row, row[slots.is_repeated[: len(row)]]))
    return packer, slots.clusters


class RowTally:
    """Tracks which rows have more than one entry.

    Attributes
    ----------
    again : bool[R]
    """

    def __init__(self, row_count: int) -> None:
        self.again = np.zeros(row_count, bool)
        self._seen = np.zeros(row_count, bool)

    def add(self, row: I4) -> None:
        """Count the rows of some entries."""
        ordered = np.sort(row)
        self.again[ordered[1:][ordered[1:] == ordered[:-1]]] = True
        self.again[row[self._seen[row]]] = True
        self._seen[row] = True


def _rows_of_one_clause(source: Source) -> Bools:
    """Return which rows have one clause; clauses are in the order of rows."""
    if source.clause_row is None:
        return np.broadcast_to(np.True_, len(source.row_catalogue))
    row = source.clause_row
    single = np.ones(len(row), bool)
    again = row[1:] == row[:-1]
    single[1:] &= ~again
    single[:-1] &= ~again
    found = np.zeros(len(source.row_catalogue), bool)
    found[row[single]] = True
    return found


def _starts(counts: list[int]) -> I4:
    return np.cumsum([0, *counts]).astype(np.int32)


def _with_programs(clauses: Clauses, work: BuildInput) -> tuple[Clauses, I4]:
    """Append the clauses under which programs are filed; also return the program of each of those."""
    codes, starts = work.program_code.tolist(), work.source.program_start.tolist()
    found = [program_clauses(codes[first:stop], work.ways) for first, stop in itertools.pairwise(starts)]
    program = np.repeat(np.arange(len(found), dtype=np.int32), [len(mine) for mine in found])
    if not found:
        return clauses, program
    added = [clause for mine in found for clause in mine]
    size = np.append(np.diff(clauses.start), np.fromiter(map(len, added), np.int64))
    literal = np.append(clauses.literal, np.fromiter(itertools.chain.from_iterable(added), np.int32))
    owner = np.repeat(np.arange(len(size), dtype=np.int32), size)
    return Clauses(np.append(0, np.cumsum(size)), literal, owner), program
