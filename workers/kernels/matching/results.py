"""Merges the shards' matches, and writes them with the replies' bodies as `shm.buffers.results` describes.

A row may match in several shards, so the merge also removes repeats. The bodies are written in their wire
format, so the coordinator can send a reply without looking at its matches.
"""

from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U1, U8
from pubsub_cluster.shm.buffers.results import (
    ALL_OWNERS,
    COUNTS,
    DIRECTORY_WORDS,
    HANDLES_AND_IDS,
    NO_BODY,
    PLAN_WORDS,
    TOO_LARGE,
)
from pubsub_cluster.workers.kernels._jit import kernel, leaf
from pubsub_cluster.workers.kernels.prefetch import prefetch
from pubsub_cluster.workers.kernels.scalars import int64, uintp

PREFETCH_AHEAD = 16  # matches


class ReplyColumns(NamedTuple):
    """The catalogue columns that replies are made of."""

    handle: U8
    owner: I4
    id_start: npt.NDArray[np.uint32]
    id_text: U1


class Output(NamedTuple):
    """One buffer under three types."""

    words: I8
    halves: I4
    text: U1


@kernel
def merge_shards(starts: I8, rows: I4, handle: U8, cursors: I8, out: tuple[I8, I4]) -> None:
    """Merge each event's rows by handle, without repeats, into `out`: offsets and rows.

    `starts` holds the offsets into `rows` of one shard after the other; `cursors` has an item per shard.
    """
    offsets, merged = out
    stride, count = offsets.shape[0], 0
    offsets[0] = 0
    for event in range(stride - 1):
        for shard in range(cursors.shape[0]):
            cursors[shard] = starts[shard * stride + event]
        while True:
            best, best_row = -1, 0
            for shard in range(cursors.shape[0]):
                if cursors[shard] < starts[shard * stride + event + 1]:
                    row = rows[cursors[shard]]
                    if best < 0 or handle[row] < handle[best_row]:
                        best, best_row = shard, row
            if best < 0:
                break
            cursors[best] += 1
            if count == offsets[event] or merged[count - 1] != best_row:
                merged[count] = best_row
                count += 1
        offsets[event + 1] = count


@kernel
def write_result(
    offsets: I8, rows: I4 | I8, plan: I4, columns: ReplyColumns, buffer_bytes_max: int, out: Output
) -> int:
    """Return the size of the result in bytes. It is complete only if that fits `out`.

    A body that would have a buffer of more than `buffer_bytes_max` is left out.
    """
    words, event_count = out.words, offsets.shape[0] - 1
    match_count = offsets[event_count]
    offsets_at = 1 + DIRECTORY_WORDS * (plan.shape[0] // PLAN_WORDS)
    rows_at = offsets_at + event_count + 1
    at = rows_at + (match_count + 1) // 2
    if at <= words.shape[0]:
        words[0] = match_count
        for event in range(event_count + 1):
            words[offsets_at + event] = offsets[event]
        for match in range(match_count):
            out.halves[uintp(2 * rows_at + match)] = rows[uintp(match)]
    first = 0
    for number in range(plan.shape[0] // PLAN_WORDS):
        entry = PLAN_WORDS * number
        stop = first + int64(plan[entry])
        wanted = int64(plan[entry + 1]), int64(plan[entry + 2]), int64(plan[entry + 3])
        shown, id_bytes = measure_body(offsets[first], offsets[stop], rows, wanted, columns)
        is_too_large = wanted[0] > COUNTS and max(8 * (shown + 1), id_bytes) > buffer_bytes_max
        end = at if is_too_large else at + body_words(wanted[0], stop - first, shown, id_bytes)
        if end <= words.shape[0]:
            place = 1 + DIRECTORY_WORDS * number
            words[place] = TOO_LARGE if is_too_large else 8 * at
            words[place + 1], words[place + 2] = shown, id_bytes
            if end > at:
                words[end - 1] = 0  # the padding must not reveal an earlier result
                write_body((first, stop, shown, at), offsets, rows, wanted, columns, out)
        first, at = stop, end
    return 8 * at


@leaf
def measure_body(
    low: int, high: int, rows: I4 | I8, wanted: tuple[int, int, int], columns: ReplyColumns
) -> tuple[int, int]:
    """Return how many of ``rows[low:high]`` a reply shows, and the bytes of their ids."""
    kind, skip, owner = wanted
    if owner == ALL_OWNERS and kind != HANDLES_AND_IDS:
        return int64(high - low), int64(0)
    shown, id_bytes = int64(0), int64(0)
    for match in range(low, high):
        row = int64(rows[match])
        if owner == ALL_OWNERS or columns.owner[row] == owner:
            shown += 1
            if kind == HANDLES_AND_IDS:
                id_bytes += int64(columns.id_start[row + 1]) - int64(columns.id_start[row]) - skip
    return shown, id_bytes


@leaf
def body_words(kind: int, event_count: int, shown: int, id_bytes: int) -> int:
    """Return the size of a body in units of eight bytes."""
    if kind == NO_BODY:
        return int64(0)
    if kind == COUNTS:
        return event_count
    with_handles = event_count + 1 + shown
    return with_handles + shown + 1 + (id_bytes + 7) // 8 if kind == HANDLES_AND_IDS else with_handles


@leaf
def write_body(
    span: tuple[int, int, int, int],
    offsets: I8,
    rows: I4 | I8,
    wanted: tuple[int, int, int],
    columns: ReplyColumns,
    out: Output,
) -> None:
    """Write one body; `span` is its first and stop event, its match count and its first word."""
    first, stop, shown, at = span
    kind, skip, owner = wanted
    words = out.words
    handles_at = at + stop - first + 1
    id_offsets_at = handles_at + shown
    text_at = 8 * (id_offsets_at + shown + 1)
    count, size = int64(0), int64(0)
    words[at] = 0
    if kind == HANDLES_AND_IDS:
        words[id_offsets_at] = 0
    for event in range(first, stop):
        before = count
        if kind == COUNTS and owner == ALL_OWNERS:
            words[at + event - first] = offsets[event + 1] - offsets[event]
            continue
        for match in range(offsets[event], offsets[event + 1]):
            ahead = int64(rows[min(match + PREFETCH_AHEAD, rows.shape[0] - 1)])
            prefetch(columns.handle, ahead)
            if kind == HANDLES_AND_IDS:
                prefetch(columns.id_text, int64(columns.id_start[ahead]))
            row = int64(rows[match])
            if owner != ALL_OWNERS and columns.owner[row] != owner:
                continue
            if kind != COUNTS:
                words[handles_at + count] = int64(columns.handle[row])
            count += 1
            if kind == HANDLES_AND_IDS:
                for byte in range(int64(columns.id_start[row]) + skip, int64(columns.id_start[row + 1])):
                    out.text[uintp(text_at + size)] = columns.id_text[uintp(byte)]
                    size += 1
                words[id_offsets_at + count] = size
        if kind == COUNTS:
            words[at + event - first] = count - before
        else:
            words[at + event - first + 1] = count
