"""Finds the events that are older than the newest of their key, by the attribute that `order_by` names.

One wrong value must not silence its key. So a time in the future has no position. A number may be a version,
or a time in any unit, so numbers are compared only within a *scale*: they lie on the same side of the
present, whether that is counted in seconds, milliseconds, microseconds or nanoseconds.
A number that looks like a time since 2001 is also compared, to the second, with times in the other forms.
Scales and ranks are stored, so their meaning must not change.
"""

import math
import re
from bisect import bisect_left
from collections.abc import Collection, Mapping, Sequence
from datetime import UTC, datetime, timedelta, timezone, tzinfo
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.alerts.attributes import name_of, path_of, values_of
from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import I8, U8
from pubsub_cluster.base.grouping import distinct, mixed
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.readings import EPOCH_S_MIN
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.timestamps import EPOCH, UNIT_NS, datetime_us, read_time
from pubsub_cluster.protocol.batch import Buffer, column_views

AHEAD_S_MAX = 300  # a sender's clock may be so fast
NO_SCALE, _TIME, _FIRST_NUMBERS = range(3)
NO_RANK = INT64_MIN
_DAY_S, _PRESENT_S_MIN = 86_400, EPOCH_S_MIN  # an injected clock near 0 must not divide small versions
_UNITS = (1, 10**3, 10**6, 10**9)
_EXACT_SCALE_MIN = _FIRST_NUMBERS + 6  # above the present in microseconds, floats soon skip integers
_TIME_RANK_MIN = np.float64(_PRESENT_S_MIN).view(np.int64)
_DIGITS_MAX = 19
_DECIMAL_TIME = re.compile(r"[1-4][0-9]{9}([0-9]{3}){0,2}\.[0-9]+")
"""Seconds, milliseconds or microseconds since the epoch. Other decimal text may be a version, as "1.10"."""
_NUMBER_UNITS = {_FIRST_NUMBERS + 2 * at: unit for at, unit in enumerate(_UNITS)}  # up to the present
TIME_SCALES = (_TIME, *_NUMBER_UNITS)


class Positions(NamedTuple):
    """Each event's scale, which is `NO_SCALE` without a usable value, and its rank within that scale."""

    scale: U8
    rank: I8


def zone_of(attribute: str, schema: Schema, default: tzinfo = UTC) -> tzinfo:
    """Return the zone in which rules read an attribute's times without an offset."""
    declared = _declared(attribute, schema)
    return default if declared is None else declared.time_zone


def is_ahead_of_utc(zone: tzinfo) -> bool:
    """Return whether a zone's times may look too new if read as UTC, as in the state stored by 0.4.0."""
    year = datetime.now(UTC).year
    days = [datetime(year, month, 1, tzinfo=UTC) for month in range(1, 13)]
    return any(day.replace(tzinfo=zone) < day for day in days)


def repeats_hours(zone: tzinfo) -> bool:
    """Return whether a zone's clocks may be set back."""
    return not isinstance(zone, timezone)


def depends_on_zone(scale: U8) -> Mask:
    """Return which positions may have come from a time without an offset."""
    found: Mask = scale == _TIME
    return found


def _declared(attribute: str, schema: Schema) -> Attribute | None:
    return schema.get(attribute) or schema.get(name_of(path_of(attribute)))


def positions_in(
    header: Mapping[str, Any],
    buffers: Sequence[Buffer],
    refused: Collection[int],
    name: str,
    now_us: int,
    zone: tzinfo = UTC,
    for_event_time: bool = False,
) -> Positions:
    """Return the `positions_of` an attribute's `values_of`. A time column need not become text for that."""
    for view in column_views(header, buffers) if header["format"] == "columns" and not refused else ():
        is_in_utc = view.time == "utc" or (view.time is not None and zone is UTC)
        if view.name == name and is_in_utc and view.list_offsets is None:
            is_usable = view.values <= now_us + AHEAD_S_MAX * 10**6
            is_usable &= True if view.valid is None else view.valid != 0
            return Positions(is_usable * np.uint64(_TIME), view.values * is_usable)
    return positions_of(values_of(header, buffers, refused, name), now_us, zone, for_event_time)


