"""Converts timestamps between text, `datetime` and microseconds since the epoch.

`read_time` is the one grammar of times in text. Rules, declared timestamps, validity windows, `order_by` and
Spark all use it or its twins. It takes ISO 8601 dates and times as the common languages print them. Week
dates are left out, and so is a zone's name without an offset, because such names are ambiguous.
"""

import contextlib
import functools
import re
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from typing import Any, Final, NamedTuple

from pubsub_cluster.base.errors import CallerError, WindowError

TIME_TEXT: Final = (
    r"(?s)([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[Tt ]([0-9][0-9]?):([0-9]{2})(?::([0-9]{2})(?:[.,]([0-9]+))?)?"
    r"( UTC| GMT| ?(?:[Zz]|([+-][0-9]{2})(?::?([0-9]{2}))?)(?:\[.*| [A-Z+-].*)?)?)?"
)
"""Groups: date, hour, minute, second, fraction, all of the zone, and its offset's hours and minutes."""
BASIC_TIME_TEXT: Final = r"\A([0-9]{4})([0-9]{2})([0-9]{2})[Tt]([0-9]{2})([0-9]{2})([0-9]{2})"
"""The start of a time without separators. Java reads both patterns as Python does."""
DAY_US: Final = 86_400 * 10**6
LAST_US: Final = 253_402_300_799_999_999  # the end of the year 9999, and so of ISO text
_TIME, _BASIC_TIME = re.compile(TIME_TEXT), re.compile(BASIC_TIME_TEXT)
UNIT_NS: Final = {"s": 10**9, "ms": 10**6, "us": 10**3, "ns": 1}
"""Nanoseconds in each unit that a timestamp attribute may declare."""
EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MICROSECOND: Final = timedelta(microseconds=1)
_EXACT: Final = (datetime, date)
_EPOCH_DAY: Final = date(1970, 1, 1).toordinal()
_LEAP_CYCLE_DAYS: Final = 146_097  # 400 years; the Gregorian calendar repeats after them


class WrittenTime(NamedTuple):
    """A date or time as a text has it."""

    day: int  # since the epoch
    clock_us: int | None = None  # since that day's midnight
    offset_us: int | None = None

    def instant_us(self, zone: tzinfo = UTC) -> int:
        """Return the microseconds since the epoch. Without an offset, the time is one in `zone`."""
        wall_us = self.day * DAY_US + (self.clock_us or 0)
        if self.offset_us is not None:
            return wall_us - self.offset_us
        return wall_us if zone is UTC else wall_clock_us(wall_us, zone)


def read_time(text: str) -> WrittenTime | None:
    """Return the date or time that a text is, or None.

    Digits past microseconds are cut. A leap second is the same instant as the next one, as in POSIX time.
    """
    if text[8:9] in ("T", "t"):
        text = _BASIC_TIME.sub(r"\1-\2-\3T\4:\5:\6", text)
    if (found := _TIME.fullmatch(text)) is None or (day := _day_of(found[1])) is None:
        return None
    _, hour, minute, second, fraction, zone, offset_hours, offset_minutes = found.groups("")
    if not hour:
        return WrittenTime(day)
    if int(hour) > 23 or minute > "59" or offset_hours[1:] > "23" or offset_minutes > "59":
        return None
    offset = int(offset_hours) * 60 + int(offset_hours[0] + (offset_minutes or "0")) if offset_hours else 0
    minutes, seconds = int(hour) * 60 + int(minute), int(second) if second else 0
    if seconds > 59 + ((minutes - offset) % 1440 == 1439):
        return None
    clock_us = (minutes * 60 + seconds) * 10**6 + (int(fraction[:6].ljust(6, "0")) if fraction else 0)
    return WrittenTime(day, clock_us, offset * 60 * 10**6 if zone else None)


@functools.lru_cache(1_024)
def _day_of(text: str) -> int | None:
    year, month, day = map(int, text.split("-"))
    try:
        # `date` knows no year 0; the year 400 has the same calendar.
        return date(year or 400, month, day).toordinal() - (0 if year else _LEAP_CYCLE_DAYS) - _EPOCH_DAY
    except ValueError:
        return None


def timestamp_us(text: str, zone: tzinfo = UTC) -> int | None:
    """Return the instant of a text that is a date or time; None for any other."""
    return None if (found := read_time(text)) is None else found.instant_us(zone)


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
    found = read_time(value)
    # No schema gives a zone here, and `datetime.now()` and `datetime.utcnow()` look the same.
    if found and found.clock_us is not None and found.offset_us is None:
        raise WindowError(
            f"{name} has no time zone",
            seen=value,
            remedy="Add Z or an offset; in Python, use datetime.now(UTC) or .astimezone().",
        )
    if found is None:
        raise WindowError(
            f"{name} is not a timestamp",
            seen=value,
            limit="a date, RFC 3339 text with an offset, or microseconds since the epoch",
            remedy="Write it like 2026-01-31T12:00:00Z.",
        )
    return found.instant_us()


def parse_timestamp(name: str, text: str | None) -> int | None:
    """Parse a date, RFC 3339 text or integer microseconds since the epoch, or raise `WindowError`."""
    if text is None:
        return None
    return int(text if re.fullmatch(r"-?\d{1,100}", text) else validity_us(name, text))
