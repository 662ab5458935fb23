"""Converts a rule's constant to the time that Spark SQL would compare a time column with."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta, tzinfo

import numpy as np

from pubsub_cluster.language.expression import Reading
from pubsub_cluster.language.readings import reading_of
from pubsub_cluster.language.timestamps import DAY_US, EPOCH, datetime_us, read_time, wall_clock_us
from pubsub_cluster.pipeline.matching.column_types import Family

_FIRST_US, _LAST_US = (datetime_us(one.replace(tzinfo=UTC)) for one in (datetime.min, datetime.max))
_SHORT_DATE = re.compile(r"(\d{4})(?:-(\d\d?)(?:-(\d\d?)([Tt ].*)?)?)?", re.ASCII)


def time_constant(text: str, family: Family, zone: tzinfo, is_cast: bool) -> str | None:
    """Return a constant as ISO text that needs no time zone to be read; None if it is no date or time.

    Spark casts a plain string to the type of its column (`is_cast`), so a date column ignores a time of day.
    """
    spelt = text.strip()
    if read_time(spelt) is None and (found := _SHORT_DATE.fullmatch(spelt)):
        spelt = f"{found[1]}-{found[2] or 1:0>2}-{found[3] or 1:0>2}{found[4] or ''}"
    if (time := read_time(spelt)) is None:
        return None
    if family is Family.DATE and (is_cast or time.clock_us is None):
        return str(np.datetime64(time.day, "D"))
    written_us, has_offset = time.instant_us(), time.offset_us is not None
    if reading_of(text, False) is Reading.TIME and (zone is UTC or has_offset == (family is Family.INSTANT)):
        return text
    if family is Family.INSTANT:
        return _iso(written_us if has_offset else wall_clock_us(written_us, zone)) + "Z"
    return _iso(written_us + _offset_us(written_us, zone) * has_offset)


def _offset_us(instant_us: int, zone: tzinfo) -> int:
    inside_us = min(max(instant_us, _FIRST_US + DAY_US), _LAST_US - DAY_US)
    offset = (EPOCH + timedelta(microseconds=inside_us)).astimezone(zone).utcoffset() or timedelta()
    return offset // timedelta(microseconds=1)


def _iso(time_us: int) -> str:
    """A zone can move 9999-12-31 23:59:59 beyond what ISO text can say. The events' texts end there too."""
    return str(np.datetime64(min(time_us, _LAST_US), "us"))
