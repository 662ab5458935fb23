"""Divides a task's rows into groups of whole buckets, and their events into pieces that fit into memory.

Spark limits only the rows of a batch, but a decision takes memory for each match and each alert. The order of
a group's events is known only once all of them have arrived, so a large group waits in a file.
"""

import mmap
import os
import tempfile
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import IO

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.grouping import run_starts
from pubsub_cluster.pipeline.keyed.event_rows import BUCKET, HASH, LANE, MATCHES, RANK, SCALE
from pubsub_cluster.pipeline.keyed.records import OPEN, VALUE, WRITTEN_BY
from pubsub_cluster.pipeline.matching.result_rows import ID_COLUMN, KEY_COLUMN

PIECE_SIZE_BYTES = 2 << 20
"""Spark counts the rows of a batch, but a decision takes memory for each match and alert."""
PIECES_IN_MEMORY = 3


class Group:
    """The rows of some buckets. Their order is known only at the end, so many events wait in a file."""

    def __init__(self, schema: pa.Schema, files: ExitStack) -> None:
        self._schema, self._files, self._size_bytes = schema, files, 0
        self._stored, self._positions = list[pa.RecordBatch](), list[pa.RecordBatch]()
        self._sizes = list[I8]()
        self._events: list[pa.RecordBatch | int] = []  # or where they begin in the file
        self._file: IO[bytes] | None = None

    def add(self, batch: pa.RecordBatch) -> None:
        """Take further rows."""
        events = batch.filter(batch[HASH].is_valid())
        self._stored.append(batch.select([BUCKET, VALUE, OPEN, WRITTEN_BY]).filter(batch[HASH].is_null()))
        self._positions.append(events.select([HASH, LANE, SCALE, RANK, ID_COLUMN, KEY_COLUMN]))
        of_matches = pc.binary_length(events[MATCHES]).to_numpy().astype(np.int64)
        self._sizes.append(of_matches + (events.nbytes - of_matches.sum()) // max(len(events), 1))
        self._size_bytes += events.nbytes
        if self._size_bytes <= PIECES_IN_MEMORY * PIECE_SIZE_BYTES:
            self._events.append(events)
            return
        if self._file is None:
            folder = os.environ.get("SPARK_LOCAL_DIRS", "").partition(",")[0] or None
            self._file = self._files.enter_context(tempfile.TemporaryFile(dir=folder))  # noqa: SIM115
        self._events.append(self._file.tell())
        self._file.write(events.serialize())
        self._file.flush()

    def stored(self) -> pa.RecordBatch:
        """Return the newest row of the state for each bucket that has one."""
        rows = _joined(self._stored)
        order = np.lexsort((-rows[WRITTEN_BY].to_numpy(), buckets := rows[BUCKET].to_numpy()))
        return rows.take(order[np.unique(buckets[order], return_index=True)[1]])

    def positions(self) -> pa.RecordBatch:
        """Return what `in_order` needs of the events, and their ids and keys."""
        return _joined(self._positions)

    def pieces(self, order: I8) -> Iterator[tuple[I8, pa.RecordBatch]]:
        """Yield consecutive indices into an order of events, with those events; at least once."""
        cuts = run_starts(np.concatenate(self._sizes)[order].cumsum() // PIECE_SIZE_BYTES)[1:]
        firsts = np.cumsum([0, *map(len, self._sizes)])
        for places in np.split(np.arange(len(order)), cuts if self._file else []):
            wanted = np.sort(order[places])
            bounds = wanted.searchsorted(firsts)
            parts = [
                self._read(at).take(wanted[bounds[at] : bounds[at + 1]] - firsts[at])
                for at in np.diff(bounds).nonzero()[0].tolist() or [0]
            ]
            yield places, _joined(parts).take(wanted.searchsorted(order[places]))

    def _read(self, at: int) -> pa.RecordBatch:
        if not isinstance(found := self._events[at], int):
            return found
        assert self._file is not None
        # A mapping of its own, which goes with the batch, or the whole file would count as resident memory.
        mapped = pa.py_buffer(mmap.mmap(self._file.fileno(), 0, access=mmap.ACCESS_READ))
        return pa.ipc.read_record_batch(mapped[found:], self._schema)


def groups_of(batches: Iterable[pa.RecordBatch]) -> Iterator[Group]:
    """Take rows that are sorted by bucket. A group can be used until the next is asked for."""
    group, last = None, None
    with ExitStack() as files:
        for batch in _slices(batches):
            buckets = batch[BUCKET].to_numpy()
            if group is not None and last != buckets[-1]:
                group.add(batch[: (cut := buckets.searchsorted(buckets[-1]))])
                yield group
                files.close()
                group, batch = None, batch[cut:]
            group, last = group or Group(batch.schema, files), buckets[-1]
            group.add(batch)
        if group is not None:
            yield group


def _slices(batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    for batch in filter(len, batches):
        step = max(len(batch) * PIECE_SIZE_BYTES // batch.nbytes, 1)
        yield from (batch.slice(first, step) for first in range(0, len(batch), step))


def _joined(batches: list[pa.RecordBatch]) -> pa.RecordBatch:
    [whole] = pa.Table.from_batches(batches).combine_chunks().to_batches() or batches[:1]
    return whole
