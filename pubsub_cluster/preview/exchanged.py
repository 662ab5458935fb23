"""Notices circles and areas that events are in only with their latitude and longitude exchanged."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice
from operator import itemgetter

from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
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


class Points:
    """The points of some events, read once for all places that look for them in the same attributes."""

    def __init__(self, events: Sequence[Values]) -> None:
        self._events = events
        self._sorted: dict[object, list[tuple[float, float, int]]] = {}

    def events_in(self, place: _Place, is_exchanged: bool) -> Iterator[int]:
        """Yield the number of the event of each point that is in a place."""
        check_deadline(CHECK_STEP)
        points, (south, north) = self._by_latitude(place, is_exchanged), place.box.latitudes
        first, stop = (
            bisect_left(points, south, key=itemgetter(0)),
            bisect_right(points, north, key=itemgetter(0)),
        )
        return (
            at for latitude, longitude, at in points[first:stop] if has_point(latitude, longitude, place.node)
        )

    def _by_latitude(self, place: _Place, is_exchanged: bool) -> list[tuple[float, float, int]]:
        source = place.arrays, place.node.point, place.node.as_numbers
        if (source, False) not in self._sorted:
            points = [(*one, at) for at, event in enumerate(self._events) for one in place.points_in(event)]
            self._sorted[source, False] = sorted(points)
            self._sorted[source, True] = sorted((second, first, at) for first, second, at in points)
        return self._sorted[source, is_exchanged]


class ExchangeCounter:
    """Counts the events that would be in a place of an expression, until one really is."""

    def __init__(self, expression: Expression) -> None:
        self.places = list(islice(_places_of(expression, ()), PLACES_MAX))
        self._count = 0

    def count_in(self, points: Points) -> int | None:
        """Return how many events would be in a place; None if one really is."""
        if any(True for place in self.places for _ in points.events_in(place, False)):
            return None
        return len({at for place in self.places for at in points.events_in(place, True)})

    def add(self, count: int | None) -> None:
        """Add a result of `count_in`."""
        if count is None:
            self.places, self._count = [], 0
        else:
            self._count += count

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
