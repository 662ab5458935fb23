"""Expressions as they were written, by catalogue row; compressed, because matching never reads them."""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Sequence

import msgspec

BLOCK_ROWS = 256
_decode = msgspec.msgpack.Decoder(list[bytes]).decode


class Sources:
    """An append-only list of expressions, each as JSON bytes."""

    def __init__(self, expressions: Iterable[bytes] = ()) -> None:
        self._blocks: list[bytes] = []
        self._tail: list[bytes] = []
        for expression in expressions:
            self.append(expression)

    def append(self, expression: bytes) -> None:
        """Add the expression of the next row."""
        if len(self._tail) == BLOCK_ROWS:
            self._blocks += [zlib.compress(msgspec.msgpack.encode(self._tail), 1)]
            self._tail = []
        self._tail.append(expression)

    def __len__(self) -> int:
        return BLOCK_ROWS * len(self._blocks) + len(self._tail)

    def take(self, rows: Sequence[int]) -> list[bytes]:
        """Return the expressions of some rows, in their order."""
        blocks = {number: self._block(number) for number in {row // BLOCK_ROWS for row in rows}}
        return [blocks[row // BLOCK_ROWS][row % BLOCK_ROWS] for row in rows]

    def _block(self, number: int) -> list[bytes]:
        return self._tail if number == len(self._blocks) else _decode(zlib.decompress(self._blocks[number]))
