"""Derives the readings of a value as `language.readings.read` does. All kernels get them from here."""

from pubsub_cluster.base.arrays import F8, I8, U1
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.language.readings import DERIVED, DIGITS_MAX, EPOCH_S_MIN, EPOCH_S_STOP, MAGNITUDE_MAX
from pubsub_cluster.language.timestamps import DAY_US
from pubsub_cluster.workers.kernels._jit import kernel, leaf, separate
from pubsub_cluster.workers.kernels.parsing.decimal import nearest_double
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER, KIND_TEXT, key_of_double
from pubsub_cluster.workers.kernels.parsing.times import NO_TIME, time_at
from pubsub_cluster.workers.kernels.scalars import int64, uint64
from pubsub_cluster.workers.kernels.tables import Index

PLAIN, NUMBER, TIME, DATE = range(4)
CODE_OF = {reading: code for code, reading in enumerate(DERIVED, NUMBER)}

_MINUS, _PLUS, _POINT, _ZERO, _E, _SPACE, _TAB, _RETURN, _NEWLINE = b"-+.0e \t\r\n"
_LOWER_CASE, _POWER_DIGITS_MAX = 0x20, 4


@leaf
def _is_blank(byte: int) -> bool:
    return byte <= _SPACE and byte in (_SPACE, _TAB, _RETURN, _NEWLINE)


@leaf
def _after_sign(data: U1, at: int, stop: int) -> tuple[int, bool]:
    """Return where the digits start, and whether a minus comes before them."""
    sign = int64(data[Index(at)]) if at < stop else int64(0)
    return at + 1 if sign in (_MINUS, _PLUS) else at, sign == _MINUS


@separate
def _number_at(data: U1, at: int, stop: int) -> tuple[bool, int, float]:
    """Return whether the text ``data[at:stop]`` spells a number, and its key."""
    while at < stop and _is_blank(int64(data[Index(at)])):
        at += 1
    while at < stop and _is_blank(int64(data[Index(stop - 1)])):
        stop -= 1
    at, is_negative = _after_sign(data, at, stop)
    digits, has_digit, is_whole = uint64(0), False, True
    count = magnitude = int64(0)  # of the significant digits: all, and those before the point
    while at < stop:
        digit = int64(data[Index(at)]) - _ZERO
        if 0 <= digit <= 9:
            has_digit = True
            if count < DIGITS_MAX:
                digits = digits * uint64(10) + uint64(digit)
            count += 1 if digits else 0
            magnitude += (1 if digits else 0) - (0 if is_whole else 1)
        elif digit == _POINT - _ZERO and is_whole:
            is_whole = False
        else:
            break
        at += 1
    if at < stop and data[Index(at)] | _LOWER_CASE == _E:
        first, is_small = _after_sign(data, at + 1, stop)
        at, power, is_whole = first, int64(0), False
        while at < min(stop, first + _POWER_DIGITS_MAX) and 0 <= int64(data[Index(at)]) - _ZERO <= 9:
            power, at = 10 * power + int64(data[Index(at)]) - _ZERO, at + 1
        has_digit &= at > first
        magnitude += -power if is_small else power
    if at < stop or not has_digit or (count > 0 and magnitude > MAGNITUDE_MAX):
        return False, int64(0), 0.0
    if count == 0 or magnitude < -MAGNITUDE_MAX:
        return True, int64(0), 0.0
    if is_whole and count <= DIGITS_MAX and digits <= uint64(INT64_MAX):
        return True, -int64(digits) if is_negative else int64(digits), 0.0
    value = nearest_double(digits, magnitude - min(count, DIGITS_MAX))
    whole, part = key_of_double(-value if is_negative else value)
    return True, whole, part


@separate
def _read_time(reading: int, kind: int, whole: int, part: float, stop: int, data: U1) -> tuple[bool, int]:
    if kind == KIND_TEXT:
        instant_us, day = time_at(data, whole, stop)
        if instant_us != NO_TIME:
            return True, instant_us if reading == TIME else day
        _, whole, part = _number_at(data, whole, stop)
    for unit in (1, 10**3, 10**6, 10**9):
        if whole < INT64_MAX and EPOCH_S_MIN <= whole // unit < EPOCH_S_STOP:
            step_us = 10**6 // unit
            instant_us = whole * step_us + int64(part * step_us + 0.5) if step_us else whole // 10**3
            return True, instant_us if reading == TIME else instant_us // DAY_US
    return False, int64(0)


@leaf
def read_value(reading: int, value: tuple[int, int, float, int], data: U1) -> tuple[bool, int, float]:
    """Return whether an entry's (kind, whole, part, stop) has a reading other than `PLAIN`, and its key."""
    kind, whole, part, stop = value
    if reading == NUMBER and kind == KIND_NUMBER:
        return True, whole, part
    if kind != KIND_NUMBER and kind != KIND_TEXT:
        return False, int64(0), 0.0
    if reading == NUMBER:
        return _number_at(data, whole, stop)
    is_read, whole = _read_time(reading, kind, whole, part, stop, data)
    return is_read, whole, 0.0


@kernel
def read_values(reading: int, kind: int, values: tuple[I8, F8, I8], data: U1, out: tuple[U1, I8, F8]) -> None:
    """Write `read_value` of each (whole, part, stop) of one kind."""
    whole, part, stop = values
    for at in range(len(whole)):
        out[0][at], out[1][at], out[2][at] = read_value(reading, (kind, whole[at], part[at], stop[at]), data)
