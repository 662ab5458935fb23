"""The JSON tokenizer (RFC 8259) of `kernels.parsing.scan`.

The document must be followed by a zero byte and one block of padding. No token accepts a zero byte, so
nothing here compares positions with the document's end.
"""

from collections.abc import Iterable

import numpy as np

from pubsub_cluster.base.arrays import I1, U1
from pubsub_cluster.workers.kernels import text
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.parsing import tokens
from pubsub_cluster.workers.kernels.parsing.decimal import nearest_double
from pubsub_cluster.workers.kernels.parsing.simd import BLOCK_BYTES, first_string_special
from pubsub_cluster.workers.kernels.parsing.tokens import Token
from pubsub_cluster.workers.kernels.scalars import Word, int64, uint64
from pubsub_cluster.workers.kernels.tables import Index

QUOTE, COMMA, COLON, OPEN_OBJECT, CLOSE_OBJECT, OPEN_ARRAY, CLOSE_ARRAY = b'",:{}[]'
_BACKSLASH, _MINUS, _PLUS, _POINT, _ZERO, _E, _U = b"\\-+.0eu"
_TRUE, _FALSE, _NULL = (int.from_bytes(word, "little") for word in (b"true", b"false", b"null"))
_LOWER_CASE = 32
_DIGITS_FULL = uint64(10**18)  # 19 digits: one more might not fit 64 bits
_INTEGER_MAX = uint64(2**63 - 1)
_MAGNITUDE_MAX = 308  # every number below 10**308 is finite
_POWER_MAX = 9_999


def _table(keys: bytes, values: Iterable[int]) -> I1:
    table = np.full(256, -1, np.int8)
    table[list(keys)] = list(values)
    return table


_SPACE = _table(b" \t\r\n", [1] * 4)
_DIGIT = _table(b"0123456789", range(10))
_HEX = _table(b"0123456789abcdefABCDEF", [*range(16), *range(10, 16)])
_ESCAPE = _table(b'"\\/bfnrt', b'"\\/\b\f\n\r\t')


@leaf
def skip_space(data: U1, at: int) -> int:
    """Return the first position from `at` on that is not white space."""
    while _SPACE[data[Index(at)]] > 0:
        at += 1
    return at


@routine
def _code_unit(data: U1, at: int) -> int:
    """Return the value of the four-digit escape at `at`; negative if there is none."""
    if data[at] != _BACKSLASH or data[at + 1] != _U:
        return -1
    unit = int64(0)
    for step in range(2, 6):
        unit = (unit << 4) | _HEX[data[at + step]]
    return unit


@leaf
def read_string(data: U1, start: int) -> Token:
    """Validate the string whose opening quote is just before `start`."""
    token, at = tokens.STRING, start
    while True:
        step = first_string_special(data, at)
        if step == BLOCK_BYTES:
            at += BLOCK_BYTES
            continue
        at += step
        byte = data[Index(at)]
        if byte == QUOTE:
            return token, at + 1, start, 0.0
        if byte == _BACKSLASH:
            token = tokens.ESCAPED_STRING
            if _ESCAPE[data[at + 1]] < 0 and _code_unit(data, at) < 0:
                break
            at += 2
        else:
            run = at
            while data[Index(at)] >= 0x80:
                at += 1
            if text.utf8_class(data, run, at) != text.MULTIBYTE:
                break
    return tokens.INVALID, at, start, 0.0


@routine
def unescape(data: U1, at: int, stop: int) -> int:
    """Decode a validated string in place, which never makes it longer; return its new end."""
    to = at
    while at < stop:
        byte = data[Index(at)]
        if byte != _BACKSLASH:
            data[Index(to)] = byte
            at, to = at + 1, to + 1
        elif data[at + 1] != _U:
            data[to] = _ESCAPE[data[at + 1]]
            at, to = at + 2, to + 1
        else:
            point = _code_unit(data, at)
            at += 6
            if 0xD800 <= point < 0xE000:
                low = _code_unit(data, at)
                if point < 0xDC00 <= low < 0xE000:
                    point = 0x10000 + ((point - 0xD800) << 10) + (low - 0xDC00)
                    at += 6
                else:
                    point = 0xFFFD
            more = int(point >= 0x80) + int(point >= 0x800) + int(point >= 0x10000)
            for step in range(more, 0, -1):
                data[to + step] = 0x80 | (point & 0x3F)
                point >>= 6
            data[to] = point | (0, 0xC0, 0xE0, 0xF0)[more]
            to += more + 1
    return to


@leaf
def _read_digits(data: U1, at: int, digits: Word) -> tuple[int, Word, int]:
    """Append a run of digits to `digits`; return its end, the new value and how many did not fit."""
    dropped = 0
    while _DIGIT[data[Index(at)]] >= 0:
        if digits < _DIGITS_FULL:
            digits = digits * uint64(10) + uint64(data[Index(at)] - _ZERO)
        else:
            dropped += 1
        at += 1
    return at, digits, dropped


@leaf
def read_number(data: U1, at: int, convert: bool) -> Token:
    """Read a number. Without `convert` it is only validated."""
    invalid = tokens.INVALID, at, 0, 0.0
    negative = data[Index(at)] == _MINUS
    first = at + 1 if negative else at
    at, digits, dropped = _read_digits(data, first, uint64(0))
    magnitude = at - first
    if magnitude == 0 or (magnitude > 1 and data[Index(first)] == _ZERO):
        return invalid
    integer_end, exponent = at, 0
    if data[Index(at)] == _POINT:
        first = at + 1
        at, digits, dropped = _read_digits(data, first, digits)
        if at == first:
            return invalid
        exponent = first - at
    if data[Index(at)] | _LOWER_CASE == _E:
        sign = data[at + 1]
        first = at + 2 if sign in (_MINUS, _PLUS) else at + 1
        at, power, _ = _read_digits(data, first, uint64(0))
        if at == first or power > _POWER_MAX:
            return invalid
        shift = -int64(power) if sign == _MINUS else int64(power)
        exponent += shift
        magnitude += shift
    if magnitude > _MAGNITUDE_MAX:
        return invalid
    if convert and not dropped:
        if at > integer_end:
            value = nearest_double(digits, exponent)
            if value == value:
                return tokens.DOUBLE, at, 0, -value if negative else value
        elif digits <= _INTEGER_MAX:
            return tokens.INTEGER, at, -int64(digits) if negative else int64(digits), 0.0
    return tokens.LONG_NUMBER, at, 0, 0.0


@leaf
def read_value(data: U1, at: int, convert: bool) -> Token:
    """Read a scalar or an opening bracket. Without `convert`, numbers are only validated."""
    byte = data[Index(at)]
    if byte == QUOTE:
        return read_string(data, at + 1)
    if byte < COLON:
        return read_number(data, at, convert)
    if byte == OPEN_OBJECT:
        return tokens.OBJECT, at + 1, 0, 0.0
    if byte == OPEN_ARRAY:
        return tokens.ARRAY, at + 1, 0, 0.0
    word = text.integer_of(text.load_word(data, at))
    if word & 0xFF_FFFF_FFFF == _FALSE:
        return tokens.BOOLEAN, at + 5, 0, 0.0
    if word & 0xFFFF_FFFF == _TRUE:
        return tokens.BOOLEAN, at + 4, 1, 0.0
    return tokens.NULL if word & 0xFFFF_FFFF == _NULL else tokens.INVALID, at + 4, 0, 0.0
