"""Areas of polygons as the catalogue stores them, and the reference meaning of ``INSIDE``.

An area is one constant: `AREA_MARK`, then little-endian doubles. Each ring has a `RingHeader`, followed by
the longitude and latitude of its positions, of which the last repeats the first. This must not change.

A polygon across the 180th meridian has longitudes above 180, and is followed by its copies 360 degrees
further west. The boxes in their headers end at the meridian. A header without positions, whose box is empty,
records a kind of `Skipped` part in the place of `is_hole`.
"""

import enum
import struct
from collections.abc import Collection, Iterator, Sequence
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

_ROUNDING_MAX = 1e-9  # of products below 1,260 * 180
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


class Skipped(enum.IntEnum):
    """The parts of a drawing that enclose nothing. The numbers are stored."""

    MARKER = 1
    LINE = 2
    NO_GEOMETRY = 3
    RING = 4


def packed(polygons: Sequence[Polygon], skipped: Collection[Skipped] = ()) -> bytes:
    """Return the area that some polygons cover. None of them may reach west of -180."""
    numbers: list[float] = []
    for polygon in chain.from_iterable(map(_with_copies, polygons)):
        for at, ring in enumerate(polygon):
            longitudes, latitudes = zip(*ring, strict=True)
            west, east = _clamped(min(longitudes)), _clamped(max(longitudes))
            numbers += len(ring), at > 0, west, min(latitudes), east, max(latitudes)
            numbers += chain.from_iterable(ring)
    for kind in sorted(skipped):
        numbers += 0, kind, 180, 90, -180, -90
    return AREA_MARK + struct.pack(f"<{len(numbers)}d", *numbers)


def _with_copies(polygon: Polygon) -> Iterator[Polygon]:
    yield polygon
    while max(map(max, polygon))[0] > 180:
        polygon = [[(x - 360, y) for x, y in ring] for ring in polygon]
        yield polygon


def _clamped(longitude: float) -> float:
    return min(max(longitude, -180), 180)


def is_area(constant: object) -> bool:
    """Return whether a stored constant is an area."""
    return type(constant) is bytes and constant.startswith(AREA_MARK)


def rings_of(area: bytes) -> Iterator[tuple[RingHeader, bytes]]:
    """Yield each ring's header and packed positions."""
    return (entry for entry in _entries(area) if entry[0].position_count)


def skipped_in(area: bytes) -> list[Skipped]:
    """Return the kinds of parts that were left out of the drawing."""
    return [Skipped(int(header.is_hole)) for header, positions in _entries(area) if not positions]


def _entries(area: bytes) -> Iterator[tuple[RingHeader, bytes]]:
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
    """Return the stored polygons, including the copies."""
    polygons: list[Polygon] = []
    for header, positions in rings_of(area):
        if not header.is_hole:
            polygons.append([])
        polygons[-1].append(list(_POSITION.iter_unpack(positions)))
    return polygons


def drawn_polygons(area: bytes) -> list[Polygon]:
    """Return the polygons that `packed` was given."""
    return [polygon for polygon in polygons_of(area) if min(map(min, polygon))[0] >= -180]


def is_inside(latitude: float, longitude: float, area: bytes) -> bool:
    """Return whether a point is in an area or on its border, without any rounding."""
    return abs(longitude) <= 180 and any(
        _covers(polygon, longitude, latitude) for polygon in polygons_of(area)
    )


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
