"""Expressions as they were written, by catalogue row; compressed, because matching never reads them."""

import itertools
import zlib
from collections.abc import Iterable, Iterator, Sequence

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I4

BLOCK_ROWS = 256
PASSES_MAX, PASS_ROWS_MIN = 32, 1 << 14
"""A pass holds its expressions uncompressed, and may have to decompress every block."""
_decode = msgspec.msgpack.Decoder(list[bytes]).decode


class Sources:
    """An append-only list of expressions, each as JSON bytes; `size_bytes` is what they take."""

    def __init__(self, expressions: Iterable[bytes] = ()) -> None:
        self.size_bytes = 0
        self._blocks: list[bytes] = []
        self._tail: list[bytes] = []
        for expression in expressions:
            self.append(expression)

    def append(self, expression: bytes) -> None:
        """Add the expression of the next row."""
        if len(self._tail) == BLOCK_ROWS:
            self._blocks += [zlib.compress(msgspec.msgpack.encode(self._tail), 1)]
            self.size_bytes += len(self._blocks[-1]) - sum(map(len, self._tail))
            self._tail = []
        self._tail.append(expression)
        self.size_bytes += len(expression)

    def __len__(self) -> int:
        return BLOCK_ROWS * len(self._blocks) + len(self._tail)

    def take(self, rows: Sequence[int]) -> list[bytes]:
        """Return the expressions of some rows, in their order."""
        found = [b""] * len(rows)
        order = np.argsort(rows, kind="stable").tolist()
        for number, places in itertools.groupby(order, lambda at: rows[at] // BLOCK_ROWS):
            block = self._block(number)
            for at in places:
                found[at] = block[rows[at] % BLOCK_ROWS]
        return found

    def each(self, rows: I4) -> Iterator[bytes]:
        """Yield what `take` returns, without holding it all in memory."""
        step = max(PASS_ROWS_MIN, -(-len(rows) // PASSES_MAX))
        for first in range(0, len(rows), step):
            yield from self.take(rows[first : first + step].tolist())

    def copy(self) -> Sources:
        """Return a copy that another thread may read while this one grows; it shares the blocks."""
        copied = Sources()
        copied._blocks, copied._tail = list(self._blocks), list(self._tail)
        copied.size_bytes = self.size_bytes
        return copied

    def encoded(self) -> bytes:
        """Return the input of `decoded`."""
        return msgspec.msgpack.encode((self._blocks, self._tail))

    @staticmethod
    def decoded(data: memoryview) -> Sources:
        """Return the sources that were `encoded`."""
        made = Sources()
        made._blocks, made._tail = msgspec.msgpack.decode(data, type=tuple[list[bytes], list[bytes]])
        made.size_bytes = len(data)
        return made

    def _block(self, number: int) -> list[bytes]:
        return self._tail if number == len(self._blocks) else _decode(zlib.decompress(self._blocks[number]))
