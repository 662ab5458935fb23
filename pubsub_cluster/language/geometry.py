"""Distances on a sphere of the earth's mean radius, and bounding boxes of circles and areas."""

import math
from typing import NamedTuple, assert_never

from pubsub_cluster.language.areas import rings_of
from pubsub_cluster.language.expression import (
    Atom,
    Comparison,
    Computed,
    Is,
    Path,
    Quantified,
    Spatial,
    Within,
)

EARTH_RADIUS_M = 6_371_008.8
METERS_PER_UNIT = {"m": 1, "km": 1_000, "mi": 1_609.344}
TOLERANCE_M = 1e-6
"""Added to every radius, so that rounding cannot separate two spellings of a point: 180 and -180."""

GRID_BITS = 5
"""A side of a shared box has at least ``2 ** (GRID_BITS - 1)`` steps, and grows by one on average."""

_MARGIN_DEGREES = 1e-5  # well above the rounding errors of `is_within`


class Box(NamedTuple):
    """Closed ranges in degrees; two of longitude across the date line, or for polygons far apart."""

    latitudes: tuple[float, float]
    longitudes: list[tuple[float, float]]


def coordinate_paths(node: Atom | Computed) -> list[tuple[Path, Path]]:
    """Return the (latitude, longitude) paths at which a predicate looks for a point."""
    if not isinstance(node, Spatial):
        if isinstance(node, Atom | Quantified | Is | Comparison):
            return []
        assert_never(node)
    if len(node.point) == 2:
        return [(node.point[0], node.point[1])]
    (path,) = node.point
    member = (*path[:-1], f"{path[-1]}.coordinates") if isinstance(path[-1], str) else (*path, "coordinates")
    return [((*position, 1), (*position, 0)) for position in (member, path)]


def is_within(latitude: float, longitude: float, circle: Within) -> bool:
    """Return whether a point is valid and inside a circle, by the haversine formula."""
    if abs(latitude) > 90 or abs(longitude) > 180:
        return False
    north = math.sin(math.radians(latitude - circle.latitude) / 2)
    east = math.sin(math.radians(longitude - circle.longitude) / 2)
    narrowing = math.cos(math.radians(latitude)) * math.cos(math.radians(circle.latitude))
    half_angle = (circle.meters + TOLERANCE_M) / (2 * EARTH_RADIUS_M)
    reach = math.sin(half_angle)
    return half_angle >= math.pi / 2 or north * north + narrowing * east * east <= reach * reach


def shared_box(node: Spatial) -> Box:
    """Return the bounding box, widened to a grid so that similar shapes have the same ranges."""
    latitudes, longitudes = bounding_box(node)
    return Box(on_grid(*latitudes), [on_grid(*each) for each in longitudes])


def on_grid(lo: float, hi: float) -> tuple[float, float]:
    """Return a side of a box as `shared_box` widens it."""
    step = math.ldexp(1.0, math.frexp(hi - lo)[1] - GRID_BITS)  # a power of two, so nothing is rounded
    return lo // step * step, -(-hi // step) * step


def bounding_box(node: Spatial) -> Box:
    """Return a box that contains a circle or an area."""
    if isinstance(node, Within):
        return Box(*around_circle(node.latitude, node.longitude, node.meters))
    return _around_area(node.area)


def _around_area(area: bytes) -> Box:
    _, _, wests, souths, easts, norths = zip(*[header for header, _ in rings_of(area)], strict=True)
    west, east = min(wests), max(easts)
    longitudes = [(west, east)]
    for gap_west, gap_east in zip(sorted(easts), sorted(wests)[1:], strict=False):
        if gap_east - gap_west > (east - west) / 2:
            longitudes = [(west, gap_west), (gap_east, east)]
    return Box(_widened(min(souths), max(norths)), [_widened(*each) for each in longitudes])


def _widened(lo: float, hi: float) -> tuple[float, float]:
    return lo - _MARGIN_DEGREES, hi + _MARGIN_DEGREES  # a grid needs a width


def around_circle(
    latitude: float, longitude: float, meters: float
) -> tuple[tuple[float, float], list[tuple[float, float]]]:
    """Return the fields of a circle's `bounding_box`."""
    radius = math.degrees(meters / EARTH_RADIUS_M) + _MARGIN_DEGREES
    south, north = latitude - radius, latitude + radius
    if south <= -90 or north >= 90:
        return (max(south, -90), min(north, 90)), [(-180, 180)]
    ratio = math.sin(math.radians(radius)) / math.cos(math.radians(latitude))
    width = math.degrees(math.asin(min(ratio, 1)))
    west, east = longitude - width, longitude + width
    if west <= -180:
        return (south, north), [(-180, east), (west + 360, 180)]
    if east >= 180:
        return (south, north), [(-180, east - 360), (west, 180)]
    return (south, north), [(west, east)]
