"""Runs the kernels that merge the shards' matches and write a task's result (`shm.buffers.results`)."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX
from pubsub_cluster.shm.buffers.results import matches_of
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.workers.kernels._jit import FixedSignature
from pubsub_cluster.workers.kernels.matching import results as kernels

_merge_shards = FixedSignature(kernels.merge_shards)
_write_result = {size: FixedSignature(kernels.write_result) for size in (4, 8)}  # by the bytes of a row


def output_over(buffer: U1) -> kernels.Output:
    """Return a buffer, whose size is a multiple of eight, in the form that `ResultWriter.write` takes."""
    return kernels.Output(buffer.view(np.int64), buffer.view(np.int32), buffer)


class ResultWriter:
    """Writes results whose rows are those of one catalogue."""

    def __init__(self, catalogue: CatalogueReader) -> None:
        self._columns = kernels.ReplyColumns._make(
            frozen(getattr(catalogue.columns, name)) for name in kernels.ReplyColumns._fields
        )
        self._plan = b""
        self._plan_words: I4 = np.frombuffer(b"", np.int32)

    def merge(self, results: Sequence[bytes], event_count: int) -> tuple[I8, I4]:
        """Return the offsets and rows of the shards' results together. A row may be in several of them."""
        shards = [matches_of(result, event_count) for result in results]
        starts, total = [], 0
        for offsets, rows in shards:
            starts.append(offsets + total)
            total += len(rows)
        offsets, merged = out = np.empty(event_count + 1, np.int64), np.empty(total, np.int32)
        all_rows, cursors = np.concatenate([rows for _, rows in shards]), np.empty(len(shards), np.int64)
        _merge_shards(np.concatenate(starts), all_rows, self._columns.handle, cursors, out)
        return offsets, merged[: offsets.item(-1)]

    @fault_point("page.write")
    def write(self, offsets: I8, rows: I4 | I8, plan: bytes, out: kernels.Output) -> int:
        """Write a result if it fits, and return its size in bytes. The arrays must be writable."""
        if plan != self._plan:
            self._plan, self._plan_words = plan, np.frombuffer(plan, np.int32)
        write = _write_result[rows.itemsize].call
        size: int = write(offsets, rows, self._plan_words, self._columns, REPLY_FRAME_SIZE_BYTES_MAX, out)
        return size

    def warm_up(self) -> None:
        """Compile or load the kernels."""
        offsets, rows = self.merge([bytes(16)], 0)
        out = output_over(np.empty(16, np.uint8))
        for some in (rows, rows.astype(np.int64)):
            _write_result[some.itemsize](offsets, some, self._plan_words, self._columns, 0, out)
