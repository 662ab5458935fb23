"""Shows the areas of a rule as drawings, in place of their positions."""

import math
import re
from itertools import groupby, islice
from typing import Any

import msgspec

from pubsub_cluster.base.limits import Limits, for_stored_rules
from pubsub_cluster.language.areas import Position, drawn_polygons
from pubsub_cluster.language.expression import Inside, predicates_of
from pubsub_cluster.language.syntax.json_form import expression_from_any

SIZE, OUTLINES_MAX = 100, 8
_AREA = re.compile(
    r"""\b(INSIDE)\s*(?:'\s*\{(?:[^'\\]|\\.|'')*+'?|"\s*\{(?:[^"\\]|\\.|"")*+"?)""", re.IGNORECASE
)


def without_positions(text: str) -> str:
    """Shorten the text form of a rule for reading. It may be cut off."""
    return _AREA.sub(r"\1 area", text)


def outlines_of(expression: Any, limits: Limits) -> list[list[str]]:
    """Return the first areas of a valid expression, with an SVG path for each polygon."""
    if b"inside" not in msgspec.json.encode(expression).lower():
        return []
    tree = expression_from_any(expression, for_stored_rules(limits))
    areas = (one.area for one, _ in predicates_of(tree) if isinstance(one, Inside))
    return list(map(_paths, islice(areas, OUTLINES_MAX)))


def _paths(area: bytes) -> list[str]:
    """Centre the area in a square of `SIZE`, with north at the top and the proportions of a map."""
    polygons = drawn_polygons(area)
    longitudes, latitudes = zip(*[one for rings in polygons for ring in rings for one in ring], strict=True)
    west, south, east, north = min(longitudes), min(latitudes), max(longitudes), max(latitudes)
    narrowing = math.cos(math.radians(south + north) / 2)
    extent = max((east - west) * narrowing, north - south) or 1

    def pixel(position: Position) -> str:
        x = (position[0] - (west + east) / 2) * narrowing / extent
        y = ((south + north) / 2 - position[1]) / extent
        return f"{round(SIZE * (x + 0.5))} {round(SIZE * (y + 0.5))}"

    def path(ring: list[Position]) -> str:
        return f"M{' '.join(one for one, _ in groupby(map(pixel, ring)))}Z"

    return ["".join(map(path, polygon)) for polygon in polygons]
