"""Reads and writes the areas of rules as GeoJSON (RFC 7946). It takes rings as people draw them."""

import math
from collections.abc import Iterator, Mapping
from decimal import Decimal
from itertools import chain, compress
from numbers import Real
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import INT64_MAX, check_limit
from pubsub_cluster.language.areas import Polygon, Position, Skipped, drawn_polygons, packed, skipped_in
from pubsub_cluster.language.values import base_value

NESTING_MAX = 4  # a collection of features, each with a collection of geometries
LONGITUDE_MAX = 1_080  # a web map repeats the world; larger numbers are more likely metres
WIDTH_MAX = LONGITUDE_MAX - 180  # so that a polygon can be read again after it was moved
_ROUNDING_DEGREES = 1e-9
_WITHOUT_AREA = {
    "Point": Skipped.MARKER,
    "MultiPoint": Skipped.MARKER,
    "LineString": Skipped.LINE,
    "MultiLineString": Skipped.LINE,
}
_MEMBERS = {"FeatureCollection": "features", "GeometryCollection": "geometries"}
_EXAMPLE = '{"type": "Polygon", "coordinates": [[[13.3, 52.5], [13.5, 52.5], [13.4, 52.6]]]}'


def read_area(given: Any, corner_count_max: int = INT64_MAX) -> bytes:
    """Return the area of a GeoJSON object, of its text, or of an object with ``__geo_interface__``.

    Raises
    ------
    ExpressionError, LimitError
    """
    if isinstance(given, str):
        try:
            given = msgspec.json.decode(given.removeprefix("\ufeff"))
        except msgspec.MsgspecError, UnicodeError, RecursionError:
            raise ExpressionError(
                "the area is not GeoJSON", seen=given, remedy=f"Write {_EXAMPLE}."
            ) from None
    others: list[str | None] = []
    drawn = [
        [_listed(ring, "ring") for ring in _listed(one, "polygon")] for one in _polygons_in(given, 0, others)
    ]
    # Before the work for each position, so a ring is taken to be closed.
    check_corner_count(sum([max(len(ring) - 1, 0) for rings in drawn for ring in rings]), corner_count_max)
    skipped = {Skipped.NO_GEOMETRY if kind is None else _WITHOUT_AREA[kind] for kind in others}
    polygons: list[Polygon] = []
    for rings in filter(None, drawn):
        polygon = _on_the_map([list(map(_position, ring)) for ring in rings])
        are_kept = [len(set(ring)) >= 3 for ring in polygon]
        if not all(are_kept):
            skipped.add(Skipped.RING)
        if are_kept[0]:  # holes go with their outline
            polygons.append(_on_the_map(list(map(_closed, compress(polygon, are_kept)))))
    if polygons:
        return packed(polygons, skipped)
    if Skipped.RING in skipped:
        raise ExpressionError(
            "a ring of the area has too few distinct points", limit="3 or more", remedy="Draw it again."
        )
    if others:
        raise _not_an_area(others[0])
    raise ExpressionError("the area is empty", limit="at least one polygon", remedy="Draw it again.")


def check_corner_count(count: int, count_max: int) -> None:
    """Raise `LimitError` for an area that alone has more positions than a subscription may have nodes."""
    remedy = "Simplify the outline, or raise the limit."
    check_limit("nodes_per_subscription_max", count, count_max, "positions in one area", remedy)


def to_geojson(area: bytes) -> dict[str, Any]:
    """Return an area as a ``Polygon`` or a ``MultiPolygon``.

    If parts were skipped, it is a collection with an empty part of each kind, so that its reader warns too.
    """
    polygons = [[list(map(list, ring)) for ring in polygon] for polygon in drawn_polygons(area)]
    shape: dict[str, Any] = {"type": "MultiPolygon", "coordinates": polygons}
    if len(polygons) == 1:
        shape = {"type": "Polygon", "coordinates": polygons[0]}
    if not (skipped := skipped_in(area)):
        return shape
    empty: dict[Skipped, Any] = {
        Skipped.MARKER: {"type": "MultiPoint", "coordinates": []},
        Skipped.LINE: {"type": "MultiLineString", "coordinates": []},
        Skipped.NO_GEOMETRY: None,
        Skipped.RING: {"type": "Polygon", "coordinates": [[]]},
    }
    parts = [shape, *[empty[kind] for kind in skipped]]
    features = [{"type": "Feature", "properties": {}, "geometry": one} for one in parts]
    return {"type": "FeatureCollection", "features": features}


