"""Finds a ``clear_when`` that is valid, but cannot end a match. Each later alarm would then be silenced."""

import re
from dataclasses import replace
from typing import Any

from pubsub_cluster.language.arithmetic import COMPARE
from pubsub_cluster.language.checks.parts import threshold_of
from pubsub_cluster.language.checks.storage import check_of
from pubsub_cluster.language.compiler.canonical import canonical_literal
from pubsub_cluster.language.dialects import filters_in
from pubsub_cluster.language.dialects.search_box import read_search
from pubsub_cluster.language.expression import (
    COMPARISONS,
    And,
    Atom,
    Expression,
    Operator,
    Quantified,
    Within,
)
from pubsub_cluster.language.lint.findings import CLEAR_CODE, Finding
from pubsub_cluster.language.lint.rules import family_of, span_of
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.subscription import decoded

COMPARISONS_MAX = 400  # of literals, for one subscription
MEMBERS_MAX = 1_000  # of a list that is compared
IMPLIES_RULE = Finding(
    CLEAR_CODE,
    "every event that satisfies it also matches the rule, so a match never ends. Check its direction.",
)
READ_AS_WORDS = Finding(
    CLEAR_CODE,
    "it looks like a comparison, but the dialect makes it words to search for. Omit `dialect`, and give the "
    'rule as {"dialect": "search", "filter": ...}.',
)
_COMPARISON = re.compile(r"[\w`\]] ?(?:[<>!=]?=|[<>]) ?[-\w'\"]|\bEXISTS \w")


def is_read_as_words(condition: bytes) -> bool:
    """Return whether a valid expression, encoded as JSON, has a search that looks like a comparison."""
    filters = filters_in(decoded(condition)) if b'"search"' in condition else ()
    return any(
        one["dialect"] == "search" and _COMPARISON.search(read_search(one["filter"]).text) for one in filters
    )


def implies(condition: NormalForm, rule: NormalForm) -> bool:
    """Return whether equal predicates, ranges and lists show that all events of one satisfy the other."""
    given, wanted = condition.clauses or (), rule.clauses or ()
    if not given or sum(map(len, given)) * sum(map(len, wanted)) > COMPARISONS_MAX:
        return False

    def follows(first: int, second: int) -> bool:
        inner, outer = condition.predicates[first >> 1], rule.predicates[second >> 1]
        if (first ^ second) & 1:
            return not first & 1 and _are_apart(inner, outer)
        if inner == outer:
            return True
        return _is_narrower(outer, inner) if first & 1 else _is_narrower(inner, outer)

    is_implied = all(
        any(all(any(follows(one, other) for one in clause) for other in needed) for needed in wanted)
        for clause in given
    )
    return is_implied and _check_follows(check_of(condition), check_of(rule))


def _check_follows(given: Expression | None, wanted: Expression | None) -> bool:
    """Compare the checks themselves: as ranges, their pseudo-predicates all look alike."""
    if wanted is None or given == wanted:
        return True
    if given is None:
        return False
    ones, others = _conjuncts(given), _conjuncts(wanted)
    if len(ones) * len(others) > COMPARISONS_MAX:
        return False
    return all(any(one == other or _is_stricter(one, other) for one in ones) for other in others)


def _conjuncts(check: Expression) -> tuple[Expression, ...]:
    return check.children if isinstance(check, And) else (check,)


def _is_stricter(given: Expression, wanted: Expression) -> bool:
    """Return whether both are tests of one kind, of which the first implies the second."""
    if isinstance(given, Within) and isinstance(wanted, Within):
        return given.meters <= wanted.meters and replace(given, meters=wanted.meters) == wanted
    if isinstance(given, Quantified) and isinstance(wanted, Quantified):
        is_alike = (given.path, given.every) == (wanted.path, wanted.every)
        return is_alike and _check_follows(given.condition, wanted.condition)
    if isinstance(given, Atom) and isinstance(wanted, Atom):
        narrow, wide = _comparison_of(given), _comparison_of(wanted)
        return narrow is not None and wide is not None and _is_narrower(narrow, wide)
    return _is_stricter_threshold(given, wanted)


def _comparison_of(atom: Atom) -> Predicate | None:
    """Return the predicate of an atom that compares an attribute with a constant."""
    is_simple = atom.operator in COMPARISONS - {Operator.NE} and not atom.other
    literal = canonical_literal(atom, EMPTY_SCHEMA) if is_simple else None
    return None if literal is None or literal[1] else literal.predicate


def _is_stricter_threshold(given: Expression, wanted: Expression) -> bool:
    inner, outer = threshold_of(given), threshold_of(wanted)
    if inner is None or outer is None or inner[0] != outer[0]:
        return False
    (_, operator, bound), (_, wanted_operator, wanted_bound) = inner, outer
    both = {operator, wanted_operator}
    has_one_direction = both <= {Operator.GT, Operator.GE} or both <= {Operator.LT, Operator.LE}
    return (has_one_direction or operator is Operator.EQ) and COMPARE[wanted_operator](bound, wanted_bound)


def _members(predicate: Predicate) -> set[tuple[ValueKind | None, Any]]:
    """Return the values of an equality, or of a list that is not too long; none for other predicates."""
    if predicate.kind is PredicateKind.SET and len(predicate.constants) <= MEMBERS_MAX:
        return {(family_of(kind), value) for kind, value in predicate.constants}
    is_point = (
        predicate.kind is PredicateKind.RANGE and predicate.lo is not None and predicate.lo == predicate.hi
    )
    return {(family_of(predicate.value_kind), predicate.lo)} if is_point else set()


def _are_apart(one: Predicate, other: Predicate) -> bool:
    """Return whether both list values of one attribute and kind, and share none."""
    if one.attribute != other.attribute or not (ones := _members(one)) or not (others := _members(other)):
        return False
    return ones.isdisjoint(others) and len({kind for kind, _ in ones | others}) == 1


def _is_narrower(inner: Predicate, outer: Predicate) -> bool:
    if inner.attribute != outer.attribute or max(len(inner.constants), len(outer.constants)) > MEMBERS_MAX:
        return False
    if members := _members(inner):
        return _allows(outer, members)
    if inner.kind is outer.kind is PredicateKind.EXCEPT:
        return inner.value_kind is outer.value_kind and set(inner.constants).issuperset(outer.constants)
    narrow, wide = span_of(inner, EMPTY_SCHEMA), span_of(outer, EMPTY_SCHEMA)
    return bool(narrow and wide and narrow[0] == wide[0] and wide[1] <= narrow[1] and narrow[2] <= wide[2])


def _allows(predicate: Predicate, members: set[tuple[ValueKind | None, Any]]) -> bool:
    if predicate.kind is PredicateKind.SET:
        return members <= _members(predicate)
    kinds, values = zip(*members, strict=True)
    if set(kinds) != {family_of(predicate.value_kind)}:
        return False
    if predicate.kind is PredicateKind.EXCEPT:
        return members.isdisjoint(predicate.constants)
    span = span_of(predicate, EMPTY_SCHEMA)
    return span is not None and span[1] <= (min(values), False) and (max(values), True) <= span[2]
