"""Stores a check inside a normal form, so that the catalogue needs no further columns for it.

A check travels in *pseudo-predicates*, which are negated predicates with an empty range. A pseudo-predicate
always holds, so indexing, copying and compaction can treat it as an ordinary predicate.

The first kind of pseudo-predicate holds the check's *shape*: its tree without the constants, as JSON. Similar
subscriptions share a shape. The second kind holds the constants. Further pseudo-predicates name the
attributes that only the check reads, so that these attributes are not pruned from events.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from operator import attrgetter
from typing import Any, assert_never

import msgspec

from pubsub_cluster.language.areas import is_area
from pubsub_cluster.language.expression import (
    ELEMENT,
    WORD_OPERATORS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Expression,
    Inside,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Quantified,
    Reading,
    Reference,
    Term,
    Within,
    full_name,
    paths_of,
    predicates_of,
)
from pubsub_cluster.language.predicate import (
    CanonicalConstant,
    NormalForm,
    Predicate,
    PredicateKind,
    ValueKind,
)

SHAPE, CONSTANTS, ATTRIBUTE = PSEUDO_PREDICATES = ("check shape", "check constants", "check attribute")
"""The `text_operator` of each kind of pseudo-predicate."""

# Only a text predicate can be on any attribute. This pattern never matches.
_ANY_ATTRIBUTE = Predicate(
    PredicateKind.TEXT,
    None,
    constants=((ValueKind.TEXT, b"nothing after the end$."),),
    text_operator="matches",
)
_RANGE, _BOOLEAN, _NUMBER, _TEXT = PredicateKind.RANGE, ValueKind.BOOLEAN, ValueKind.NUMBER, ValueKind.TEXT
_KINDS = {bool: _BOOLEAN, bytes: _TEXT}
_operator_of = attrgetter("text_operator")


def with_check(form: NormalForm, check: Expression) -> NormalForm:
    """Return `form`, which must be satisfiable, with the pseudo-predicates of a schema-free check."""
    return with_pseudo_predicates(form, *shape_and_constants(check), names_read(check))


def shape_and_constants(check: Expression | Term) -> tuple[bytes, list[Any]]:
    """Return a check, or a piece of one, as it is stored."""
    constants: list[Any] = []
    return msgspec.json.encode(_shape(check, constants)), constants


def names_read(check: Expression) -> list[str | None]:
    """Return the distinct attributes of a check, in order; None stands for any attribute."""
    names: dict[str | None, None] = {}
    for predicate, scope in predicates_of(check):
        names.update((full_name(path, scope), None) for path in paths_of(predicate))
        if isinstance(predicate, Atom) and predicate.attribute is None:
            names[None] = None
    return list(names)


def with_pseudo_predicates(
    form: NormalForm, shape: bytes, constants: Sequence[Any], names: Sequence[str | None]
) -> NormalForm:
    """Do what `with_check` does, given the results of `shape_and_constants` and `names_read`."""
    named = {predicate.attribute for predicate in form.predicates}
    first = next(filter(None, [*filter(named.__contains__, names), *names]), ELEMENT)
    pseudo_predicates = [
        _pseudo_predicate(SHAPE, first, ((_TEXT, shape),)),
        _pseudo_predicate(CONSTANTS, first, typed_constants(constants)),
    ]
    for name in names:
        if name not in named and name != first:
            pseudo_predicates.append(
                _ANY_ATTRIBUTE if name is None else _pseudo_predicate(ATTRIBUTE, name, ())
            )
    predicates = (*form.predicates, *pseudo_predicates)
    literals = range(2 * len(form.predicates) + 1, 2 * len(predicates), 2)
    if form.clauses is None:
        return NormalForm(predicates, None, (*form.program, *literals, -2 * (len(literals) + 1)))
    return NormalForm(predicates, ((*form.clauses[0], *literals), *form.clauses[1:]))


def typed_constants(constants: Sequence[Any]) -> tuple[tuple[ValueKind, CanonicalConstant], ...]:
    """Return the constants of a check as their pseudo-predicate has them."""
    return tuple(
        [
            (_TEXT, one.encode()) if isinstance(one, str) else (_KINDS.get(type(one), _NUMBER), one)
            for one in constants
        ]
    )


def has_check(form: NormalForm) -> bool:
    """Return whether a normal form carries a check."""
    return SHAPE in map(_operator_of, form.predicates)


def check_of(form: NormalForm) -> Expression | None:
    """Return the check that a normal form carries, if any."""
    carried = {
        each.text_operator: each for each in form.predicates if each.text_operator in PSEUDO_PREDICATES
    }
    if not carried:
        return None
    return expression_of_shape(carried[SHAPE], iter(constants_of(carried[CONSTANTS])).__next__)


def constants_of(pseudo_predicate: Predicate) -> list[Any]:
    """Return the constants of a check, given their pseudo-predicate."""
    return [
        value.decode() if isinstance(value, bytes) and not is_area(value) else value
        for _, value in pseudo_predicate.constants
    ]


def expression_of_shape(pseudo_predicate: Predicate, next_constant: Callable[[], Any]) -> Expression:
    """Return the check that has a stored shape, calling `next_constant` for each constant in order."""
    ((_, shape),) = pseudo_predicate.constants
    assert isinstance(shape, bytes)
    expression: Expression = _filled(msgspec.json.decode(shape), next_constant)
    return expression


def _pseudo_predicate(
    role: str, name: str, constants: tuple[tuple[ValueKind, CanonicalConstant], ...]
) -> Predicate:
    return Predicate(_RANGE, name, _BOOLEAN, True, None, True, False, constants, role)


def _shape(node: Expression | Term, constants: list[Any]) -> list[Any]:
    """Return a node as nested lists, and append its constants. Snapshots and layouts store these lists."""
    match node:
        case Atom(reading=Reading() as reading) | Comparison(reading=Reading() as reading):
            return ["reading", reading, _shape(replace(node, reading=None), constants)]
        case Atom(name, Operator.BETWEEN):
            constants += node.lo, node.hi
            return ["between", name, node.lo_open, node.hi_open]
        case Atom(name, operator, value) if operator in WORD_OPERATORS or node.ignore_accents:
            count = len(value) if isinstance(value, tuple) else None
            constants += value if isinstance(value, tuple) else [] if value is None else [value]
            return [
                "text",
                name,
                operator,
                count,
                node.ignore_case,
                node.other,
                node.ignore_accents,
                node.stemmed,
            ]
        case Atom(name, operator, tuple(members)):
            constants += members
            return ["list", name, operator, len(members), node.ignore_case]
        case Atom(name, operator, value):
            constants += [] if value is None else [value]
            return ["atom", name, operator, value is not None, node.ignore_case, node.other]
        case And(children) | Or(children):
            return ["and" if isinstance(node, And) else "or", *[_shape(each, constants) for each in children]]
        case Not(child):
            return ["not", _shape(child, constants)]
        case Quantified(path, condition, every):
            return ["quantified", path, _shape(condition, constants), every]
        case Is(path, presence):
            return ["is", path, presence]
        case Within() | Inside() if any(node.as_numbers):
            return [
                "as numbers",
                *node.as_numbers,
                _shape(replace(node, as_numbers=(False, False)), constants),
            ]
        case Within(point):
            constants += node.latitude, node.longitude, node.meters
            return ["within", *point]
        case Inside(point, area):
            constants.append(area)
            return ["inside", *point]
        case Comparison() | Arithmetic():
            tag = "compare" if isinstance(node, Comparison) else "calculate"
            return [tag, node.operator, _shape(node.left, constants), _shape(node.right, constants)]
        case Reference(path, as_number):
            return ["reference", path, as_number]
        case int() | float():
            constants.append(node)
            return ["number"]
    assert_never(node)


def _filled(shape: list[Any], constant: Callable[[], Any]) -> Any:
    match shape:
        case ["reading", reading, node]:
            return replace(_filled(node, constant), reading=Reading(reading))
        case ["between", name, lo_open, hi_open]:
            return Atom(name, Operator.BETWEEN, None, constant(), constant(), lo_open, hi_open)
        case ["text", name, operator, count, ignore_case, other, accents, stemmed]:
            value = (
                None if other else constant() if count is None else tuple(constant() for _ in range(count))
            )
            atom = Atom(name, Operator(operator), value, ignore_case=ignore_case, other=other)
            return replace(atom, ignore_accents=accents, stemmed=stemmed)
        case ["list", name, operator, count, ignore_case]:
            members = tuple(constant() for _ in range(count))
            return Atom(name, Operator(operator), members, ignore_case=ignore_case)
        case ["atom", name, operator, has_value, ignore_case, other]:
            value = constant() if has_value else None
            return Atom(name, Operator(operator), value, ignore_case=ignore_case, other=other)
        case ["and" | "or" as tag, *children]:
            return (And if tag == "and" else Or)(tuple([_filled(each, constant) for each in children]))
        case ["not", child]:
            return Not(_filled(child, constant))
        case ["quantified", path, condition, every]:
            return Quantified(tuple(path), _filled(condition, constant), every)
        case ["is", path, presence]:
            return Is(tuple(path), Presence(presence))
        case ["as numbers", of_latitude, of_longitude, place]:
            return replace(_filled(place, constant), as_numbers=(of_latitude, of_longitude))
        case ["within", *point]:
            return Within(tuple(map(tuple, point)), constant(), constant(), constant())
        case ["inside", *point]:
            return Inside(tuple(map(tuple, point)), constant())
        case ["compare", operator, left, right]:
            return Comparison(Operator(operator), _filled(left, constant), _filled(right, constant))
        case ["calculate", operator, left, right]:
            return Arithmetic(operator, _filled(left, constant), _filled(right, constant))
        case ["reference", path, as_number]:
            return Reference(tuple(path), as_number)
        case ["number"]:
            return constant()
    raise ValueError(f"a stored check has a node of a newer release: {shape[0]!r}")
