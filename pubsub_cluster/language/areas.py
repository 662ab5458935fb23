"""Areas of polygons as the catalogue stores them, and the reference meaning of ``INSIDE``.

An area is one constant: `AREA_MARK`, then little-endian doubles. Each ring has a `RingHeader`, followed by
the longitude and latitude of its positions, of which the last repeats the first. This must not change.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator, Sequence
from fractions import Fraction
from itertools import chain, pairwise
from typing import NamedTuple, TypeAlias

from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline

AREA_MARK = b"\xff"
"""No UTF-8 has this byte, so it tells an area from a string."""

Position: TypeAlias = tuple[float, float]
"""A longitude and a latitude."""
Polygon: TypeAlias = list[list[Position]]
"""Closed rings: the outline, then the holes."""

_ROUNDING_MAX = 1e-9  # of products below 360 * 180
_HEADER, _POSITION = struct.Struct("<6d"), struct.Struct("<2d")
HEADER_SIZE_BYTES, POSITION_SIZE_BYTES = _HEADER.size, _POSITION.size


class RingHeader(NamedTuple):
    """What is known of a ring without reading its positions."""

    position_count: float
    is_hole: float
    west: float
    south: float
    east: float
    north: float


def packed(polygons: Sequence[Polygon]) -> bytes:
    """Return the area that some polygons cover."""
    numbers: list[float] = []
    for polygon in polygons:
        for at, ring in enumerate(polygon):
            longitudes, latitudes = zip(*ring, strict=True)
            numbers += len(ring), at > 0, min(longitudes), min(latitudes), max(longitudes), max(latitudes)
            numbers += chain.from_iterable(ring)
    return AREA_MARK + struct.pack(f"<{len(numbers)}d", *numbers)


def is_area(constant: object) -> bool:
    """Return whether a stored constant is an area."""
    return type(constant) is bytes and constant.startswith(AREA_MARK)


def rings_of(area: bytes) -> Iterator[tuple[RingHeader, bytes]]:
    """Yield each ring's header and packed positions."""
    stop = len(AREA_MARK)
    while stop < len(area):
        header = RingHeader._make(_HEADER.unpack_from(area, stop))
        start = stop + HEADER_SIZE_BYTES
        stop = start + POSITION_SIZE_BYTES * int(header.position_count)
        yield header, area[start:stop]


def corner_count(area: bytes) -> int:
    """Return the number of positions, without those that close a ring."""
    return sum([int(header.position_count) - 1 for header, _ in rings_of(area)])


def polygons_of(area: bytes) -> list[Polygon]:
    """Undo `packed`."""
    polygons: list[Polygon] = []
    for header, positions in rings_of(area):
        if not header.is_hole:
            polygons.append([])
        polygons[-1].append(list(_POSITION.iter_unpack(positions)))
    return polygons


def is_inside(latitude: float, longitude: float, area: bytes) -> bool:
    """Return whether a point is in an area or on its border, without any rounding."""
    return any(_covers(polygon, longitude, latitude) for polygon in polygons_of(area))


def _covers(polygon: Polygon, x: float, y: float) -> bool:
    """Count the edges that cross the line from the point to the east."""
    is_odd = False
    for (x1, y1), (x2, y2) in chain.from_iterable(map(pairwise, polygon)):
        if not (y1 <= y <= y2 or y2 <= y <= y1) or x > max(x1, x2):
            continue
        is_east = x < min(x1, x2)
        if not is_east:
            side: float | Fraction = (x1 - x) * (y2 - y) - (x2 - x) * (y1 - y)
            if -_ROUNDING_MAX < side < _ROUNDING_MAX:
                check_deadline(CHECK_STEP)
                side = _exact(x1, x) * _exact(y2, y) - _exact(x2, x) * _exact(y1, y)
            if side == 0:
                return True
            is_east = (side > 0) == (y2 > y1)
        is_odd ^= is_east and (y1 > y) != (y2 > y)
    return is_odd


def _exact(minuend: float, subtrahend: float) -> Fraction:
    return Fraction(minuend) - Fraction(subtrahend)
