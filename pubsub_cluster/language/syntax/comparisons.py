"""Builds the comparisons of the text and Python forms.

A comparison becomes an `Atom` wherever an atom can express it, because only atoms can be indexed. Any other
comparison becomes a computed predicate. Both forms share this code, so they make the same choice.
"""

import math
from dataclasses import replace
from typing import Any, Final, Unpack

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.language.expression import (
    ELEMENT,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Constant,
    Expression,
    Modifiers,
    Not,
    Operator,
    Or,
    Path,
    Quantified,
    Reading,
    Reference,
    Term,
    at_path,
)
from pubsub_cluster.language.readings import plain

_MIRRORED: Final = {
    Operator.LT: Operator.GT,
    Operator.LE: Operator.GE,
    Operator.GT: Operator.LT,
    Operator.GE: Operator.LE,
}


def compare(operator: Operator, left: Any, right: Any, **modifiers: Unpack[Modifiers]) -> Expression:
    """Return the comparison of two terms or constants, not yet checked by `wellformed`."""
    if isinstance(left, Constant) and isinstance(right, Reference):
        operator, left, right = _MIRRORED.get(operator, operator), right, left
    if isinstance(left, Reference) and not isinstance(right, Reference | Arithmetic):
        return on_reference(left, Atom(ELEMENT, operator, right, **modifiers))
    if _is_plain(left) and _is_plain(right) and len(left.path) == len(right.path) == 1:
        return Atom(left.path[0], operator, other=right.path[0], **modifiers)
    if any(modifiers.values()):
        raise ExpressionError(
            "arithmetic and comparisons of array positions cannot ignore case or accents, or be stemmed"
        )
    return Comparison(operator, left, right)


def on_reference(subject: Reference, test: Atom) -> Expression:
    """Return the test of an atom, whatever its own attribute, on an attribute with or without ``NUMBER``."""
    if not subject.as_number:
        return at_path(subject.path, test)
    if test.operator in (Operator.EXISTS, Operator.NOT_EXISTS):
        return number_exists(subject.path, test.operator is Operator.NOT_EXISTS)
    return at_path(subject.path, replace(test, reading=Reading.NUMBER))


def as_written(predicate: Expression) -> Expression:
    """Return what ``STRING`` makes of a predicate: its dates, times and numbers in quotes are mere text."""
    if isinstance(predicate, And | Or):
        return type(predicate)(tuple(map(as_written, predicate.children)))
    if isinstance(predicate, Quantified):
        return replace(predicate, condition=as_written(predicate.condition))
    if isinstance(predicate, Not):
        return Not(as_written(predicate.child))
    return plain(predicate) if isinstance(predicate, Atom) and predicate.reading is None else predicate


def number_exists(path: Path, negated: bool = False) -> Expression:
    """Return ``EXISTS NUMBER(path)``, as a comparison that every number satisfies."""
    test = at_path(path, Atom(ELEMENT, Operator.GE, -math.inf, reading=Reading.NUMBER))
    return Not(test) if negated else test


def term_test(term: Term, test: Atom, negated: bool = False) -> Expression:
    """Apply the ``between`` or ``in`` of an atom to arithmetic. Even negated, it needs the term's value."""
    constants: Any = test.value
    if test.operator is Operator.IN and (test.ignore_accents or test.stemmed is not None):
        raise ExpressionError("arithmetic cannot ignore accents or be stemmed")
    if test.operator is Operator.IN:
        if negated and not constants:
            return Comparison(Operator.EQ, term, term)
        operator = Operator.NE if negated else Operator.EQ
        return (And if negated else Or)(tuple(Comparison(operator, term, each) for each in constants))
    if test.operator is not Operator.BETWEEN:
        raise ExpressionError(
            f"`{test.operator}` does not apply to arithmetic",
            limit="comparisons, `between` and `in`",
            remedy="A name that contains + * / or % goes in backquotes.",
        )
    ends: Any = ((test.lo, term, test.lo_open), (term, test.hi, test.hi_open))
    if_open, if_closed = (Operator.GE, Operator.GT) if negated else (Operator.LT, Operator.LE)
    sides = tuple(Comparison(if_open if is_open else if_closed, lo, hi) for lo, hi, is_open in ends)
    return Or(sides) if negated else And(sides)


def _is_plain(term: Any) -> bool:
    return isinstance(term, Reference) and not term.as_number
