"""A bounded cache from strings to the predicates that they satisfy. It is cleared when full."""

import os

import numpy as np

from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels._jit import OK, FixedSignature
from pubsub_cluster.workers.kernels.strings import bits as kernels

TEXTS_MAX = 1 << 17
SIZE_BYTES_MAX = 12 << 20
"""Limits over all attributes: the number of strings, and the bytes of strings and bits."""
ONE_PASS_SIZE_BYTES_MAX = 2 << 20
"""The same where there is no pattern to test, so that a miss costs only one pass of the automaton."""

_TEXTS_MIN = 1_024
_HEAP_BYTES_MIN = 1 << 15
_BITS_MIN = 1 << 12
_keep_texts = FixedSignature(kernels.keep_texts)

SEED = np.uint64(int.from_bytes(os.urandom(8), "little"))


class TextCache:
    """A `kernels.TextTable` that grows up to its bounds.

    Attributes
    ----------
    table : kernels.TextTable
        Valid until the next `reserve`.
    """

    def __init__(self, size_bytes_max: int | None = None) -> None:
        self._size_bytes_max = size_bytes_max
        self.table = _empty(_TEXTS_MIN, _HEAP_BYTES_MIN, _BITS_MIN, 0)

    def reserve(self, count: int, heap_bytes: int, bit_count: int) -> None:
        """Reserve space for more strings, bytes and bits, clearing the cache if a limit would be exceeded."""
        table = self.table
        texts_used, heap_used, stamp = table.state.tolist()
        bits_used = int(table.bit_start[texts_used])
        size_bytes = heap_used + heap_bytes + 4 * (bits_used + bit_count)
        if texts_used + count > TEXTS_MAX or size_bytes > (self._size_bytes_max or SIZE_BYTES_MAX):
            # Keep the arrays: growing again would copy everything several times.
            texts_used = heap_used = bits_used = 0
            table.state[:2] = 0
            table.slot.fill(-1)
        sizes = (
            _grown(len(table.word), texts_used + count),
            _grown(len(table.heap), heap_used + heap_bytes),
            _grown(len(table.bit), bits_used + bit_count),
        )
        if sizes == (len(table.word), len(table.heap), len(table.bit)):
            return
        new = _empty(*sizes, stamp)
        offset = np.concatenate((np.zeros(1, np.int64), table.stop[:texts_used]))
        status = _keep_texts(
            new,
            (frozen(table.heap[:heap_used]), frozen(offset), frozen(table.group[:texts_used])),
            (table.bit[:bits_used], frozen(table.bit_start[: texts_used + 1])),
            SEED,
        )
        assert status == OK, "the new table is larger"
        self.table = new


def warm_up_cache() -> None:
    """Compile or load the kernel that fills a cache which has grown."""
    TextCache().reserve(_TEXTS_MIN + 1, 0, 0)


def _grown(size: int, wanted: int) -> int:
    while size < wanted:
        size *= 2
    return size


def _empty(count: int, heap_bytes: int, bit_count: int, stamp: int) -> kernels.TextTable:
    """Return an empty table with these capacities."""
    slots = 1 << (2 * count - 1).bit_length()
    return kernels.TextTable(
        slot=np.full(slots, -1, np.int32),
        group=np.empty(count, np.int32),
        word=np.empty(count, np.uint64),
        start=np.empty(count, np.int64),
        stop=np.empty(count, np.int64),
        heap=np.empty(heap_bytes, np.uint8),
        bit_start=np.zeros(count + 1, np.int64),
        bit=np.empty(bit_count, np.int32),
        state=np.array([0, 0, stamp], np.int64),
    )
