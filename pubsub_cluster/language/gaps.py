"""Derives the ``clear_when`` of a rule that has none, so that a gap in the events ends no alert.

A *threshold* is an order comparison, an area or a circle. Its *reading* is the condition that an event has a
usable value for it. An event without that has a *gap*, and ends an alert only if the rule fails whichever way
the threshold would have gone. So ``kind = 'room' AND celsius > 8`` is ended by any number in ``celsius`` that
does not match, and by any other ``kind``.

All expressions here are schema-free, over canonical values, as those of `denormalise`.
"""

from __future__ import annotations

import base64
import math
from collections.abc import Iterator
from dataclasses import replace

import msgspec

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.checks.storage import expression_of_shape, has_check, shape_and_constants
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.expression import (
    ORDERS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Quantified,
    Reading,
    Reference,
    Spatial,
    Term,
    full_name,
    paths_of,
    references,
    with_full_names,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.language.predicate import (
    KIND_OF_READING,
    READING_OF_KIND,
    NormalForm,
    Predicate,
    PredicateKind,
    ValueKind,
)
from pubsub_cluster.language.readings import with_numbers_read

DERIVED = b"="  # begins an encoded ending; JSON never does
_FALSE = Or(())


def ending_of(form: NormalForm) -> Expression | None:
    """Return which of the events that do not match a rule end its alerts; None if all do."""
    rule = _without(expression_of(form), {(TENANT_ATTRIBUTE, Operator.EQ)})  # events do not have it
    if has_check(form):
        assert isinstance(rule, And)
        indexed, check = rule.children
        rule = And((_without(indexed, set(_implied(check, None))), check))
    if not (readings := readings_of(rule)):
        return None
    # With one reading, the thresholds' constants do not matter, so many rules share the result.
    return _any([And(readings), _fails(rule, readings[0] if len(readings) == 1 else None)])


def encoded_ending(form: NormalForm) -> bytes | None:
    """Return `ending_of` as a condition for a worker."""
    if (ending := ending_of(form)) is None:
        return None
    return DERIVED + base64.b64encode(msgspec.msgpack.encode(shape_and_constants(ending)))


def decoded_ending(condition: bytes) -> Expression:
    """Undo `encoded_ending`."""
    shape, constants = msgspec.msgpack.decode(base64.b64decode(condition.removeprefix(DERIVED)))
    carrier = Predicate(PredicateKind.RANGE, None, constants=((ValueKind.TEXT, shape),))
    return expression_of_shape(carrier, iter(constants).__next__)


def readings_of(node: Expression) -> tuple[Expression, ...]:
    """Return the distinct readings of an expression."""
    return tuple(dict.fromkeys([reading for _, reading in _thresholds(node)]))


def _thresholds(node: Expression) -> Iterator[tuple[Atom | Computed, Expression]]:
    """Yield each threshold with its reading."""
    if isinstance(node, Not):
        yield from _thresholds(node.child)
    elif isinstance(node, And | Or):
        for child in node.children:
            yield from _thresholds(child)
    elif (reading := _reading(node)) is not None:
        yield node, reading


def has_kind(name: str | None, kind: ValueKind | None) -> Atom:
    """Return the reading of an attribute's thresholds of one kind."""
    least = "" if kind is ValueKind.TEXT else -math.inf
    return Atom(name, Operator.GE, least, reading=READING_OF_KIND.get(kind, Reading.PLAIN))


def _reading(node: Expression) -> Expression | None:
    match node:
        case Atom(_, operator, other=str()) | Comparison(operator, Reference(), Reference()) if (
            operator in ORDERS
        ):
            return Or((replace(node, operator=Operator.LT), replace(node, operator=Operator.GE)))
        case Atom(name, operator, value) if operator in ORDERS and value not in ("", -math.inf):
            if isinstance(node.lo if value is None else value, str):
                return has_kind(name, ValueKind.TEXT)
            return has_kind(name, KIND_OF_READING.get(node.reading or Reading.NUMBER, ValueKind.NUMBER))
        case Comparison(operator, _, right) if operator in ORDERS and right != -math.inf:
            read = with_numbers_read(node)
            operands = dict.fromkeys(references(read.left, read.right))
            divisors = _divisors(read.left) + _divisors(read.right)
            tests = [Comparison(Operator.GE, one, -math.inf, node.reading) for one in operands]
            tests += [Comparison(Operator.NE, one, 0, node.reading) for one in divisors]
            return And(tuple(tests))
        case Quantified(path, condition) if inner := readings_of(condition):
            return And((*_is_there(node), Quantified(path, And(inner), every=True)))
    if isinstance(node, Spatial):
        points = [[Reference(path, as_number=True) for path in paths] for paths in coordinate_paths(node)]
        return Or(tuple(_is_position(*point) for point in points))
    return None


def _is_position(latitude: Reference, longitude: Reference) -> Expression:
    """Trackers send 0, 0 or a point off the globe while they have no fix."""
    bounds = [
        Comparison(operator, one, sign * limit)
        for one, limit in ((latitude, 90), (longitude, 180))
        for operator, sign in ((Operator.GE, -1), (Operator.LE, 1))
    ]
    return And((*bounds, Or((Comparison(Operator.NE, latitude, 0), Comparison(Operator.NE, longitude, 0)))))


def _is_there(node: Quantified) -> tuple[Expression, ...]:
    return Is(node.path, Presence.PRESENT), Not(Is(node.path, Presence.JSON_NULL))


def _divisors(term: Term) -> list[Term]:
    """Return the divisors that depend on the event."""
    if not isinstance(term, Arithmetic):
        return []
    own = [term.right] if term.operator in "/%" and any(references(term.right)) else []
    return _divisors(term.left) + _divisors(term.right) + own


def _fails(rule: Expression, lacking: Expression | None = None) -> Expression:
    """Return the condition that a rule is false despite any gaps, for an event that lacks one reading."""
    readings: dict[Path, dict[Expression, None]] = {}
    for threshold, reading in _thresholds(rule):
        for path in paths_of(threshold):
            readings.setdefault(path, {})[reading] = None

    def fails(node: Expression, negated: bool) -> Expression:
        if isinstance(node, Not):
            return fails(node.child, not negated)
        if isinstance(node, And | Or):
            children = [fails(child, negated) for child in node.children]
            if isinstance(node, And) is not negated:
                return _any(children)
            return _FALSE if _FALSE in children else And(tuple(children))
        if (own := _reading(node)) is not None and isinstance(node, Quantified):
            inner = Quantified(node.path, _fails(node.condition), not node.every)
            return node if negated else And((*_is_there(node), inner))
        # Another test of a threshold's attribute, as in ``n > 8 AND n != 85``, has the same gaps.
        needed = [own] if own else [one for path in paths_of(node) for one in readings.get(path, ())]
        is_false = node if negated else Not(node)
        if not needed:
            return is_false
        return _FALSE if set(needed) == {lacking} else And((_any(needed), is_false))

    return fails(rule, False)


def _any(children: list[Expression]) -> Expression:
    return Or(tuple(one for one in children if one != _FALSE))


def _implied(node: Expression, scope: str | None) -> Iterator[tuple[str | None, Operator]]:
    """Yield the atoms by which a check's thresholds are indexed. A gap fails these, which says nothing."""
    if isinstance(node, Not):
        yield from _implied(node.child, scope)
    elif isinstance(node, And | Or):
        for child in node.children:
            yield from _implied(child, scope)
    elif isinstance(node, Quantified):
        yield from _implied(node.condition, full_name(node.path, scope))
    elif isinstance(node, Atom):
        if scope is not None and _reading(node) is not None:
            yield from ((with_full_names(node, scope).attribute, operator) for operator in Operator)
    elif isinstance(node, Comparison | Spatial) and _reading(node) is not None:
        yield from ((full_name(path, scope), Operator.EXISTS) for path in paths_of(node))
        for paths in coordinate_paths(node):
            yield from ((full_name(path, scope), Operator.BETWEEN) for path in paths)


def _without(node: Expression, atoms: set[tuple[str | None, Operator]]) -> Expression:
    if isinstance(node, And | Or):
        return type(node)(tuple(_without(child, atoms) for child in node.children))
    return And(()) if isinstance(node, Atom) and (node.attribute, node.operator) in atoms else node
