"""Builds the pieces of expression trees that several dialects need.

The builders flatten nested connectives and choose the simplest atom for a pattern.
"""

import re
from collections.abc import Iterable

from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or
from pubsub_cluster.language.readings import plain

TRUE, FALSE = And(()), Or(())
_ONE_LITERAL = re.compile(r"(\*?)((?:[^*?\\]|\\.)*+)(\*?)", re.DOTALL)
_BY_STARS = {
    ("", ""): Operator.EQ,
    ("", "*"): Operator.PREFIX,
    ("*", ""): Operator.SUFFIX,
    ("*", "*"): Operator.CONTAINS,
}


def all_of(parts: Iterable[Expression]) -> Expression:
    """Return a flat conjunction."""
    return _joined(And, parts)


def any_of(parts: Iterable[Expression]) -> Expression:
    """Return a flat disjunction."""
    return _joined(Or, parts)


def _joined(connective: type[And | Or], parts: Iterable[Expression]) -> Expression:
    flat: list[Expression] = []
    for part in parts:
        flat += part.children if isinstance(part, connective) else (part,)
    return flat[0] if len(flat) == 1 else connective(tuple(flat))


def like(name: str, pattern: str) -> Atom:
    """Return the simplest atom for a native LIKE pattern."""
    if found := _ONE_LITERAL.fullmatch(pattern):
        operator, text = _BY_STARS[found[1], found[3]], re.sub(r"(?s)\\(.)", r"\1", found[2])
        return plain(Atom(name, operator, text))
    return Atom(name, Operator.LIKE, pattern)
