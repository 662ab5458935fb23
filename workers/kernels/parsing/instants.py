"""Reads ISO dates and times as `language.instants.instant_of` does."""

from __future__ import annotations

from pubsub_cluster.base.arrays import I8, U1
from pubsub_cluster.language.instants import NO_INSTANT
from pubsub_cluster.workers.kernels._jit import kernel, leaf, routine
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

_DATE_SIZE, _CLOCK_SIZE_MIN = len("2026-01-31"), len("9:00")
_MINUS, _PLUS, _COLON, _POINT, _COMMA, _SPACE, _BRACKET, _ZERO = b"-+:., [0"
_T, _Z, _UPPER_A, _UPPER_Z = b"tzAZ"
_UTC, _GMT = (int.from_bytes(name) for name in (b"UTC", b"GMT"))
_LOWER_CASE = 0x20
_DAY_MINUTES = 1440
_INVALID = 1 << 20
"""Beyond the range of every field and offset."""


@leaf
def _two_digits(data: U1, at: int, stop: int) -> int:
    if at + 2 > stop:
        return int64(_INVALID)
    tens, ones = int64(data[Index(at)]) - _ZERO, int64(data[Index(at + 1)]) - _ZERO
    return 10 * tens + ones if 0 <= tens <= 9 and 0 <= ones <= 9 else int64(_INVALID)


@leaf
def _day_number(data: U1, at: int, stop: int) -> int:
    """Return the days since the epoch of the date at `at`, or `NO_INSTANT`."""
    if stop - at < _DATE_SIZE or data[Index(at + 4)] != _MINUS or data[Index(at + 7)] != _MINUS:
        return int64(NO_INSTANT)
    year = 100 * _two_digits(data, at, stop) + _two_digits(data, at + 2, stop)
    month, day = _two_digits(data, at + 5, stop), _two_digits(data, at + 8, stop)
    length = 30 + (month + month // 8 & 1)
    if month == 2:
        length = 29 if year % 4 == 0 and (year % 100 != 0 or year % 400 == 0) else 28
    if year >= _INVALID or not 1 <= month <= 12 or not 1 <= day <= length:
        return int64(NO_INSTANT)
    # In years that begin with March, the leap day comes last and five months have 153 days.
    year, month = (year - 1, month + 9) if month < 3 else (year, month - 3)
    return 365 * year + year // 4 - year // 100 + year // 400 + (153 * month + 2) // 5 + day - 719_469


@leaf
def _offset_minutes(data: U1, at: int, stop: int) -> int:
    """Return the offset in ``data[at:stop]``, or `_INVALID`. The name of a zone may follow it."""
    if at == stop:
        return int64(0)
    if data[at] == _SPACE and at + 1 < stop:
        at += 1
        if stop - at == 3:
            name = int64(data[at]) << 16 | int64(data[at + 1]) << 8 | int64(data[at + 2])
            if name in (_UTC, _GMT):
                return int64(0)
    sign, hours, minutes = data[at], int64(0), int64(0)
    at += 1
    if sign in (_PLUS, _MINUS):
        hours, at = _two_digits(data, at, stop), at + 2
        after = at + 1 if at < stop and data[at] == _COLON else at
        if _two_digits(data, after, stop) != _INVALID:
            minutes, at = _two_digits(data, after, stop), after + 2
    elif sign | _LOWER_CASE != _Z:
        return int64(_INVALID)
    has_name = at + 1 < stop and data[at] == _SPACE and _UPPER_A <= data[at + 1] <= _UPPER_Z
    if hours > 23 or minutes > 59 or (at < stop and data[at] != _BRACKET and not has_name):
        return int64(_INVALID)
    return (60 * hours + minutes) * (-1 if sign == _MINUS else 1)


@routine
def instant_at(data: U1, start: int, stop: int) -> int:
    """Return the microseconds since the epoch of the text ``data[start:stop]``, or `NO_INSTANT`."""
    days = _day_number(data, start, stop)
    if days == NO_INSTANT or stop - start == _DATE_SIZE:
        return days if days == NO_INSTANT else days * _DAY_MINUTES * 60_000_000
    at, separator = start + _DATE_SIZE + 1, data[start + _DATE_SIZE]
    if stop - at < _CLOCK_SIZE_MIN or (separator != _SPACE and separator | _LOWER_CASE != _T):
        return int64(NO_INSTANT)
    hour, at = _two_digits(data, at, stop), at + 2
    if data[at - 1] == _COLON and 0 <= int64(data[at - 2]) - _ZERO <= 9:
        hour, at = int64(data[at - 2]) - _ZERO, at - 1
    if data[at] != _COLON:
        return int64(NO_INSTANT)
    minute, at = _two_digits(data, at + 1, stop), at + 3
    second = fraction_us = int64(0)
    if at < stop and data[at] == _COLON:
        second, at = _two_digits(data, at + 1, stop), at + 3
        if at + 1 < stop and data[at] in (_POINT, _COMMA) and 0 <= int64(data[at + 1]) - _ZERO <= 9:
            at, digit_us = at + 1, 100_000
            while at < stop and 0 <= int64(data[at]) - _ZERO <= 9:
                fraction_us += (int64(data[at]) - _ZERO) * digit_us
                at, digit_us = at + 1, digit_us // 10
    if hour > 23 or minute > 59 or second > 60:
        return int64(NO_INSTANT)
    offset = _offset_minutes(data, at, stop)
    minutes = 60 * hour + minute - offset
    if offset == _INVALID or (second == 60 and (minutes + 1) % _DAY_MINUTES != 0):  # not a leap second
        return int64(NO_INSTANT)
    return ((days * _DAY_MINUTES + minutes) * 60 + second) * 1_000_000 + fraction_us


@kernel
def read_instants(start: I8, stop: I8, data: U1, instants: I8) -> None:
    """Write `instant_at` of each text."""
    for row in range(len(start)):
        instants[row] = instant_at(data, start[row], stop[row])
