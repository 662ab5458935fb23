"""Reads and writes the areas of rules as GeoJSON (RFC 7946). It takes rings as people draw them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from decimal import Decimal
from numbers import Real
from typing import Any

import msgspec
import numpy as np

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.base.limits import INT64_MAX, check_limit
from pubsub_cluster.language.areas import Polygon, Position, packed, polygons_of

NESTING_MAX = 4  # a collection of features, each with a collection of geometries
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
        except (msgspec.MsgspecError, UnicodeError, RecursionError):
            raise ExpressionError(
                "the area is not GeoJSON", seen=given, remedy=f"Write {_EXAMPLE}."
            ) from None
    drawn = [[_listed(ring, "ring") for ring in _listed(one, "polygon")] for one in _polygons_in(given, 0)]
    # Before the work for each position, so a ring is taken to be closed.
    check_corner_count(sum([len(ring) - 1 for rings in drawn for ring in rings]), corner_count_max)
    polygons: list[Polygon] = [list(map(_ring, rings)) for rings in drawn if rings]
    if not polygons:
        raise ExpressionError("the area is empty", limit="at least one polygon", remedy="Draw it again.")
    return packed(polygons)


def check_corner_count(count: int, count_max: int) -> None:
    """Raise `LimitError` for an area that alone has more positions than a subscription may have nodes."""
    remedy = "Simplify the outline, or raise the limit."
    check_limit("nodes_per_subscription_max", count, count_max, "positions in one area", remedy)


def to_geojson(area: bytes) -> dict[str, Any]:
    """Return an area as a ``Polygon`` or a ``MultiPolygon``."""
    polygons = [[list(map(list, ring)) for ring in polygon] for polygon in polygons_of(area)]
    if len(polygons) == 1:
        return {"type": "Polygon", "coordinates": polygons[0]}
    return {"type": "MultiPolygon", "coordinates": polygons}


def _polygons_in(given: Any, depth: int) -> Iterator[Any]:
    shape = getattr(given, "__geo_interface__", given)
    kind = shape.get("type") if isinstance(shape, dict | Mapping) and depth <= NESTING_MAX else None
    if kind == "Polygon":
        yield shape.get("coordinates")
    elif kind == "MultiPolygon":
        yield from _listed(shape.get("coordinates"), "MultiPolygon")
    elif kind == "Feature":
        yield from _polygons_in(shape.get("geometry"), depth + 1)
    elif isinstance(kind, str) and kind in _MEMBERS:
        for member in _listed(shape.get(_MEMBERS[kind]), kind):
            yield from _polygons_in(member, depth + 1)
    else:
        raise ExpressionError(
            "not an area",
            seen=shape if kind is None else kind,
            limit="a GeoJSON Polygon or MultiPolygon, or features that have one",
            remedy=f"Write {_EXAMPLE}. For a circle, use `within`.",
        )


def _listed(given: Any, what: str) -> Any:
    if isinstance(given, list | tuple) or (isinstance(given, np.ndarray) and given.ndim):
        return given
    raise ExpressionError(f"a {what} of the area is not a list", seen=given, remedy=f"Write {_EXAMPLE}.")


def _ring(given: Any) -> list[Position]:
    ring = list(map(_position, given))
    if (count := len(set(ring))) < 3:
        raise ExpressionError(
            "a ring of the area has too few distinct points",
            seen=count,
            limit="3 or more",
            remedy="Draw it again.",
        )
    return ring if ring[0] == ring[-1] else [*ring, ring[0]]


def _position(given: Any) -> Position:
    """An altitude is ignored."""
    if len(_listed(given, "position")) < 2:
        raise ExpressionError("a position needs a longitude and a latitude", seen=given)
    return _degrees(given[0], "longitude", 180), _degrees(given[1], "latitude", 90)


def _degrees(given: Any, name: str, bound: int) -> float:
    if type(given) is float and -bound <= given <= bound:
        return given
    is_number = given.is_finite() if isinstance(given, Decimal) else isinstance(given, Real)
    if not is_number or isinstance(given, bool) or not -bound <= given <= bound:
        raise ExpressionError(
            f"not a {name}",
            seen=given,
            limit=f"a number from -{bound} to {bound}",
            remedy="Give each position in degrees, the longitude first.",
        )
    return float(given)
