"""Distances between points, as `language.reference.computed` defines them."""

import math

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.geometry import EARTH_RADIUS_M, TOLERANCE_M
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.scalars import float64

_RADIANS = math.pi / 180
_SMALL_ANGLE = 0.02  # 127 km; up to it, the planar formula errs by less than half of `_DOUBT`
_DOUBT = 0.001


@leaf
def as_double(whole: int, part: float) -> float:
    """Return the double nearest to the number of a key."""
    return float(part if abs(part) >= 1 else float64(whole) + part)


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
