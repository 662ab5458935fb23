"""Finds subscriptions that the index cannot narrow down, so that they are tested on every event.

`UNINDEXED` is the one list of such conditions. The linter's warning takes its reason and remedy from it.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Final, NamedTuple, assert_never, cast

from pubsub_cluster.language.checks.parts import indexed_threshold_of
from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES, SHAPE, expression_of_shape
from pubsub_cluster.language.expression import (
    COMPARISONS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Quantified,
    Reference,
    Spatial,
)
from pubsub_cluster.language.lint.findings import COST_CODE, Finding
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.strings.needles import needles_of
from pubsub_cluster.language.strings.regex_literals import surely_has_literal

SHAPES_MAX: Final = 256  # cached
PATTERN_BYTES_MAX: Final = 1_024
"""A longer pattern is assumed to have a literal, because the linter runs in the coordinator's event loop."""


class Unindexed(NamedTuple):
    """A kind of condition that the index cannot use.

    Attributes
    ----------
    name : str
    example : str
        A subscription that gets this warning.
    reason, remedy : str
        One sentence each.
    """

    name: str
    example: str
    reason: str
    remedy: str

    def finding(self) -> Finding:
        """Return the warning for a subscription that has nothing better in one of its OR branches."""
        return Finding(COST_CODE, f"this subscription is tested on every event. {self.reason} {self.remedy}")


NEGATION: Final = Unindexed(
    "negation",
    "status != 'ok'",
    "NOT, != and NOT IN name no value that an event must have.",
    "List the wanted values with IN, or add an equality with AND.",
)
PATTERN: Final = Unindexed(
    "pattern without a literal",
    "code MATCHES '[0-9]{4}'",
    "Its pattern has no text that every match must contain.",
    "Put a fixed word into each alternative of the pattern, or add an equality with AND.",
)
TWO_VALUES: Final = Unindexed(
    "two attributes or terms",
    "price > `limit`",
    "Both sides of its comparison come from the event.",
    "Add an equality with AND, or compare numbers with a constant, as in a - b > 0.",
)
NESTED_TERM: Final = Unindexed(
    "arithmetic inside NOT or ANY",
    "ANY items (price * qty > 1000)",
    "Arithmetic is indexed only outside NOT and ANY.",
    "Add a plain condition on the element, or an equality with AND.",
)
EVERY_ELEMENT: Final = Unindexed(
    "ALL",
    "ALL items (price > 100)",
    "ALL names no value that an event must have.",
    "Add ANY with the same condition if empty arrays need not match, or add an equality with AND.",
)
STRUCTURE: Final = Unindexed(
    "IS",
    "customer IS OBJECT",
    "IS tests the structure of an event, which is not indexed.",
    "Use EXISTS for strings, numbers and Booleans, or add an equality with AND.",
)
UNINDEXED: Final = (NEGATION, PATTERN, TWO_VALUES, NESTED_TERM, EVERY_ELEMENT, STRUCTURE)

# What a condition offers the index. AND takes the least of its operands, and OR the greatest.
# A catch-all such as `a EXISTS` is reached by most events too, but it then matches, so no work is wasted.
_KEY, _NOTHING, _CATCH_ALL = range(3)
_Offer = tuple[int, Unindexed | None]
_ANY_TEXT: Final = frozenset(
    {("like", b"*"), ("like", b"?*"), *(("matches", one) for one in (b"", b".", b".*", b".+", b"^.*$"))}
)
_GLOB_LITERAL: Final = re.compile(rb"\w{3}")
_KEY_OPERATORS: Final = COMPARISONS - {Operator.NE} | {Operator.IN, Operator.BETWEEN}
_KEY_KINDS: Final = frozenset({PredicateKind.RANGE, PredicateKind.SET})
_BOOLEANS: Final = (ValueKind.BOOLEAN, False), (ValueKind.BOOLEAN, True)


def is_key(predicate: Predicate) -> bool:
    """Return whether the index can surely file a clause under a predicate; no pattern is parsed."""
    if predicate.kind is not PredicateKind.TEXT:
        return predicate.kind in _KEY_KINDS and not _is_whole_kind(predicate)
    if predicate.text_operator == "like":
        return _GLOB_LITERAL.search(cast(bytes, predicate.constants[0][1])) is not None
    return predicate.text_operator != "matches"


def _is_whole_kind(predicate: Predicate) -> bool:
    """Return whether a predicate holds for every value of one kind, as the first half of ``!=`` does."""
    if predicate.kind is PredicateKind.RANGE:
        return predicate.lo is None and predicate.hi is None
    return predicate.constants == _BOOLEANS


