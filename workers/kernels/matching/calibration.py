"""Microbenchmarks of the individual matching steps, on arrays too large for the caches.

Each mirrors a stage of `probe` or `check`, and `workers.calibration.measure` times it for the cost model.
They return a count so that the compiler cannot remove the work.
"""

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.shm.index.blob import LINE_WORDS
from pubsub_cluster.workers.kernels._jit import kernel
from pubsub_cluster.workers.kernels.matching.arguments import LiteralInputs
from pubsub_cluster.workers.kernels.matching.check import check_section
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.tables import Blobs, EventFacts, Survivors, Tests


@kernel
def skip_tables(digit: I4, way_count: int, table_part: I4, part_code: I4) -> int:
    """Visit every table for every event, skipping it because its second attribute is missing.

    Parameters
    ----------
    digit : int32[events * way_count]
        -1: missing.
    table_part : int32[tables + 1]
    part_code : int32[]
    """
    found = 0
    for event in range(digit.shape[0] // way_count):
        for table in range(table_part.shape[0] - 1):
            for part in range(table_part[table], table_part[table + 1]):
                if digit[event * way_count + part_code[part]] < 0:
                    break
                found += 1
    return found


@kernel
def probe_tables(
    digit: I4, way_count: int, table_part: I4, part_code: I4, multiplier: I8, area: I4, pending: I8
) -> int:
    """Compute and prefetch one key per table, then read the entries, all of which are empty.

    Parameters
    ----------
    digit : int32[events * way_count]
    table_part : int32[tables + 1]
    part_code, multiplier : int32[], int64[]
    area : int32[]
        A power of two of places for each table, of which there is a power of two.
    pending : int64[tables]
    """
    table_count = table_part.shape[0] - 1
    size = area.shape[0] // table_count
    found = 0
    for event in range(digit.shape[0] // way_count):
        for table in range(table_count):
            key = 0
            for part in range(table_part[table], table_part[table + 1]):
                key += digit[event * way_count + part_code[part]] * multiplier[part]
            pending[table] = table * size + (key & (size - 1))
            prefetch(area, pending[table])
        for table in range(table_count):
            if area[pending[table]] >= 0:
                found += 1
    return found


@kernel
def probe_cells(digit: I4, part_count: int, multiplier: I8, area: I4, key: I8) -> int:
    """Compute, prefetch and read the keys for all combinations of two adjacent cells per part.

    Parameters
    ----------
    digit : int32[tables * part_count]
        The upper one of the two cells; at least 1.
    part_count : int
    multiplier : int64[part_count]
    area : int32[]
        A power of two of places.
    key : int64[2 ** part_count]
    """
    found = 0
    mask = area.shape[0] - 1
    for first in range(0, digit.shape[0] - part_count + 1, part_count):
        count = 1
        key[0] = first
        for part in range(part_count):
            upper = digit[first + part]
            for option in range(1, -1, -1):
                step = (upper - option) * multiplier[part]
                for at in range(count):
                    key[option * count + at] = key[at] + step
            count *= 2
        for at in range(count):
            prefetch(area, key[at] & mask)
        for at in range(count):
            if area[key[at] & mask] >= 0:
                found += 1
    return found


@kernel
def visit_clusters(start: I8, blob: I4, flag: U1, group: int) -> int:
    """Prefetch `group` clusters at a time, then read the header and the only literal of each.

    Parameters
    ----------
    start : int64[n]
    blob : int32[]
    flag : uint8[]
    """
    found = 0
    for first in range(0, start.shape[0] - group + 1, group):
        for at in range(first, first + group):
            prefetch(blob, start[at])
        for at in range(first, first + group):
            entry_count = blob[start[at]]
            if entry_count > 0 and flag[blob[start[at] + 1]] != 0:
                found += 1
    return found


@kernel
def check_columns(column_count: int, blob: I4, flag: U1, survivor: I4) -> int:
    """Reduce all entries of one cluster by its columns, as `check.columns_hold` does.

    Parameters
    ----------
    blob : int32[]
        Column after column of literals.
    flag : uint8[]
    survivor : int32[entries]
    """
    entry_count = survivor.shape[0]
    count = 0
    for entry in range(entry_count):
        survivor[count] = entry
        count += 1 if flag[blob[entry]] != 0 else 0
    for column in range(1, column_count):
        kept = 0
        for number in range(count):
            entry = survivor[number]
            survivor[kept] = entry
            kept += 1 if flag[blob[column * entry_count + entry]] != 0 else 0
        count = kept
    return count


@kernel
def check_sections(
    start: I8, group: int, blobs: Blobs, inputs: tuple[Tests, EventFacts, I4], kept: Survivors
) -> int:
    """Prefetch and check the sections at `start`, `group` at a time; return how many entries match."""
    found = 0
    for first in range(0, start.shape[0] - group + 1, group):
        for at in range(first, first + group):
            prefetch(blobs.word, start[at])
            prefetch(blobs.word, start[at] + LINE_WORDS)
        for at in range(first, first + group):
            found += check_section(start[at], blobs, LiteralInputs(*inputs), kept)[0]
    return found
