"""Converts timestamps between text, `datetime` and microseconds since the epoch.

`timestamp_us` reads strict RFC 3339; `local_timestamp_us` also reads dates and the common ISO 8601 variants.
Week dates and decimal commas are rejected because parsers disagree on them.
"""

from __future__ import annotations

import contextlib
import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Any, Final

from pubsub_cluster.base.errors import CallerError, WindowError

_RFC_3339: Final = re.compile(
    r"([0-9]{4})-([0-9]{2})-([0-9]{2})[Tt ]([0-9]{2}):([0-9]{2}):([0-9]{2})(?:\.([0-9]+))?"
    r"(?:[Zz]|([+-])([0-9]{2}):([0-9]{2}))"
)
_ISO_8601: Final = re.compile(
    r"([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[Tt ]([0-9]{2}:[0-9]{2})(:[0-9]{2}(?:\.[0-9]+)?)?"
    r"(?:([Zz]| UTC)| ?([+-][0-9]{2})(?::?([0-9]{2}))?)?)?"
)
UNIT_NS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
"""Nanoseconds in each unit that a timestamp attribute may declare."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_EXACT: Final = (datetime, date)
_EPOCH_DAY: Final = date(1970, 1, 1).toordinal()
_LEAP_CYCLE_DAYS: Final = 146_097  # 400 years; the Gregorian calendar repeats after them


def timestamp_us(text: str) -> int | None:
    """Convert RFC 3339 text to microseconds since the epoch; return None if it is invalid.

    An offset is required; ``-00:00`` means UTC. Digits past microseconds are cut, toward the past. A leap
    second is the same instant as the second after it, as in POSIX time.
    """
    found = _RFC_3339.fullmatch(text)
    if found is None:
        return None
    year, month, day, hour, minute, second = (int(part) for part in found.groups()[:6])
    fraction, sign, offset_hour, offset_minute = found.groups()[6:]
    try:
        # `date` knows no year 0; the year 400 has the same calendar.
        ordinal = date(year or 400, month, day).toordinal() - (0 if year else _LEAP_CYCLE_DAYS)
    except ValueError:
        return None
    offset_minutes = 0
    if sign:
        if int(offset_hour) > 23 or int(offset_minute) > 59:
            return None
        offset_minutes = int(offset_hour) * 60 + int(offset_minute)
    utc_minutes = hour * 60 + minute - (-offset_minutes if sign == "-" else offset_minutes)
    leap = second == 60 and utc_minutes % 1440 == 1439
    if hour > 23 or minute > 59 or (second > 59 and not leap):
        return None
    seconds = ((ordinal - _EPOCH_DAY) * 1440 + utc_minutes) * 60 + second
    return seconds * 1_000_000 + int((fraction or "0")[:6].ljust(6, "0"))


def local_timestamp_us(text: str, zone: tzinfo = UTC) -> int | None:
    """As `timestamp_us`, but the time, its seconds and the offset are optional; `zone` is the default."""
    if (instant_us := timestamp_us(text)) is not None or (found := _ISO_8601.fullmatch(text)) is None:
        return instant_us
    day, clock, seconds, utc, hours, minutes = found.groups()
    offset = f"{hours}:{minutes or '00'}" if hours else "Z"
    instant_us = timestamp_us(f"{day}T{clock or '00:00'}{seconds or ':00'}{offset}")
    return instant_us if instant_us is None or utc or hours else wall_clock_us(instant_us, zone)


def wall_clock_us(wall_us: int, zone: tzinfo) -> int:
    """Return the instant at which clocks in `zone` show a time; a clock change uses the old offset."""
    try:
        return datetime_us((EPOCH + timedelta(microseconds=wall_us)).replace(tzinfo=zone))
    except OverflowError:  # zones are undefined outside the years 1 to 9999
        return wall_us


def datetime_us(moment: datetime) -> int:
    """Return an aware `datetime` as microseconds since the epoch."""
    return (moment - EPOCH) // _MICROSECOND


def at_us(at: Any) -> Any:
    """Convert an `at` that is a `datetime`; other values are checked by the receiver."""
    if not isinstance(at, datetime):
        return at
    if at.tzinfo is None or at.utcoffset() is None:
        raise CallerError(
            "`at` has no time zone", seen=str(at), remedy="Use datetime.now(UTC) or .astimezone()."
        )
    return datetime_us(at)


def base_time(value: Any) -> Any:
    """Return a date, time, datetime or timedelta as exactly that type, or raise `TypeError`.

    msgspec and orjson refuse subclasses, such as those of pandas and freezegun.
    """
    if not isinstance(value, date | time | timedelta) or value != value:  # pandas.NaT is a datetime
        raise TypeError(f"a value of type {type(value).__name__} has no JSON form")
    # freezegun replaces this module's names with its subclasses.
    base: Any = next(kind for kind in type(value).__mro__ if kind.__module__ == "datetime")
    if isinstance(value, datetime):
        return base.combine(value.date(), value.timetz())
    if isinstance(value, date):
        return base(value.year, value.month, value.day)
    if isinstance(value, time):
        return base(value.hour, value.minute, value.second, value.microsecond, value.tzinfo)
    return base(value.days, value.seconds, value.microseconds)


def iso_text(value: date) -> str:
    """Return the string that stands for a date or datetime; an aware one is written in UTC, with ``Z``."""
    if type(value) not in _EXACT:
        value = base_time(value)  # drops the nanoseconds of pandas
    if isinstance(value, datetime) and value.utcoffset() is not None:
        with contextlib.suppress(OverflowError):
            return value.astimezone(UTC).isoformat().replace("+00:00", "Z")
    return value.isoformat()


def validity_us(name: str, value: Any) -> Any:
    """Convert a validity bound given as a date, datetime or text; other values are checked by the receiver.

    Raises
    ------
    WindowError
        Text that is not a timestamp, or a time of day without an offset.
    """
    if isinstance(value, date):
        value = value.isoformat()
    if not isinstance(value, str):
        return value
    found = _ISO_8601.fullmatch(value)
    # No schema gives a zone here, and `datetime.now()` and `datetime.utcnow()` look the same.
    if found and found[2] and not (found[4] or found[5]):
        raise WindowError(
            f"{name} has no time zone",
            seen=value,
            remedy="Add Z or an offset; in Python, use datetime.now(UTC) or .astimezone().",
        )
    if (instant_us := local_timestamp_us(value)) is None:
        raise WindowError(
            f"{name} is not a timestamp",
            seen=value,
            limit="a date, RFC 3339 text with an offset, or microseconds since the epoch",
            remedy="Write it like 2026-01-31T12:00:00Z.",
        )
    return instant_us


def parse_timestamp(name: str, text: str | None) -> int | None:
    """Parse a date, RFC 3339 text or integer microseconds since the epoch, or raise `WindowError`."""
    if text is None:
        return None
    return int(text if re.fullmatch(r"-?\d{1,100}", text) else validity_us(name, text))