def unindexed_by(form: NormalForm) -> Unindexed | None:
    """Return why a subscription is tested on every event; None if it is not, or is a plain catch-all."""
    predicates = form.predicates
    if form.clauses is not None:
        offers = [_of_clause(predicates, one) for one in form.clauses if not _has_key(predicates, one)]
    elif (
        _of_program(
            form.program, lambda literal: (_KEY if _has_key(predicates, [literal]) else _NOTHING, None)
        )[0]
        == _KEY
    ):
        return None
    else:
        offers = [_of_program(form.program, lambda literal: _of_literal(predicates, literal))]
    if not offers or not (causes := [cause for rank, cause in offers if rank != _KEY]):
        return None
    for predicate in predicates:
        if predicate.text_operator == SHAPE:
            rank, cause = _of_check(predicate)
            if rank == _KEY:
                return None
            has_exists = any(one.kind is PredicateKind.EXISTS for one in predicates)  # as IS NULL does
            if has_exists and cause is STRUCTURE and NEGATION in causes:
                causes[causes.index(NEGATION)] = cause
            causes.append(cause)
    return next(filter(None, causes), None)


def _has_key(predicates: Sequence[Predicate], clause: Sequence[int]) -> bool:
    # The first literal is usually a key, and a generator for `any` would cost more than testing it.
    for literal in clause:  # noqa: SIM110
        if not literal & 1 and is_key(predicates[literal >> 1]):
            return True
    return False


@lru_cache(SHAPES_MAX)
def _of_check(shape: Predicate) -> _Offer:
    """Judge a check by its shape, which similar subscriptions share; the constants do not matter."""
    check = expression_of_shape(shape, lambda: 0)
    if _has_thresholds(check):
        return _KEY, None
    return _NOTHING, next(_causes_in(check, False), None)


def _of_clause(predicates: Sequence[Predicate], clause: Sequence[int]) -> _Offer:
    best: _Offer = _CATCH_ALL, None
    for literal in clause:
        offer = _of_literal(predicates, literal)
        if offer[0] == _KEY:
            return offer
        if offer[0] < best[0]:
            best = offer
    return best


def _of_program(program: Sequence[int], of_literal: Callable[[int], _Offer]) -> _Offer:
    stack: list[_Offer] = []
    for code in program:
        if code >= 0:
            stack.append(of_literal(code))
        else:
            count, is_or = divmod(-code, 2)
            stack[-count:] = [(max if is_or else min)(stack[-count:], key=lambda offer: offer[0])]
    return stack[0]


def _of_literal(predicates: Sequence[Predicate], literal: int) -> _Offer:
    predicate = predicates[literal >> 1]
    operator = predicate.text_operator
    if operator in PSEUDO_PREDICATES:
        return _CATCH_ALL, None
    if predicate.kind is PredicateKind.COMPARE:
        return _NOTHING, TWO_VALUES
    if literal & 1 or predicate.kind is PredicateKind.EXCEPT:
        return _NOTHING, NEGATION
    if is_key(predicate):
        return _KEY, None
    if predicate.kind is not PredicateKind.TEXT or (operator, predicate.constants[0][1]) in _ANY_TEXT:
        return _CATCH_ALL, None
    pattern = cast(bytes, predicate.constants[0][1])
    if len(pattern) > PATTERN_BYTES_MAX or (operator == "matches" and surely_has_literal(pattern.decode())):
        return _KEY, None
    return (_KEY, None) if needles_of(predicate).needles else (_NOTHING, PATTERN)


def _has_thresholds(node: Expression) -> bool:
    """Return whether every way for a check to hold has a threshold on a term, or a plain key beside one."""
    if isinstance(node, And):
        return any(map(_has_thresholds, node.children))
    if not isinstance(node, Or):
        return _is_threshold(node)
    others = [child for child in node.children if not _has_thresholds(child)]
    are_keys = [
        isinstance(one, Atom) and one.other is None and one.operator in _KEY_OPERATORS for one in others
    ]
    return len(others) < len(node.children) and all(are_keys)


def _is_threshold(node: Expression) -> bool:
    """Return whether a node compares one computed term with a constant, or is indexed as if it did."""
    if not isinstance(node, Comparison) or node.operator is Operator.NE:
        return False
    return not _has_two_terms(node) or indexed_threshold_of(node) is not None


def _has_two_terms(node: Comparison) -> bool:
    return isinstance(node.left, Reference | Arithmetic) and isinstance(node.right, Reference | Arithmetic)


def _causes_in(node: Expression, negated: bool) -> Iterator[Unindexed]:
    """Yield the parts of a check, or of its negation, that give the index nothing."""
    if isinstance(node, Not):
        yield from _causes_in(node.child, not negated)
    elif isinstance(node, And | Or):
        for child in node.children:
            yield from _causes_in(child, negated)
    elif isinstance(node, Quantified):
        if node.every == negated:
            yield from _causes_in(node.condition, negated)
        else:
            yield EVERY_ELEMENT if node.every else NEGATION
    elif isinstance(node, Is):
        yield STRUCTURE
    elif isinstance(node, Comparison):
        is_unequal = node.operator is Operator.NE
        yield TWO_VALUES if _has_two_terms(node) else NEGATION if is_unequal else NESTED_TERM
    elif not isinstance(node, Atom | Spatial):
        assert_never(node)
    elif negated:
        yield NEGATION