def positions_of(
    values: list[Any], now_us: int, zone: tzinfo = UTC, for_event_time: bool = False
) -> Positions:
    """Read numbers, digits and times. A time without an offset is in `zone`; see `_local_us`."""
    if set(map(type, values)) == {int} and min(values) >= INT64_MIN and max(values) <= INT64_MAX:
        integers = np.array(values, np.int64)
        return _of_numbers(integers.astype(np.float64), integers, now_us)
    numbers, times, latest_us = dict[int, float](), dict[int, int](), now_us + AHEAD_S_MAX * 10**6
    for at, value in enumerate(values):
        if type(value) is str and value.isdecimal() and len(value) <= _DIGITS_MAX:
            value = int(value)
        elif type(value) is str and _DECIMAL_TIME.fullmatch(value):
            value = float(value)
        if type(value) is int or (type(value) is float and math.isfinite(value)):
            if INT64_MIN <= value <= INT64_MAX:
                numbers[at] = value
        elif (
            isinstance(value, (str, datetime))
            and (time_us := _time_us(value, zone, now_us, for_event_time)) is not None
            and time_us <= latest_us
        ):
            times[at] = time_us
    found = Positions(np.zeros(len(values), np.uint64), np.zeros(len(values), np.int64))
    if times:
        found.scale[list(times)], found.rank[list(times)] = _TIME, list(times.values())
    if numbers:
        floats, integers = (
            np.fromiter(numbers.values(), np.float64),
            np.fromiter(map(int, numbers.values()), np.int64),
        )
        found.scale[list(numbers)], found.rank[list(numbers)] = _of_numbers(floats, integers, now_us)
    return found


def _time_us(value: str | datetime, zone: tzinfo, now_us: int, for_event_time: bool) -> int | None:
    if isinstance(value, datetime):
        return datetime_us(value)
    if (time := read_time(value)) is None:
        return None
    if time.offset_us is not None or zone is UTC:
        return time.instant_us()
    try:
        return _local_us(EPOCH + timedelta(microseconds=time.instant_us()), zone, now_us, for_event_time)
    except OverflowError:  # zones are undefined outside the years 1 to 9999
        return time.instant_us()


