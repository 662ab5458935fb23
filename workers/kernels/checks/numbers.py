"""Casts and distances on registers, as `language.reference.computed` defines them."""

from __future__ import annotations

import math

from pubsub_cluster.base.arrays import F8, U1
from pubsub_cluster.language.geometry import EARTH_RADIUS_M, TOLERANCE_M
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.checks.instructions import (
    FAILS,
    HOLDS,
    UNDECIDED,
    Values,
)
from pubsub_cluster.workers.kernels.parsing import json, tokens
from pubsub_cluster.workers.kernels.parsing.entries import KIND_NUMBER, key_of_double
from pubsub_cluster.workers.kernels.scalars import float64, int64

_RADIANS = math.pi / 180
_SMALL_ANGLE = 0.02  # 127 km; up to it, the planar formula errs by less than half of `_DOUBT`
_DOUBT = 0.001
_NINE = ord("9")


@leaf
def as_double(whole: int, part: float) -> float:
    """Return the double nearest to the number of a key."""
    return float(part if abs(part) >= 1 else float64(whole) + part)


@routine
def cast_text(registers: Values, at: int, data: U1, buffer: U1) -> int:
    """Replace the text in a register by its number; undecided unless it is written as in JSON."""
    start = registers.whole[at]
    size = registers.stop[at] - start
    if size == 0 or data[start] > _NINE:
        return FAILS
    if size + 2 > len(buffer):
        return UNDECIDED
    for step in range(size):
        buffer[step] = data[start + step]
    buffer[size] = 0
    token, end, whole, part = json.read_number(buffer, int64(0), True)
    if end != size or not token & (tokens.INTEGER | tokens.DOUBLE):
        return UNDECIDED
    if token == tokens.DOUBLE:
        whole, part = key_of_double(part)
    registers.kind[at], registers.whole[at], registers.part[at] = KIND_NUMBER, whole, part
    return HOLDS


@leaf
def is_within(latitude: float, longitude: float, circle: tuple[float, float, float], last: F8) -> bool:
    """As `language.geometry.is_within`, without trigonometry unless the point is far away or on the edge."""
    if abs(latitude) > 90 or abs(longitude) > 180:
        return False
    if last[0] != latitude:
        last[0], last[1], last[2] = latitude, math.cos(latitude * _RADIANS), math.sin(latitude * _RADIANS)
    north, east = (latitude - circle[0]) * _RADIANS, (longitude - circle[1]) * _RADIANS
    angle = (circle[2] + TOLERANCE_M) / EARTH_RADIUS_M
    if max(abs(north), abs(east), angle) < _SMALL_ANGLE:
        excess = north * north + last[1] * (last[1] + last[2] * north) * east * east - angle * angle
        if abs(excess) > _DOUBT * angle * angle:
            return bool(excess < 0)
    north, east, reach = math.sin(north / 2), math.sin(east / 2), math.sin(angle / 2)
    narrowing = last[1] * math.cos(circle[0] * _RADIANS)
    return angle >= math.pi or north * north + narrowing * east * east <= reach * reach