def _polygons_in(given: Any, depth: int, others: list[str | None]) -> Iterator[Any]:
    """Yield the coordinates of each polygon, and append the types of the other geometries to `others`."""
    shape = getattr(given, "__geo_interface__", given)
    kind = shape.get("type") if isinstance(shape, dict | Mapping) and depth <= NESTING_MAX else None
    if kind == "Polygon":
        yield shape.get("coordinates")
    elif kind == "MultiPolygon":
        yield from _listed(shape.get("coordinates"), "MultiPolygon")
    elif kind == "Feature":
        yield from _polygons_in(shape.get("geometry"), depth + 1, others)
    elif isinstance(kind, str) and kind in _MEMBERS:
        for member in _listed(shape.get(_MEMBERS[kind]), kind):
            yield from _polygons_in(member, depth + 1, others)
    elif shape is None or (isinstance(kind, str) and kind in _WITHOUT_AREA):
        others.append(kind)
    else:
        raise _not_an_area(shape if kind is None else kind)


def _not_an_area(seen: Any) -> ExpressionError:
    return ExpressionError(
        "not an area",
        seen=seen,
        limit="a GeoJSON Polygon or MultiPolygon, or features that have one",
        remedy=f"Write {_EXAMPLE}. For a circle, use `within`.",
    )


def _listed(given: Any, what: str) -> Any:
    if isinstance(given, list | tuple) or (isinstance(given, np.ndarray) and given.ndim):
        return given
    raise ExpressionError(f"a {what} of the area is not a list", seen=given, remedy=f"Write {_EXAMPLE}.")


def _on_the_map(polygon: Polygon) -> Polygon:
    """Move a polygon from another copy of the world, so that its western end is from -180 to 180."""
    longitudes = [x for x, _ in chain.from_iterable(polygon)]
    if max(map(abs, longitudes), default=0) <= 180:
        return polygon
    if max(longitudes) - min(longitudes) > WIDTH_MAX:
        raise ExpressionError(
            "a polygon goes around the world too often",
            seen=max(longitudes) - min(longitudes),
            limit=f"{WIDTH_MAX} degrees of longitude",
        )
    shift = (min(longitudes) + 180 + _ROUNDING_DEGREES / 2) // 360 * 360
    return [[(_snapped(x - shift), y) for x, y in ring] for ring in polygon]


def _snapped(longitude: float) -> float:
    """Drop a rounding error beyond the 180th meridian."""
    return math.copysign(180, longitude) if 0 < abs(longitude) - 180 <= _ROUNDING_DEGREES else longitude


def _closed(ring: list[Position]) -> list[Position]:
    return ring if ring[0] == ring[-1] else [*ring, ring[0]]


def _position(given: Any) -> Position:
    """An altitude is ignored."""
    if len(_listed(given, "position")) < 2:
        raise ExpressionError("a position needs a longitude and a latitude", seen=given)
    return _degrees(given[0], "longitude", LONGITUDE_MAX), _degrees(given[1], "latitude", 90)


def _degrees(given: Any, name: str, bound: int) -> float:
    if type(given) is float and -bound <= given <= bound:
        return given
    given = base_value(given)
    is_number = given.is_finite() if isinstance(given, Decimal) else isinstance(given, Real)
    if not is_number or isinstance(given, bool) or not -bound <= given <= bound:
        raise ExpressionError(
            f"not a {name}",
            seen=given,
            limit=f"a number from -{bound} to {bound}",
            remedy="Give each position in degrees, the longitude first.",
        )
    return float(given)
