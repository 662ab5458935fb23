"""Warns of drawings that may not cover what they seem to, and of events that are not points."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import chain, islice, pairwise

import numpy as np

from pubsub_cluster.base.arrays import F8, I8, expand_slices
from pubsub_cluster.language.areas import (
    POSITION_SIZE_BYTES,
    Position,
    Skipped,
    polygons_of,
    rings_of,
    skipped_in,
)
from pubsub_cluster.language.lint.findings import AREA_CODE, POINT_CODE, Finding
from pubsub_cluster.language.syntax.text_lexer import cited

PAIRS_PER_EDGE, PAIRS_MIN = 6, 4_096
"""Bounds the search for a crossing, which runs in the coordinator's loop. Only a scribble needs more."""
_SKIPPED = {
    Skipped.MARKER: "a marker encloses nothing and is skipped. If it stands for a circle, use WITHIN.",
    Skipped.LINE: "a line encloses nothing and is skipped.",
    Skipped.NO_GEOMETRY: "a feature without a geometry is skipped.",
    Skipped.RING: "a ring with fewer than three distinct points encloses nothing and is skipped.",
}
_NOT_POINTS = frozenset(
    {"MultiPoint", "LineString", "MultiLineString", "Polygon", "MultiPolygon", "GeometryCollection"}
)


def area_findings(area: bytes) -> Iterator[Finding]:
    """Yield the warnings for an area. A site can show them to the person who drew it."""
    yield from (Finding(AREA_CODE, _SKIPPED[kind]) for kind in skipped_in(area))
    headers, rings = zip(*rings_of(area), strict=True)
    ends = [one[:-POSITION_SIZE_BYTES] for one in rings] + [one[POSITION_SIZE_BYTES:] for one in rings]
    # Each has a row for the edges' starts, and one for their ends.
    x, y = np.frombuffer(b"".join(ends), "<f8").reshape(2, -1, 2).transpose(2, 0, 1)
    if any(one.east - one.west > 180 for one in headers):
        # An edge from -180 to 180 is the usual way around a pole, or the world.
        width = abs(x[1] - x[0])
        for at in ((width > 180) & (width < 360) & (abs(x).max(axis=0) <= 180)).nonzero()[0][:1]:
            yield Finding(
                AREA_CODE,
                f"the edge from longitude {x[0, at]:g} to {x[1, at]:g} goes the long way, through 0. "
                "To cross the 180th meridian, continue beyond it, as from 170 to 190.",
            )
    polygon = np.array([not one.is_hole for one in headers]).cumsum()
    polygon = polygon.repeat([int(one.position_count) - 1 for one in headers])
    crossed = [(x.item(0, at), y.item(0, at)) for at in _crossed_edges(x, y, polygon)[:1]]
    for position in crossed or islice(_revisited(area), 1):
        yield Finding(
            AREA_CODE,
            f"the outline crosses itself at or after the position {list(position)}. What it encloses twice "
            "is outside.",
        )


def _revisited(area: bytes) -> Iterator[Position]:
    """Yield the corners that a ring comes back to, as when a drawing tool snaps to them."""
    for ring in chain.from_iterable(polygons_of(area)):
        if len(set(ring)) < len(ring) - 1:
            counts = Counter(end for start, end in pairwise(ring) if start != end)
            yield from (position for position, count in counts.items() if count > 1)


def _crossed_edges(x: F8, y: F8, polygon: I8) -> I8:
    """Return edges that another of their polygon crosses. Only those whose shadows overlap are compared."""
    # The shadows fall on a slanted line, because real borders run along meridians and parallels.
    shadow = x + 0.618 * y + 2_500 * polygon
    shadow.sort(axis=0)
    order = shadow[0].argsort()
    following = np.arange(1, len(order) + 1)
    counts = shadow[0, order].searchsorted(shadow[1, order], "right") - following
    counts[counts.cumsum() > PAIRS_MIN + PAIRS_PER_EDGE * len(order)] = 0
    one, other = order.repeat(counts), order[expand_slices(following, counts)]
    is_cut = _separates(x, y, one, other)
    one, other = one[is_cut], other[is_cut]
    crossed: I8 = one[_separates(x, y, other, one)] if len(one) else one
    return crossed


def _separates(x: F8, y: F8, line: I8, edge: I8) -> np.ndarray:
    """Return whether the line through each of some edges has the ends of another on different sides."""
    (x1, x2), (y1, y2) = x.take(line, 1), y.take(line, 1)
    side = (x2 - x1) * (y.take(edge, 1) - y1) - (y2 - y1) * (x.take(edge, 1) - x1)
    found: np.ndarray = side[0] * side[1] < 0
    return found


def point_finding(name: str, types: Iterable[object]) -> Finding | None:
    """Check the values of ``type`` in an attribute that is read as a GeoJSON point."""
    if (kind := next(filter(_NOT_POINTS.__contains__, types), None)) is None:
        return None
    return Finding(
        POINT_CODE,
        f"{cited(name)} holds a {kind}, and only a Point can be in a circle or an area. Publish a point for "
        "it too, such as its centre.",
    )
