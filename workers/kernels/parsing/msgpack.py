"""The MessagePack tokenizer of `kernels.parsing.scan`; the document must be followed by one block of
padding."""

import numpy as np

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.workers.kernels import text
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.parsing import tokens
from pubsub_cluster.workers.kernels.parsing.simd import BLOCK_BYTES, first_non_ascii
from pubsub_cluster.workers.kernels.parsing.tokens import Token
from pubsub_cluster.workers.kernels.scalars import uint64
from pubsub_cluster.workers.kernels.tables import Index

NIL = 0xC0
_UINT_64, _INT_8, _INT_64 = 0xCF, 0xD0, 0xD3


def _formats() -> tuple[I8, I8, I8]:
    """For each first byte: the token type, the width of the number after it, and the number within it."""
    token, width, immediate = (np.zeros(256, np.int64) for _ in range(3))
    for kind, first, numbers in (
        (tokens.INTEGER, 0x00, range(128)),
        (tokens.OBJECT, 0x80, range(16)),
        (tokens.ARRAY, 0x90, range(16)),
        (tokens.STRING, 0xA0, range(32)),
        (tokens.NULL, NIL, [0]),
        (tokens.BOOLEAN, 0xC2, [0, 1]),
        (tokens.EXTENSION, 0xD4, [1, 2, 4, 8, 16]),
        (tokens.INTEGER, 0xE0, range(-32, 0)),
    ):
        token[first : first + len(numbers)], immediate[first : first + len(numbers)] = kind, numbers
    for kind, first, widths in (
        (tokens.EXTENSION, 0xC7, [1, 2, 4]),
        (tokens.DOUBLE, 0xCA, [4, 8]),
        (tokens.INTEGER, 0xCC, [1, 2, 4, 8, 1, 2, 4, 8]),
        (tokens.STRING, 0xD9, [1, 2, 4]),
        (tokens.ARRAY, 0xDC, [2, 4]),
        (tokens.OBJECT, 0xDE, [2, 4]),
    ):
        token[first : first + len(widths)], width[first : first + len(widths)] = kind, widths
    return token, width, immediate


_TOKEN, _WIDTH, _IMMEDIATE = _formats()


@leaf
def read_value(data: U1, at: int, stop: int) -> Token:
    """Read a scalar or the header of a container."""
    invalid = tokens.INVALID, at, 0, 0.0
    head = data[Index(at)]
    token, width, number, double = _TOKEN[head], _WIDTH[head], _IMMEDIATE[head], 0.0
    at += 1
    if width:
        word = text.swapped(text.load_word(data, at))
        at += width
        if _INT_8 <= head <= _INT_64:
            number = text.integer_of(word) >> (64 - 8 * width)
        else:
            number = text.integer_of(word >> uint64(64 - 8 * width))
        if head == _UINT_64 and number < 0:
            token = tokens.LONG_NUMBER
        elif token == tokens.DOUBLE and width == 4:
            is_nan = number & 0x7FFF_FFFF > 0x7F80_0000
            token = tokens.NULL if is_nan else tokens.LONG_NUMBER
        elif token == tokens.DOUBLE:
            double = text.double_of(word)
            if double != double:
                token = tokens.NULL
    if token == tokens.STRING:
        end = at + number
        if end > stop:
            return invalid
        ascii_end, step = at, BLOCK_BYTES
        while step == BLOCK_BYTES and ascii_end < end:
            step = first_non_ascii(data, ascii_end)
            ascii_end += step
        if ascii_end < end and text.utf8_class(data, ascii_end, end) == text.INVALID:
            return invalid
        return token, end, at, 0.0
    if token == tokens.EXTENSION:
        at += 1 + number
    return (token, at, number, double) if at <= stop else invalid
