"""Appends the rows of matching entries to the output.

Small sections of common shapes are checked and emitted in one branch-free pass. Candidates that passed a
block prefilter (see `prefilter`) are emitted later, after their exact check.
"""

from pubsub_cluster.base.arrays import I4, U1
from pubsub_cluster.shm.index.blob import (
    BYTE_MAX,
    COLUMN_FIRST,
    COLUMN_LAST,
    COLUMN_WIDE,
    HALF_MAX,
    MANY_CLAUSES,
)
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.matching.arguments import Emitter, LiteralInputs
from pubsub_cluster.workers.kernels.matching.check import program_holds
from pubsub_cluster.workers.kernels.matching.prefilter import deferred_holds
from pubsub_cluster.workers.kernels.matching.uniform import uniform_parts
from pubsub_cluster.workers.kernels.scalars import int64, uint8
from pubsub_cluster.workers.kernels.tables import Blobs, Index, Prefilters, Survivors


@leaf
def emit_rows(
    found: int,
    targets: int,
    blob: I4,
    survivor: I4,
    emitter: Emitter,
    inputs: LiteralInputs,
    stamp: int,
    out: tuple[I4, int],
) -> int:
    """Append the rows of `found` survivors to `out` = (rows, count), deduplicating and running programs.

    Returns the new count. If it exceeds the array's length, the excess rows were not written.
    """
    out_row, count = out
    row_many, row_stamp, programs, program_stamp, once_from = emitter
    for at in range(found):
        row = blob[Index(targets + survivor[Index(at)])]
        if row < 0:
            program = ~row
            if program_stamp[program] == stamp:
                continue
            program_stamp[program] = stamp
            if not program_holds(program, programs, inputs):
                continue
            row = programs.program_row[program]
        elif once_from <= MANY_CLAUSES and row_many[Index(row)] >= once_from:
            if row_stamp[Index(row)] == stamp:
                continue
            row_stamp[Index(row)] = stamp
        if count < out_row.shape[0]:
            out_row[Index(count)] = row
        count += 1
    return count


@leaf
def emit_unique(found: int, targets: int, blob: I4, survivor: I4, out: tuple[I4, int]) -> int:
    """Like `emit_rows`, for rows that need no deduplication."""
    out_row, count = out
    for at in range(min(found, out_row.shape[0] - count)):
        out_row[Index(count + at)] = blob[Index(targets + survivor[Index(at)])]
    return count + found


@leaf
def emit_uniform(
    start: int, entry_count: int, label: int, blobs: Blobs, out: tuple[I4, int]
) -> tuple[int, int]:
    """Check and emit a small section with one uniform column on a single-valued attribute.

    `out` must have capacity for every entry, since items past the new count are overwritten. Returns the new
    count and the position of the first target.
    """
    out_row, count = out
    code, common, data, targets = uniform_parts(start + 1, entry_count, blobs.word)
    has_first, has_last = (code & COLUMN_FIRST) != 0, (code & COLUMN_LAST) != 0
    if (not has_first and label < common) or (not has_last and label > common):
        return count, targets
    step = entry_count if has_first and has_last else 0
    is_wide = (code & COLUMN_WIDE) != 0
    top = HALF_MAX if is_wide else BYTE_MAX
    least = label if has_first else top - label
    greatest = top - label if has_last else least
    data = 2 * data if is_wide else 4 * data
    for at in range(data, data + entry_count):
        out_row[Index(count)] = blobs.word[Index(targets + at - data)]
        if is_wide:
            first, last = int64(blobs.half[Index(at)]), int64(blobs.half[Index(at + step)])
        else:
            first, last = int64(blobs.byte[Index(at)]), int64(blobs.byte[Index(at + step)])
        count += 1 if (first <= least) & (last <= greatest) else 0
    return count, targets


@leaf
def emit_flags(
    start: int, shape: tuple[int, int], blob: I4, flag: U1, out: tuple[I4, int]
) -> tuple[int, int]:
    """Like `emit_uniform`, for at most four entries with only flag columns. `shape` is (entries, columns).

    The entry count is unpredictable, so four entries are always read, repeating the last one if necessary.
    """
    entry_count, columns = shape
    out_row, count = out
    first = start + 1
    second = first + min(1, entry_count - 1)
    third = first + min(2, entry_count - 1)
    fourth = first + entry_count - 1
    holds = uint8(1), uint8(entry_count > 1), uint8(entry_count > 2), uint8(entry_count > 3)
    at = int64(0)
    for _ in range(columns):
        holds = (
            holds[0] & flag[Index(blob[Index(first + at)])],
            holds[1] & flag[Index(blob[Index(second + at)])],
            holds[2] & flag[Index(blob[Index(third + at)])],
            holds[3] & flag[Index(blob[Index(fourth + at)])],
        )
        at += entry_count
    out_row[Index(count)] = blob[Index(first + at)]
    count += holds[0]
    out_row[Index(count)] = blob[Index(second + at)]
    count += holds[1]
    out_row[Index(count)] = blob[Index(third + at)]
    count += holds[2]
    out_row[Index(count)] = blob[Index(fourth + at)]
    count += holds[3]
    return int64(count), int64(first + at)


@leaf
def emit_column(start: int, entry_count: int, blob: I4, flag: U1, out: tuple[I4, int]) -> tuple[int, int]:
    """Append the rows of a section with one flag column; as `emit_uniform`."""
    out_row, count = out
    targets = start + 1 + entry_count
    for at in range(start + 1, targets):
        out_row[Index(count)] = blob[Index(at + entry_count)]
        count += flag[Index(blob[Index(at)])]
    return int64(count), int64(targets)


@leaf
def emit_columns(
    start: int, shape: tuple[int, int], blob: I4, flag: U1, survivor: I4, out: tuple[I4, int]
) -> tuple[int, int]:
    """Like `emit_flags`, for any number of entries and at least two flag columns."""
    entry_count, columns = shape
    out_row, count = out
    at = start + 1
    targets = at + columns * entry_count
    kept = int64(0)
    for entry in range(entry_count):
        survivor[Index(kept)] = entry
        kept += flag[Index(blob[Index(at + entry)])]
    for _ in range(2, columns):
        at += entry_count
        left = int64(0)
        for number in range(kept):
            entry = survivor[Index(number)]
            survivor[Index(left)] = entry
            left += flag[Index(blob[Index(at + entry)])]
        kept = left
    at += entry_count
    for number in range(kept):
        entry = survivor[Index(number)]
        out_row[Index(count)] = blob[Index(targets + entry)]
        count += flag[Index(blob[Index(at + entry)])]
    return int64(count), int64(targets)


@routine
def emit_deferred(
    deferred: int,
    blobs: Blobs,
    emitter: Emitter,
    inputs: LiteralInputs,
    checking: tuple[Survivors, Prefilters],
    out: tuple[I4, int, int],
) -> int:
    """Check the `deferred` prefilter candidates exactly and emit the matches; return the new row count."""
    out_row, count, stamp = out
    kept, prefilters = checking
    _, facts, entry_label = inputs
    kept.survivor[0] = 0
    for number in range(deferred):
        if deferred_holds(number, blobs, facts, entry_label, prefilters):
            target = prefilters.target_at[Index(number)]
            one = int64(1)
            count = emit_rows(
                one, target, blobs.word, kept.survivor, emitter, inputs, stamp, (out_row, count)
            )
    return count
