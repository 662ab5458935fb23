"""Finds the readings of cells that some rules compare, so that a reader need not produce the others."""

from collections.abc import Container, Iterable, Mapping

from pubsub_cluster.language.cells import ALL_READINGS, KIND_OF, KINDS, NUMBER, Further
from pubsub_cluster.language.expression import (
    Atom,
    Comparison,
    Expression,
    Is,
    Quantified,
    Reading,
    Reference,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.lint.mismatches import constants_of
from pubsub_cluster.language.readings import readings_tested


def readings_of(
    expressions: Iterable[Expression], renamed: Mapping[str, str] | None = None
) -> Container[Further]:
    """Return the value for `ReadOptions.readings`; `renamed` maps the file's names to those of the rules."""
    found: set[Further] = set()
    for expression in expressions:
        for predicate, scope in predicates_of(expression):
            kinds: Iterable[int] = (NUMBER,)
            if isinstance(predicate, Atom):
                if predicate.attribute is None:
                    return ALL_READINGS
                kinds = _kinds_of(predicate)
            elif isinstance(predicate, Quantified | Is):
                continue
            elif (
                isinstance(predicate, Comparison)
                and type(predicate.left) is type(predicate.right) is Reference
            ):
                kinds = KINDS
            found.update(
                [Further(full_name(path, scope), kind) for path in paths_of(predicate) for kind in kinds]
            )
    if any(old.endswith("*") for old in renamed or ()):
        return ALL_READINGS
    olds = [
        Further(old, kind) for old, new in (renamed or {}).items() for kind in KINDS if (new, kind) in found
    ]
    return frozenset(found).union(olds)


def _kinds_of(atom: Atom) -> Iterable[int]:
    """A derived reading comes from a cell's number, whatever the constant is, or else from its text."""
    if atom.other:
        return KINDS
    kinds = {KIND_OF[type(one)] for one in constants_of(atom)}
    return kinds if readings_tested(atom) <= {Reading.PLAIN} else kinds | {NUMBER}
