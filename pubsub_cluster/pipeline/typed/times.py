"""Converts a rule's constant to the time that Spark SQL would compare a time column with."""

from __future__ import annotations

import re
from dataclasses import replace
from datetime import UTC, datetime, timedelta, tzinfo

import numpy as np

from pubsub_cluster.language.expression import And, Atom, Expression, Not, Operator, Or
from pubsub_cluster.language.instants import instant_of, is_time
from pubsub_cluster.language.timestamps import EPOCH, datetime_us, wall_clock_us
from pubsub_cluster.pipeline.matching.column_types import Family

DAY_US = 86_400 * 10**6
_FIRST_US, _LAST_US = (datetime_us(one.replace(tzinfo=UTC)) for one in (datetime.min, datetime.max))
_DAY_END = "~"
"""After a date, this sorts above every time of that day."""
_SHORT_DATE = re.compile(r"(\d{4})(?:-(\d\d?)(?:-(\d\d?)([Tt ].*)?)?)?", re.ASCII)
_WITHOUT_OFFSET = re.compile(r"[\d-]+(?:[Tt ][\d:.,]+)?")


def time_constant(text: str, family: Family, zone: tzinfo, is_cast: bool) -> str | None:
    """Return a constant as ISO text that needs no time zone to be read; None if it is no date or time.

    Spark casts a plain string to the type of its column (`is_cast`), so a date column ignores a time of day.
    """
    if (found := _SHORT_DATE.fullmatch(text.strip())) is None:
        return None
    day = f"{found[1]}-{found[2] or 1:0>2}-{found[3] or 1:0>2}"
    if (written_us := instant_of(spelt := day + (found[4] or ""))) is None:
        return None
    if family is Family.DATE and (is_cast or spelt == day):
        return day
    has_offset = not _WITHOUT_OFFSET.fullmatch(spelt)
    if is_time(text) and (zone is UTC or has_offset == (family is Family.INSTANT)):
        return text
    if family is Family.INSTANT:
        return _iso(written_us if has_offset else wall_clock_us(written_us, zone)) + "Z"
    return _iso(written_us + _offset_us(written_us, zone) * has_offset)


def on_days(atom: Atom) -> Expression:
    """Return a comparison of text with dates in which, as after Spark's cast, a time counts as its day."""
    name, operator, value = atom.attribute, atom.operator, atom.value
    if operator is Operator.BETWEEN:
        lo, hi = f"{atom.lo}{_DAY_END * atom.lo_open}", f"{atom.hi}{_DAY_END * (not atom.hi_open)}"
        return replace(atom, lo=lo, hi=hi)
    if operator in (Operator.LT, Operator.GE):
        return atom
    if operator in (Operator.LE, Operator.GT):
        return replace(atom, value=f"{value}{_DAY_END}")
    days = Or(
        tuple(Atom(name, Operator.PREFIX, one) for one in (value if isinstance(value, tuple) else [value]))
    )
    return days if operator in (Operator.EQ, Operator.IN) else And((Atom(name, Operator.EXISTS), Not(days)))


def _offset_us(instant_us: int, zone: tzinfo) -> int:
    inside_us = min(max(instant_us, _FIRST_US + DAY_US), _LAST_US - DAY_US)
    offset = (EPOCH + timedelta(microseconds=inside_us)).astimezone(zone).utcoffset() or timedelta()
    return offset // timedelta(microseconds=1)


def _iso(time_us: int) -> str:
    """A zone can move 9999-12-31 23:59:59 beyond what ISO text can say. The events' texts end there too."""
    return str(np.datetime64(min(time_us, _LAST_US), "us"))
