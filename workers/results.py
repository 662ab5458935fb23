"""Runs the kernels that merge the shards' matches and write a task's result (`shm.buffers.results`).

With several shards, each shard returns only rows, and one more task merges them and writes the replies. That
costs a round trip, but keeps this work for each match in a kernel, outside the coordinator. A result that
does not fit the worker's result slot is passed on in several pages.
"""

from collections.abc import Sequence

import numpy as np

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.base.deadline import check_matches
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX
from pubsub_cluster.shm.buffers.result_slots import ResultSlots
from pubsub_cluster.shm.buffers.results import matches_of
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.memory import COPIED_BYTES_MAX, untouched_zeros
from pubsub_cluster.workers.kernels._jit import FixedSignature, uncompiled
from pubsub_cluster.workers.kernels.matching import results as kernels
from pubsub_cluster.workers.messages import Task

_merge_shards = FixedSignature(kernels.merge_shards)
_write_result = {size: FixedSignature(kernels.write_result) for size in (4, 8)}  # by the bytes of a row
_merge_in_python = uncompiled(kernels.merge_shards)
_write_in_python = {size: FixedSignature(uncompiled(kernels.write_result)) for size in (4, 8)}


def output_over(buffer: U1) -> kernels.Output:
    """Return a buffer, whose size is a multiple of eight, in the form that `ResultWriter.write` takes."""
    return kernels.Output(buffer.view(np.int64), buffer.view(np.int32), buffer)


class ResultWriter:
    """Writes results with the rows of one catalogue. Unless `is_compiled`, the kernels run as Python."""

    def __init__(self, catalogue: CatalogueReader, is_compiled: bool = True) -> None:
        self._merge = _merge_shards if is_compiled else _merge_in_python
        self._write = _write_result if is_compiled else _write_in_python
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
        check_matches(total)
        offsets, merged = out = np.empty(event_count + 1, np.int64), np.empty(total, np.int32)
        all_rows, cursors = np.concatenate([rows for _, rows in shards]), np.empty(len(shards), np.int64)
        self._merge(np.concatenate(starts), all_rows, self._columns.handle, cursors, out)
        return offsets, merged[: offsets.item(-1)]

    @fault_point("page.write")
    def write(self, offsets: I8, rows: I4 | I8, plan: bytes, out: kernels.Output) -> int:
        """Write a result if it fits, and return its size in bytes. The arrays must be writable."""
        if plan != self._plan:
            self._plan, self._plan_words = plan, np.frombuffer(plan, np.int32)
        write = self._write[rows.itemsize].call
        size: int = write(offsets, rows, self._plan_words, self._columns, REPLY_FRAME_SIZE_BYTES_MAX, out)
        return size

    def whole(self, offsets: I8, rows: I4 | I8, plan: bytes, size_bytes: int = 0, trailer: bytes = b"") -> U1:
        """Return a result in memory of its own. Giving its size, without the trailer, saves measuring it."""
        size_bytes = size_bytes or self.write(offsets, rows, plan, output_over(np.empty(0, np.uint8)))
        result = untouched_zeros(size_bytes + len(trailer), np.uint8)
        self.write(offsets, rows, plan, output_over(result[:size_bytes]))
        result.data[size_bytes:] = trailer
        return result

    def warm_up(self) -> None:
        """Compile or load the kernels."""
        offsets, rows = self.merge([bytes(16)], 0)
        out = output_over(np.empty(16, np.uint8))
        for some in (rows, rows.astype(np.int64)):
            _write_result[some.itemsize](offsets, some, self._plan_words, self._columns, 0, out)


class ResultPages:
    """Writes results to a worker's slots. All methods return a page's size and whether more follows."""

    def __init__(self, slots: ResultSlots) -> None:
        self._slots = slots
        self._outputs = [output_over(page) for page in slots.pages]
        self._unsent: dict[int, tuple[int, U1]] = {}  # by task: its slot, and the rest of a long result

    def write_first(
        self, task: Task, writer: ResultWriter, offsets: I8, rows: I4 | I8, trailer: bytes
    ) -> tuple[int, bool]:
        """Write a result with its trailer, or their start, to the task's slot."""
        slot = self._outputs[task.slot_idx]
        size_bytes = int(writer.write(offsets, rows, task.plan, slot))
        if (stop := size_bytes + len(trailer)) > len(slot.text):
            return self.begin(task, writer.whole(offsets, rows, task.plan, size_bytes, trailer))
        if trailer:
            slot.text.data[size_bytes:stop] = trailer
        return stop, False

    def begin(self, task: Task, whole: U1) -> tuple[int, bool]:
        """Write the first page of a finished result."""
        self._unsent[task.task_id] = task.slot_idx, whole
        return self.write_next(task.task_id)

    def write_next(self, task_id: int) -> tuple[int, bool]:
        """Write the next page of a long result."""
        slot_idx, rest = self._unsent.pop(task_id)
        page = self._slots.pages[slot_idx]
        size_bytes = min(len(page), len(rest), COPIED_BYTES_MAX)
        page[:size_bytes] = rest[:size_bytes]
        if size_bytes < len(rest):
            self._unsent[task_id] = slot_idx, rest[size_bytes:]
        return size_bytes, size_bytes < len(rest)
