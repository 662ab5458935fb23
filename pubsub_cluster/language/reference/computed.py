"""The reference meaning of structure tests, arithmetic and places (`docs/semantics.md`)."""

from collections.abc import Iterator
from fractions import Fraction
from typing import assert_never

from pubsub_cluster.base.deadline import CHECK_STEP, check_deadline
from pubsub_cluster.language.areas import POSITION_SIZE_BYTES, is_inside
from pubsub_cluster.language.arithmetic import as_written, calculate, rounded, sides_compare
from pubsub_cluster.language.event_tree import Node, Root, flattened, members_at, values_at
from pubsub_cluster.language.expression import (
    Arithmetic,
    Comparison,
    Is,
    Presence,
    Reading,
    Reference,
    Spatial,
    Term,
    Within,
)
from pubsub_cluster.language.geometry import coordinate_paths, is_within
from pubsub_cluster.language.readings import read_all, with_numbers_read
from pubsub_cluster.language.values import Value

_VALUE_S = 1e-6
_LONG_ARRAY = 16


def computed_holds(node: Is | Comparison | Spatial, root: Node, scope: str | None) -> bool:
    """Return whether a predicate holds on an event or element."""
    if isinstance(node, Is):
        return _is(node.presence, members_at(root, node.path, scope))
    if isinstance(node, Spatial):
        return any(has_point(*point, node) for point in points_of(node, root, scope))
    if isinstance(node, Comparison):
        node = with_numbers_read(node)
        left, right = term_values(node.left, root, scope), term_values(node.right, root, scope)
        check_deadline(CHECK_STEP, _VALUE_S * (len(left) + len(right)))
        return sides_compare(node.operator, left, right, node.reading)
    assert_never(node)


def points_of(node: Spatial, root: Node, scope: str | None) -> Iterator[tuple[float, float]]:
    """Yield each latitude and longitude that a predicate finds in an event or element."""
    for paths in coordinate_paths(node):
        latitude, longitude = (_number(Reference(path, as_number=True), root, scope) for path in paths)
        if latitude is not None and longitude is not None:
            yield latitude, longitude


def has_point(latitude: float, longitude: float, node: Spatial) -> bool:
    """Return whether a point is in a circle or an area."""
    if isinstance(node, Within):
        return is_within(latitude, longitude, node)
    check_deadline(CHECK_STEP, _VALUE_S * len(node.area) / POSITION_SIZE_BYTES)
    return is_inside(latitude, longitude, node.area)


def _is(presence: Presence, members: list[Node]) -> bool:
    if presence is Presence.PRESENT:
        return bool(members)
    if presence is Presence.OBJECT:
        return any(isinstance(node, dict) for node in flattened(members))
    return any((node is None) is (presence is Presence.JSON_NULL) for node in flattened(members))


def term_values(term: Term, root: Node, scope: str | None) -> list[Value]:
    """Return the values of a term on an event or element."""
    if isinstance(term, Arithmetic):
        return [] if (result := _exact(term, root, scope)) is None else [rounded(result)]
    if not isinstance(term, Reference):
        return [term]
    if isinstance(root, Root) and term in root.arrays:
        return root.arrays[term]
    values = values_at(root, term.path, scope)
    read = read_all(Reading.NUMBER, values) if term.as_number else values
    if len(values) >= _LONG_ARRAY and isinstance(root, Root):
        root.arrays[term] = read
    return read


def _exact(term: Term, root: Node, scope: str | None) -> Fraction | None:
    """Return the value of an operand, before any rounding."""
    if not isinstance(term, Arithmetic):
        return None if (number := _number(term, root, scope)) is None else as_written(number)
    left, right = _exact(term.left, root, scope), _exact(term.right, root, scope)
    if left and right:  # a long product has ever more digits
        bits = max(left.denominator.bit_length(), right.denominator.bit_length())
        check_deadline(CHECK_STEP, _VALUE_S * (1 + bits / 1_000) ** 2)
    return calculate(term.operator, left, right)


def _number(term: Term, root: Node, scope: str | None) -> float | None:
    """Return a term's value if it has exactly one, and that is a number."""
    values = term_values(term, root, scope)
    value = values[0] if len(values) == 1 else None
    return None if isinstance(value, bool | str) else value
