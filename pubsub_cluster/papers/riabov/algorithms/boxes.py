"""Convert subscriptions to boxes, the input of the spatial matchers (RIABOV section 1).

A box is a conjunction of ranges and equalities; sets and disjunctions become several boxes (RIABOV-10).
Events are points (`papers.common.matching.dimensions`), with absent values at minus infinity. An open bound
becomes the adjacent double, so boxes are closed; over discrete values this equals the paper's half-open form.
An unconstrained dimension is unbounded.
"""

import itertools
import math
import sys
from typing import Any, TypeAlias

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching import dimensions
from pubsub_cluster.papers.common.matching.dimensions import Dimensions

BOXES_MAX = 256
"""Limit per subscription."""
NO_VALUE = -math.inf
LEAST = -sys.float_info.max
"""The lowest bound of any numeric range."""

Side: TypeAlias = tuple[int, float, float]
"""(dimension, low end, high end), both closed."""
_WHY_KIND = {
    PredicateKind.EXISTS: "an existence test is not a range",
    PredicateKind.EXCEPT: "a not-equal test is not a range",
    PredicateKind.TEXT: "a string pattern is not a range",
    PredicateKind.COMPARE: "a comparison of two attributes is not a range",
}


def unsupported_reason(expression: Expression, schema: Schema = EMPTY_SCHEMA) -> str | None:
    """Return why a subscription cannot be converted to boxes, or None if it can."""
    return dimensions.unsupported_reason(expression, schema, _WHY_KIND, BOXES_MAX)


def boxes_of(
    expression: Expression, space: Dimensions, schema: Schema
) -> list[dict[int, tuple[float, float]]]:
    """Return the boxes of a supported subscription: ends by dimension. Empty ones are left out."""
    form: NormalForm = normalise(expression, schema)
    assert form.clauses is not None
    found = []
    for clause in form.clauses:
        choices = [_sides(form.predicates[literal >> 1], space) for literal in clause]
        for sides in itertools.product(*choices):
            box: dict[int, tuple[float, float]] = {}
            for dimension, lo, hi in sides:
                below, above = box.get(dimension, (-math.inf, math.inf))
                box[dimension] = max(lo, below), min(hi, above)
            if all(lo <= hi for lo, hi in box.values()):
                found.append(box)
    return found


def _sides(predicate: Predicate, space: Dimensions) -> list[Side]:
    """Return the intervals of one predicate, one of which must hold the event."""
    name = str(predicate.attribute)
    if predicate.kind is PredicateKind.SET:
        return [_point(name, kind, value, space) for kind, value in predicate.constants]
    assert predicate.value_kind is not None
    if predicate.value_kind in (ValueKind.TEXT, ValueKind.BOOLEAN):
        return [_point(name, predicate.value_kind, predicate.lo, space)]
    lo = -math.inf if predicate.lo is None else float(predicate.lo)
    hi = math.inf if predicate.hi is None else float(predicate.hi)
    lo = math.nextafter(lo, math.inf) if predicate.lo_open else lo
    hi = math.nextafter(hi, -math.inf) if predicate.hi_open else hi
    return [(space.of(name, predicate.value_kind), max(lo, LEAST), hi)]


def _point(name: str, kind: ValueKind, value: Any, space: Dimensions) -> Side:
    number = space.number(name, value)
    return space.of(name, kind), max(number, LEAST), number


def columns_of(boxes: list[dict[int, tuple[float, float]]], dimension_count: int) -> tuple[F8, F8]:
    """Return the ends of boxes: lo and hi, float64[dimensions, boxes]."""
    lo = np.full((dimension_count, len(boxes)), -np.inf)
    hi = np.full((dimension_count, len(boxes)), np.inf)
    for at, box in enumerate(boxes):
        for dimension, (below, above) in box.items():
            lo[dimension, at], hi[dimension, at] = below, above
    return lo, hi
