"""Divides an expression with computed predicates into a necessary condition and a check.

The necessary condition has only atoms, so the index can find candidates by it. The check then confirms each
candidate, and the two together are equivalent to the expression. For example,
``ANY items (sku = "x" AND qty > 5)`` is indexed as ``items.sku = "x" AND items.qty > 5``, and the check
rejects events in which the two values belong to different items.

Negations are pushed down first, because the negation of a necessary condition is not itself necessary.
"""

import math
import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import assert_never

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.domains import check_domains, with_declared_strings
from pubsub_cluster.language.compiler.canonical import Compound, Literal, canonical_literal
from pubsub_cluster.language.compiler.denormalise import atom_of
from pubsub_cluster.language.expression import (
    EXCLUDED_BY,
    TEXT_OPERATORS,
    WORD_OPERATORS,
    And,
    Atom,
    Comparison,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Quantified,
    Reading,
    Spatial,
    full_name,
    has_computed,
    paths_of,
    renamed,
    with_full_names,
)
from pubsub_cluster.language.geometry import Box, coordinate_paths
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.values import fold

ADDED_LEVELS = 4
"""A necessary condition is nested at most this much deeper than its expression."""
ABSENCE_GROWTH_MAX = 4
"""Alternatives with ``x IS NULL`` may multiply the clauses by this factor. The catalogue has room for it."""

_OfAtom = Callable[[Atom, str | None], Expression]
_BoxOf = Callable[[Spatial], Box]
_TRUE, _FALSE = And(()), Or(())
_OF_EVERY_VALUE = Presence.PRESENT, Presence.NOT_NULL
_AS_PATTERN = {Operator.EQ: "{}", Operator.PREFIX: "{}*", Operator.SUFFIX: "*{}", Operator.CONTAINS: "*{}*"}
_WILDCARD = re.compile(r"[*?\\]")


def check_for(expression: Expression, schema: Schema) -> Expression:
    """Return the check, over canonical values. Raises as `normalise`."""

    def of_atom(atom: Atom, scope: str | None) -> Expression:
        try:
            return checked_atom(atom, canonical_literal(with_full_names(atom, scope), schema))
        except Compound as compound:
            return _canonical(compound.named(atom.attribute), schema, scope, of_atom)

    return undecided(expression, schema, of_atom)


def necessary_condition(expression: Expression, schema: Schema, negated: bool, box_of: _BoxOf) -> Expression:
    """Return the necessary condition of a computed predicate, or of its negation.

    An attribute that must be null or missing is required to have no value.
    """
    if negated and isinstance(expression, Is) and expression.presence in _OF_EVERY_VALUE:
        name = full_name(expression.path)
        has_position = any(isinstance(step, int) for step in expression.path)
        if not has_position and (not schema.closed or schema.get(name) is not None):
            return Atom(name, Operator.NOT_EXISTS)
    return _necessary(expression, negated, schema, None, box_of)


def expansion_limits(expression: Expression, limits: Limits) -> Limits:
    """Return the limits for expanding an expression's necessary condition.

    An OR with ``x IS NULL`` multiplies the clauses by its width. A rule that would thereby take far more of
    the catalogue becomes a program instead.
    """
    without_absences, with_absences = _clause_counts(expression, False)
    if with_absences <= ABSENCE_GROWTH_MAX * max(without_absences, 1):
        return limits
    return replace(limits, clauses_max=min(limits.clauses_max, ABSENCE_GROWTH_MAX))


def _clause_counts(node: Expression, negated: bool) -> tuple[int, int]:
    """Estimate the clauses if absences are taken to hold (0 if the node then does too), and if not."""
    if isinstance(node, Not):
        return _clause_counts(node.child, not negated)
    if not isinstance(node, And | Or) or not node.children:
        return int(not (negated and isinstance(node, Is) and node.presence in _OF_EVERY_VALUE)), 1
    without, counts = zip(*[_clause_counts(child, negated) for child in node.children], strict=True)
    if isinstance(node, Or) is not negated:
        return sum(without) if all(without) else 0, sum(counts)
    return math.prod(filter(None, without)) if any(without) else 0, math.prod(counts)


def undecided(expression: Expression, schema: Schema, of_atom: _OfAtom) -> Expression:
    """Return the conjuncts that need a check, with ``of_atom(atom, scope)`` in place of each atom."""
    parts = [_canonical(each, schema, None, of_atom) for each in _computed_conjuncts(expression)]
    return parts[0] if len(parts) == 1 else And(tuple(parts))


