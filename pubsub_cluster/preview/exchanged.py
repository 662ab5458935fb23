"""Notices circles and areas that events are in only with their latitude and longitude exchanged."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from pubsub_cluster.language.event_tree import element_values, tree_of
from pubsub_cluster.language.expression import And, Expression, Not, Or, Path, Quantified, Spatial, full_name
from pubsub_cluster.language.geometry import Box, bounding_box
from pubsub_cluster.language.lint.findings import EXCHANGED_CODE, Finding
from pubsub_cluster.language.reference.computed import has_point, points_of
from pubsub_cluster.language.reference.naive import Values

PLACES_MAX = 32


@dataclass(frozen=True, slots=True)
class _Place:
    node: Spatial
    box: Box
    arrays: tuple[Path, ...]  # of the enclosing ANY and ALL

    def points_in(self, event: Values) -> list[tuple[float, float]]:
        elements, scope = [event], None
        for path in self.arrays:
            elements = [inner for outer in elements for inner in element_values(outer, path, scope)]
            scope = full_name(path, scope)
        return [point for one in elements for point in points_of(self.node, tree_of(one), scope)]

    def has(self, latitude: float, longitude: float) -> bool:
        south, north = self.box.latitudes
        return south <= latitude <= north and has_point(latitude, longitude, self.node)


class ExchangeCounter:
    """Counts the events that would be in a place of an expression, until one really is."""

    def __init__(self, expression: Expression) -> None:
        self._places = list(islice(_places_of(expression, ()), PLACES_MAX))
        self._count = 0

    def add(self, event: Values) -> None:
        """Count an event."""
        points = [(place, *point) for place in self._places for point in place.points_in(event)]
        if any(place.has(latitude, longitude) for place, latitude, longitude in points):
            self._places, self._count = [], 0
        else:
            self._count += any(place.has(longitude, latitude) for place, latitude, longitude in points)

    def findings(self) -> list[Finding]:
        """Return the warning, if there is one."""
        message = (
            f"no event is in the circle or area, but {self._count:,} would be with latitude and longitude "
            "exchanged. GeoJSON has the longitude first; POINT and a circle's centre have the latitude first."
        )
        return [Finding(EXCHANGED_CODE, message)] if self._count else []


def _places_of(node: Expression, arrays: tuple[Path, ...]) -> Iterator[_Place]:
    if isinstance(node, Spatial):
        yield _Place(node, bounding_box(node), arrays)
    elif isinstance(node, Quantified):
        yield from _places_of(node.condition, (*arrays, node.path))
    elif isinstance(node, Not):
        yield from _places_of(node.child, arrays)
    elif isinstance(node, And | Or):
        for child in node.children:
            yield from _places_of(child, arrays)
