"""Reads ISO dates and times as `language.timestamps.read_time` does."""

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.workers.kernels._jit import leaf, separate
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import Index

NO_TIME = INT64_MIN
_DATE_SIZE, _BASIC_DATE_SIZE, _CLOCK_SIZE_MIN = len("2026-01-31"), len("20260131"), len("9:00")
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
def _day_number(data: U1, at: int, stop: int, gap: int) -> int:
    """Return the days since the epoch of the date at `at`, or `NO_TIME`. `gap` is 1 if it has hyphens."""
    if gap and (data[Index(at + 4)] != _MINUS or data[Index(at + 7)] != _MINUS):
        return int64(NO_TIME)
    year = 100 * _two_digits(data, at, stop) + _two_digits(data, at + 2, stop)
    month, day = _two_digits(data, at + 4 + gap, stop), _two_digits(data, at + 6 + 2 * gap, stop)
    length = 30 + (month + month // 8 & 1)
    if month == 2:
        length = 29 if year % 4 == 0 and (year % 100 != 0 or year % 400 == 0) else 28
    if year >= _INVALID or not 1 <= month <= 12 or not 1 <= day <= length:
        return int64(NO_TIME)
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
    initial = int64(data[at + 1]) if at + 1 < stop and data[at] == _SPACE else int64(0)
    has_name = _UPPER_A <= initial <= _UPPER_Z or initial in (_PLUS, _MINUS)
    if hours > 23 or minutes > 59 or (at < stop and data[at] != _BRACKET and not has_name):
        return int64(_INVALID)
    return (60 * hours + minutes) * (-1 if sign == _MINUS else 1)


@leaf
def _clock_at(data: U1, at: int, stop: int, gap: int) -> tuple[int, int, int, int]:
    """Return the hour, the minute, the second or -1, and where they end. `gap` is 1 if they have colons."""
    hour, at = _two_digits(data, at, stop), at + 2
    if not gap:
        return hour, _two_digits(data, at, stop), _two_digits(data, at + 2, stop), at + 4
    if data[at - 1] == _COLON and 0 <= int64(data[at - 2]) - _ZERO <= 9:
        hour, at = int64(data[at - 2]) - _ZERO, at - 1
    minute, at = _two_digits(data, at + 1, stop) if data[at] == _COLON else int64(_INVALID), at + 3
    if at < stop and data[at] == _COLON:
        return hour, minute, _two_digits(data, at + 1, stop), at + 3
    return hour, minute, int64(-1), at


@separate
def time_at(data: U1, start: int, stop: int) -> tuple[int, int]:
    """Return the instant of the text ``data[start:stop]``, or `NO_TIME`, and the day that it writes."""
    none = int64(NO_TIME), int64(0)
    if stop - start < _DATE_SIZE:
        return none
    gap = int64(0 if data[start + _BASIC_DATE_SIZE] | _LOWER_CASE == _T else 1)
    days, at = _day_number(data, start, stop, gap), start + _BASIC_DATE_SIZE + 2 * gap
    if days == NO_TIME or at == stop:
        return none if days == NO_TIME else (days * _DAY_MINUTES * 60_000_000, days)
    if stop - at <= _CLOCK_SIZE_MIN or (data[at] != _SPACE and data[at] | _LOWER_CASE != _T):
        return none
    hour, minute, second, at = _clock_at(data, at + 1, stop, gap)
    fraction_us = int64(0)
    has_mark = second >= 0 and at + 1 < stop and data[at] in (_POINT, _COMMA)
    if has_mark and 0 <= int64(data[at + 1]) - _ZERO <= 9:
        at, digit_us = at + 1, 100_000
        while at < stop and 0 <= int64(data[at]) - _ZERO <= 9:
            fraction_us += (int64(data[at]) - _ZERO) * digit_us
            at, digit_us = at + 1, digit_us // 10
    if hour > 23 or minute > 59 or second > 60:
        return none
    offset = _offset_minutes(data, at, stop)
    minutes = 60 * hour + minute - offset
    if offset == _INVALID or (second == 60 and (minutes + 1) % _DAY_MINUTES != 0):  # not a leap second
        return none
    return ((days * _DAY_MINUTES + minutes) * 60 + max(second, 0)) * 1_000_000 + fraction_us, days