def _computed_conjuncts(expression: Expression) -> list[Expression]:
    if type(expression) is And:
        return [
            one
            for child in expression.children
            if type(child) is not Atom
            for one in _computed_conjuncts(child)
        ]
    return [expression] if has_computed(expression) else []


def _necessary(
    node: Expression, negated: bool, schema: Schema, scope: str | None, box_of: _BoxOf
) -> Expression:
    """Return a condition on the whole event that follows if the node, or its negation, holds."""
    if isinstance(node, Spatial):
        return _TRUE if negated else Or(tuple(_boxes(node, box_of(node), schema, scope)))
    if isinstance(node, Not):
        return _necessary(node.child, not negated, schema, scope, box_of)
    if isinstance(node, And | Or):
        connective = And if isinstance(node, And) is not negated else Or
        return connective(
            tuple([_necessary(child, negated, schema, scope, box_of) for child in node.children])
        )
    if isinstance(node, Atom):
        # What one element lacks, another may have.
        if scope is not None and negated is not (node.operator is Operator.NOT_EXISTS):
            return _TRUE
        atom = with_full_names(node, scope)
        if scope is not None and node.operator in EXCLUDED_BY:
            return Atom(atom.attribute, Operator.EXISTS)
        return Not(atom) if negated else atom
    if isinstance(node, Quantified) and node.every == negated:
        return _necessary(node.condition, negated, schema, full_name(node.path, scope), box_of)
    if isinstance(node, Comparison | Spatial) and not negated:
        return And(tuple(Atom(full_name(path, scope), Operator.EXISTS) for path in paths_of(node)))
    if isinstance(node, Quantified | Comparison | Spatial | Is):
        return _TRUE
    assert_never(node)


def _boxes(node: Spatial, box: Box, schema: Schema, scope: str | None) -> Iterator[Expression]:
    (south, north), longitudes = box
    for paths in coordinate_paths(node):
        latitude, longitude = (full_name(path, scope) for path in paths)
        if schema.closed and schema.get(latitude) is None:
            continue
        across, along = (Reading.NUMBER if as_number else None for as_number in node.as_numbers)
        band = Atom(latitude, Operator.BETWEEN, lo=south, hi=north, reading=across)
        for west, east in longitudes:
            yield And((band, Atom(longitude, Operator.BETWEEN, lo=west, hi=east, reading=along)))


def _canonical(node: Expression, schema: Schema, scope: str | None, of_atom: _OfAtom) -> Expression:
    if isinstance(node, Not):
        return Not(_canonical(node.child, schema, scope, of_atom))
    if isinstance(node, And | Or):
        return type(node)(tuple([_canonical(child, schema, scope, of_atom) for child in node.children]))
    if isinstance(node, Atom):
        return of_atom(node, scope)
    check_domains(node, schema, scope)
    if isinstance(node, Quantified):
        condition = _canonical(node.condition, schema, full_name(node.path, scope), of_atom)
        return Quantified(node.path, condition, node.every)
    return with_declared_strings(node, schema, scope)


def checked_atom(atom: Atom, literal: Literal | None) -> Expression:
    """Return an atom, given its meaning, in a form that needs no schema and only the kernel's operators."""
    if literal is None:
        return _FALSE
    if atom.other is not None:
        return replace(atom, reading=literal.predicate.reading)
    if atom.ignore_accents and atom.value != ():
        return atom
    if atom.operator in TEXT_OPERATORS or (atom.ignore_case and atom.value != ()):
        return _text_test(atom)
    canonical = renamed(atom_of(literal.predicate), atom.attribute)
    if canonical.operator is not Operator.EXISTS:  # a shape has no constants to tell its reading by
        canonical = replace(canonical, reading=literal.predicate.reading)
    return Not(canonical) if literal.negated else canonical


def _text_test(atom: Atom) -> Expression:
    """Return a text test as a LIKE pattern where possible, folded if it ignores case."""
    operator = atom.operator
    if isinstance(atom.value, tuple):
        return Or(tuple(_text_test(replace(atom, operator=Operator.EQ, value=one)) for one in atom.value))
    if operator in (Operator.MATCHES, Operator.IN_NETWORK, *WORD_OPERATORS):
        return atom
    text = fold(str(atom.value)) if atom.ignore_case else str(atom.value)
    if operator in _AS_PATTERN:
        operator, text = Operator.LIKE, _AS_PATTERN[operator].format(_WILDCARD.sub(r"\\\g<0>", text))
    return replace(atom, operator=operator, value=text)
