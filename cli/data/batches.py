"""Cuts what the reader yields into batches that fit a cluster's limits."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.cli.inputs import print_bad, print_note

if TYPE_CHECKING:
    from pubsub_cluster.readers import BadLine, Block, ReadOptions
    from pubsub_cluster.readers.reader import Inputs

OFFSET_SIZE_BYTES = 8
"""Size of one offset; a batch of n events stores n + 1 of them."""
BAD_LINES_HELD_MAX = 100_000
CELL_OVERHEAD_BYTES = 16
"""The most that a cell grows by when a table is encoded for the cluster."""


class Batch(NamedTuple):
    """Consecutive events of one file.

    Attributes
    ----------
    data : bytes, Payload, pyarrow.Table or PubSubError
        What `Client.publish` takes, or the reason why a single event could not be read.
    lines : sequence of int
        The line of each event; empty if the file has no lines to count.
    entries, unopened
        As in `Block`.
    """

    data: Any
    event_count: int
    lines: Sequence[int]
    path: str
    entries: Sequence[int | None] = ()
    unopened: str | None = None


class Batcher:
    """Reads batches of at most `events_max` events and `size_bytes_max`; a larger event comes alone."""

    def __init__(self, events_max: int, size_bytes_max: int) -> None:
        self._events_max = events_max
        self._size_bytes_max = size_bytes_max
        self._bad_lines: list[BadLine] = []
        self._bad_file: BadLine | None = None

    def read(
        self, given: Inputs, options: ReadOptions, convert: Callable[[bytes], bytes] | None = None
    ) -> Iterator[Batch]:
        """Yield batches, with `convert` applied to each line. No batch waits for a pipe.

        Raises
        ------
        EventError
            A file could not be read to its end; raised after all that could be read.
        """
        from pubsub_cluster.readers import Reader

        reader = Reader(given, options, on_bad=self._on_bad, on_note=print_note)
        for block in reader.blocks(tables=convert is None):
            if convert is not None:
                block.lines = list(map(convert, block.lines))
            yield from self._in_order(block)
        yield from map(_refused, self._bad_lines)
        if (bad := self._bad_file) is not None:
            bad.error.seen = bad.error.seen or bad.place
            raise bad.error

    def _on_bad(self, bad: BadLine) -> None:
        if len(self._bad_lines) == BAD_LINES_HELD_MAX:
            print_bad(self._bad_lines[0])
            raise EventError(
                "too many unreadable rows in one stretch of the file",
                limit=BAD_LINES_HELD_MAX,
                remedy="Correct the first one, shown above; the others probably have the same cause.",
            )
        if bad.line:
            self._bad_lines.append(bad)
        elif self._bad_file is None:
            self._bad_file = bad
        else:
            print_bad(bad)

    def _in_order(self, block: Block) -> Iterator[Batch]:
        """Put unreadable rows between their neighbours, so that every row keeps its event index."""
        pending, self._bad_lines = self._bad_lines, []
        yield from (_refused(bad) for bad in pending if bad.path != block.path)
        cut = self._line_batches if block.table is None else self._table_batches
        start = 0
        for bad in sorted((bad for bad in pending if bad.path == block.path), key=lambda bad: bad.line):
            stop = bisect_left(block.numbers, bad.line)
            if stop == len(block.numbers):
                self._bad_lines.append(bad)
                continue
            yield from cut(block, start, stop)
            yield _refused(bad)
            start = stop
        yield from cut(block, start, len(block.numbers))

    def _table_batches(self, block: Block, start: int, stop: int) -> Iterator[Batch]:
        while start < stop:
            rows = block.table[start : min(stop, start + self._events_max)]
            row_overhead_bytes = CELL_OVERHEAD_BYTES * rows.num_columns
            while len(rows) > 1 and rows.nbytes + len(rows) * row_overhead_bytes > self._size_bytes_max:
                rows = rows[: len(rows) // 2]
            yield _batch(block, rows, range(start, start + len(rows)))
            start += len(rows)

    def _line_batches(self, block: Block, start: int, stop: int) -> Iterator[Batch]:
        from pubsub_cluster.language.cells import RowLine
        from pubsub_cluster.protocol.batch.payload import pack_line, payload_from_documents

        has_cells = RowLine in map(type, some := block.lines[start:stop])

        def joined(lines: list[bytes]) -> Any:
            return payload_from_documents("msgpack", lines) if has_cells else b"\n".join([*lines, b""])

        lines: list[bytes] = []
        idxs: list[int] = []
        size_bytes = OFFSET_SIZE_BYTES
        for record_idx, line in enumerate(map(pack_line if has_cells else bytes.strip, some), start):
            if not line:
                continue
            line_bytes = len(line) + 1 + OFFSET_SIZE_BYTES
            if lines and (len(lines) == self._events_max or size_bytes + line_bytes > self._size_bytes_max):
                yield _batch(block, joined(lines), idxs)
                lines, idxs, size_bytes = [], [], OFFSET_SIZE_BYTES
            if not lines and line.startswith(b"["):  # the client would take the batch for an array
                error = EventError("the event is not a JSON object", seen=line[:80].decode(errors="replace"))
                yield _batch(block, error, [record_idx])
                continue
            lines.append(line)
            idxs.append(record_idx)
            size_bytes += line_bytes
        if lines:
            yield _batch(block, joined(lines), idxs)


def _batch(block: Block, data: Any, idxs: Sequence[int]) -> Batch:
    lines = [block.numbers[at] for at in idxs] if block.has_line_numbers else []
    entries = [block.entries[at] for at in idxs] if block.entries else []
    return Batch(data, len(idxs), lines, block.path, entries, block.unopened)


def _refused(bad: BadLine) -> Batch:
    return Batch(bad.error, 1, [bad.line], bad.path)
