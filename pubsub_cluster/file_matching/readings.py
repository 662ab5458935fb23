"""Finds the readings of cells that some rules compare, so that a reader need not produce the others."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from pubsub_cluster.language.cells import ALL_READINGS, MARK_OF, MARKS, NUMBER_MARK, TEXT_MARK
from pubsub_cluster.language.expression import (
    Atom,
    Comparison,
    Expression,
    Is,
    Quantified,
    Reference,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.lint.mismatches import constants_of


def readings_of(
    expressions: Iterable[Expression], renamed: Mapping[str, str] | None = None
) -> Container[str]:
    """Return the value for `ReadOptions.readings`; `renamed` maps the file's names to those of the rules."""
    found: set[str] = set()
    for expression in expressions:
        for predicate, scope in predicates_of(expression):
            marks: Iterable[str] = NUMBER_MARK
            if isinstance(predicate, Atom):
                if predicate.attribute is None:
                    return ALL_READINGS
                marks = MARKS if predicate.other else {MARK_OF[type(one)] for one in constants_of(predicate)}
            elif isinstance(predicate, Quantified | Is):
                continue
            elif (
                isinstance(predicate, Comparison)
                and type(predicate.left) is type(predicate.right) is Reference
            ):
                marks = NUMBER_MARK + TEXT_MARK
            found.update([mark + full_name(path, scope) for path in paths_of(predicate) for mark in marks])
    if any(old.endswith("*") for old in renamed or ()):
        return ALL_READINGS
    olds = [mark + old for old, new in (renamed or {}).items() for mark in MARKS if mark + new in found]
    return frozenset(found).union(olds)