def _local_us(shown: datetime, zone: tzinfo, now_us: int, for_event_time: bool) -> int:
    """Return when a time counts that the clocks of a zone have shown.

    If they show it twice, it counts at its arrival, but within the two hours in question. So such times keep
    the order in which they come, and still lie between those before and after. `event_time` measures
    the distances between readings, so it takes the first of the two. Its wait then begins again when
    the clocks go back.
    """
    last = shown.replace(tzinfo=zone, fold=1)
    if not repeats_hours(zone) or zone.utcoffset(shown) == last.utcoffset():
        return datetime_us(last)
    first_us, last_us = datetime_us(last.replace(fold=0)), datetime_us(last)
    step_us = last_us - first_us  # negative if the clocks skip this time
    if for_event_time or step_us < 0 or first_us > now_us + AHEAD_S_MAX * 10**6:
        return first_us
    seconds = range(first_us // 10**6, last_us // 10**6 + 1)
    change_us = (
        seconds[bisect_left(seconds, 1, key=lambda one: datetime.fromtimestamp(one, zone).fold)] * 10**6
    )
    return min(max(now_us, change_us - step_us), change_us + step_us - 1)


def _of_numbers(floats: np.ndarray, integers: I8, now_us: int) -> Positions:
    now_s = max(now_us / 1e6, _PRESENT_S_MIN)
    # The second bound keeps a clock that is in the wrong zone apart from one that is in the wrong year.
    bounds = np.array([(now_s + ahead_s) * unit for unit in _UNITS for ahead_s in (AHEAD_S_MAX, _DAY_S)])
    scale, bits = _FIRST_NUMBERS + bounds.searchsorted(floats), np.abs(floats).view(np.int64)
    rank = np.where(scale >= _EXACT_SCALE_MIN, integers, np.where(floats < 0, -bits, bits))
    return Positions(scale.astype(np.uint64), rank)


def are_versions(scale: U8, rank: I8) -> bool:
    """Return whether all positions are numbers that are too small to be times."""
    return not np.count_nonzero((scale != _FIRST_NUMBERS) | (rank >= _TIME_RANK_MIN))


def times_s(scale: U8, rank: I8) -> I8:
    """Return the whole second since the epoch of each position that is a time in any form, or `NO_RANK`."""
    seconds = np.where(scale == _TIME, rank // 10**6, NO_RANK)
    for own, unit in _NUMBER_UNITS.items():
        if len(at := ((scale == own) & (rank > 0)).nonzero()[0]):
            numbers = rank[at] if own >= _EXACT_SCALE_MIN else rank[at].view(np.float64).astype(np.int64)
            seconds[at] = np.where(numbers // unit >= _PRESENT_S_MIN, numbers // unit, NO_RANK)
    seconds[rank == NO_RANK] = NO_RANK
    return seconds


def times_us(scale: U8, rank: I8, attribute: str, schema: Schema, now_us: int) -> I8:
    """As `times_s`, in microseconds. A declared timestamp has its unit, whatever its size."""
    found, declared = np.where(scale == _TIME, rank, NO_RANK), _declared(attribute, schema)
    for own in distinct(scale[scale >= _FIRST_NUMBERS]).tolist():
        if declared is not None and declared.domain is DomainKind.TIMESTAMP:
            unit, least_s = 10**9 // UNIT_NS[declared.unit or "us"], 0
        elif own in _NUMBER_UNITS:
            unit, least_s = _NUMBER_UNITS[own], _PRESENT_S_MIN
        else:
            continue
        at = ((scale == own) & (rank >= 0)).nonzero()[0]
        whole, part = np.divmod(rank[at] if own >= _EXACT_SCALE_MIN else rank[at].view(np.float64), unit)
        is_time = (whole >= least_s) & (whole <= now_us // 10**6 + AHEAD_S_MAX)
        part_us = np.rint(part[is_time] * (10**6 / unit)).astype(np.int64)
        found[at[is_time]] = whole[is_time].astype(np.int64) * 10**6 + part_us
    return found


def sorted_places(keys: U8, scale: U8, rank: I8, usable: I8) -> I8 | None:
    """Return each event's place once those of a key count oldest first; None if all keep theirs.

    Only `usable` events swap places, and only with those that they can be compared with.
    """
    if len(distinct(keys[usable])) == len(usable):
        return None
    scale, rank = scale[usable], rank[usable]
    seconds = times_s(scale, rank)
    series = mixed(keys[usable] + scale * (seconds == NO_RANK))
    arrived, wanted = series.argsort(kind="stable"), np.lexsort((rank, scale, seconds, series))
    if np.array_equal(arrived, wanted):
        return None
    places = np.arange(len(keys))
    places[usable[wanted]] = usable[arrived]
    return places


def find_late_across(key_idx: I8, seconds: I8, newest_s: I8) -> Mask:
    """Return which events are older than a time of their key in any form, given the results of `times_s`."""
    is_late, timed = np.zeros(len(key_idx), np.bool_), (seconds != NO_RANK).nonzero()[0]
    keys, series = np.unique(key_idx[timed], return_inverse=True)
    is_late[timed] = find_late(series, seconds[timed], newest_s[keys])[0]
    return is_late


def find_late(series: I8, rank: I8, newest: I8) -> tuple[Mask, I8]:
    """Return which events are late, and the newest ranks after them.

    `series` has each event's index in `newest`, which is `NO_RANK` for a new key. Every series must occur.
    """
    is_late, after = rank < newest[series], newest.copy()
    np.maximum.at(after, series, rank)
    if len(series) > len(newest):
        order = series.argsort(kind="stable")
        rising = (series * len(rank) + np.unique(rank, return_inverse=True)[1])[order]
        is_late[order] |= rising < np.maximum.accumulate(rising)
    return is_late, after
