"""Converts atoms to canonical predicates, defining each operator's meaning in one place.

`canonical_literal` converts an atom's constants to the attribute's domain and expresses it as one of the
kinds in `language.predicate`. An unsatisfiable atom becomes None. No atom is always true: all are false on a
missing attribute except ``not exists``, which becomes a negated predicate. An atom that needs several
predicates raises `Compound`.

Ranges are normalised so that equal ranges compare equal. Bounds that exclude nothing are removed, and integer
domains get closed integer bounds.
"""

import math
import re
from collections.abc import Callable
from functools import lru_cache
from itertools import repeat
from typing import Any, Final, NamedTuple

import numpy as np

from pubsub_cluster.base.errors import DomainError, ExpressionError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.language.checks.domains import check_number_source
from pubsub_cluster.language.expression import (
    COMPARISONS,
    EXCLUDED_BY,
    ORDERS,
    And,
    Atom,
    Expression,
    Modifiers,
    Not,
    Operator,
    Or,
    Reading,
    renamed,
)
from pubsub_cluster.language.predicate import (
    KIND_OF_READING,
    CanonicalConstant,
    Predicate,
    PredicateKind,
    ValueKind,
)
from pubsub_cluster.language.readings import as_read, by_reading, read, reading_of
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.language.strings.match import compile_operator
from pubsub_cluster.language.strings.word_patterns import split_pattern
from pubsub_cluster.language.syntax.wellformed import WITH_ORDER, checked_constant, common_type
from pubsub_cluster.language.timestamps import DAY_US, LAST_US, wall_clock_us

NUMBER: Final = ValueKind.NUMBER
TEXT: Final = ValueKind.TEXT
NUMERIC: Final = ValueKind.NUMERIC
BOOLEAN: Final = ValueKind.BOOLEAN
RANGE: Final = PredicateKind.RANGE

SHARED_TEXTS_MAX, SHARED_TEXT_SIZE_MAX = 1_024, 64

TypedConstant = tuple[ValueKind, CanonicalConstant]

# Text operators that check their pattern when it is compiled.
_COMPILED: Final = frozenset({Operator.LIKE, Operator.MATCHES, Operator.IN_NETWORK, Operator.WORDS})
_ASCII_WORD: Final = re.compile("[A-Za-z0-9]")
_CONSTANTS_FIELD: Final = Predicate._fields.index("constants")
_AFFIXES: Final = frozenset({Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS})
_ORDERED_COMPARISONS: Final = WITH_ORDER & COMPARISONS
# Domains whose canonical values are the values themselves, by what they compare with.
_PLAIN_FAMILY: Final = {
    DomainKind.INTEGER: NUMBER,
    DomainKind.FLOAT: NUMBER,
    DomainKind.STRING: TEXT,
    DomainKind.BOOLEAN: BOOLEAN,
}
_WHOLE_DOMAINS: Final = frozenset({DomainKind.INTEGER, DomainKind.TIMESTAMP, DomainKind.ENUMERATED})
_WITHOUT_READING: Final = frozenset({Operator.EXISTS, Operator.NOT_EXISTS, Operator.UNDER})
_PAIR_KINDS: Final[dict[Reading | None, ValueKind]] = {Reading.PLAIN: TEXT, Reading.TIME: ValueKind.TIME}
THRESHOLDS: Final = {
    Operator.GT: (True, Predicate(RANGE, None, lo_open=True)[5:]),
    Operator.GE: (True, Predicate(RANGE, None)[5:]),
    Operator.LT: (False, Predicate(RANGE, None, hi_open=True)[5:]),
    Operator.LE: (False, Predicate(RANGE, None)[5:]),
}
"""By operator: whether its constant is the lower end, and the fields of its predicate after the ends."""


class Literal(NamedTuple):
    """A canonical predicate, negated or not."""

    predicate: Predicate
    negated: bool = False


class Compound(ExpressionError):
    """An atom is not one predicate; compile `expression` in its place. A fast path may decline it instead."""

    def __init__(self, expression: Expression) -> None:
        super().__init__("the atom needs several predicates")
        self.expression = expression

    def named(self, name: str | None) -> Expression:
        """Return `expression` with another spelling of its one attribute."""

        def walk(node: Any) -> Expression:
            if isinstance(node, Atom):
                return renamed(node, name)
            return (
                Not(walk(node.child))
                if isinstance(node, Not)
                else type(node)(tuple(map(walk, node.children)))
            )

        return walk(self.expression)


def canonical_literal(atom: Atom, schema: Schema) -> Literal | None:
    """Return an atom's canonical literal, or None if it is unsatisfiable.

    Parameters
    ----------
    atom : Atom
        Well formed (`pubsub_cluster.language.syntax.wellformed`).
    schema : Schema

    Raises
    ------
    DomainError
        A constant or an operator does not suit the attribute's declared domain, or the attribute is not
        declared and the schema is closed.
    ExpressionError
        A pattern does not compile, a network does not parse, a boolean is compared by order.
    Compound
    """
    name = atom.attribute
    if name is None:
        return Literal(_text_predicate(None, atom))
    attribute = schema.resolve(name)
    if atom.is_guess and attribute is not None:
        return None
    if atom.other is not None:
        _check_comparable(atom, attribute, schema.resolve(atom.other))
        reading = Reading.PLAIN if schema.has_string(name, atom.other) else atom.reading
        return Literal(
            Predicate(
                PredicateKind.COMPARE,
                name,
                _PAIR_KINDS.get(reading),
                text_operator=atom.operator.value,
                ignore_case=atom.ignore_case,
                ignore_accents=atom.ignore_accents,
                other=atom.other,
            )
        )
    is_on_text = atom.is_on_text
    if is_on_text and attribute is not None and attribute.domain is not DomainKind.STRING:
        raise _unsuited(atom, attribute, "is for strings")
    if atom.operator in EXCLUDED_BY:
        return _exclusion(name, atom, attribute, schema)
    if is_on_text:
        return _text_literal(name, atom)
    reading = atom.reading
    if attribute is not None and reading in KIND_OF_READING:
        check_number_source(attribute)
        reading, attribute = reading if attribute.domain is DomainKind.STRING else None, None
    elif reading is None and atom.operator not in _WITHOUT_READING:
        if attribute is None:
            reading, atom = _as_read(atom)
        elif attribute.domain is DomainKind.TIMESTAMP:
            atom = _with_whole_days(atom, attribute)
    literal = _MEANINGS[atom.operator](name, atom, attribute)
    if literal is None or reading is None or reading is Reading.PLAIN:
        return literal
    return Literal(_on_reading(literal.predicate, KIND_OF_READING[reading]))


# -- readings -----------------------------------------------------------------------------------------------


def _as_read(atom: Atom) -> tuple[Reading, Atom]:
    """Return the reading that an atom tests of an undeclared attribute, and the atom with such constants."""
    if not isinstance(atom.value, tuple):
        reading, *constants = as_read(atom)
        is_same = reading is Reading.PLAIN or constants == [atom.value, atom.lo, atom.hi]
        return reading, atom if is_same else _with_constants(atom, *constants)
    lists = by_reading(atom.value)
    if len(lists) > 1:
        raise Compound(Or(tuple(_with_constants(atom, own) for own in lists.values())))
    ((reading, members),) = lists.items()
    if reading is Reading.PLAIN:
        return reading, atom
    return reading, _with_constants(atom, tuple(read(reading, one) for one in members))


def _with_constants(atom: Atom, value: Any, lo: Any = None, hi: Any = None) -> Atom:
    ends = () if lo is None else (lo, hi, atom.lo_open, atom.hi_open)
    return Atom(atom.attribute, atom.operator, value, *ends)


def _on_reading(numeric: Predicate, kind: ValueKind) -> Predicate:
    """Return a predicate whose numbers are those of a reading."""
    members = tuple([(kind, number) for _, number in numeric.constants])
    return Predicate(numeric.kind, numeric.attribute, numeric.value_kind and kind, *numeric[3:7], members)


def _with_whole_days(atom: Atom, declared: Attribute) -> Atom:
    """Return an atom on a declared timestamp in which each date covers its day in the attribute's zone."""

    def end(constant: Any, is_last: bool = True) -> Any:
        if not is_last or reading_of(constant, False) is not Reading.DATE:
            return constant
        last_us = wall_clock_us((read(Reading.DATE, constant) + 1) * DAY_US, declared.time_zone) - 1
        return f"{np.datetime64(min(last_us, LAST_US), 'us')}Z"  # a number would be in the declared unit

    name, operator, value = atom.attribute, atom.operator, atom.value
    if operator is Operator.BETWEEN:
        return _with_constants(atom, None, end(atom.lo, atom.lo_open), end(atom.hi, not atom.hi_open))
    if operator in ORDERS:
        return _with_constants(atom, end(value, operator in (Operator.LE, Operator.GT)))
    if not isinstance(value, tuple):
        return atom if end(value) is value else Atom(name, Operator.BETWEEN, lo=value, hi=end(value))
    if Reading.DATE in by_reading(value):
        raise Compound(Or(tuple(Atom(name, Operator.EQ, one) for one in value)))
    return atom


def _exclusion(name: str, atom: Atom, attribute: Attribute | None, schema: Schema) -> Literal | None:
    """Return the meaning of ``!=`` or ``not in``: some value is of their kind, and no value is excluded."""
    members: Any = atom.value if isinstance(atom.value, tuple) else (atom.value,)
    if not members:
        return Literal(Predicate(PredicateKind.EXISTS, name))
    modifiers = Modifiers(ignore_case=atom.ignore_case, ignore_accents=atom.ignore_accents)
    excluded = Atom(name, EXCLUDED_BY[atom.operator], atom.value, **modifiers, reading=atom.reading)
    is_plain = not atom.is_on_text and atom.reading in (None, Reading.PLAIN)
    has_times = is_plain and atom.reading is None and by_reading(members).keys() != {Reading.PLAIN}
    if attribute is not None and is_plain:
        constants = _typed_set(_with_constants(atom, members), attribute)
        kind = constants[0][0]
        if len(constants) == (2 if kind is BOOLEAN else attribute.value_count):
            return None  # nothing is left
        if attribute.unique and not (has_times and attribute.domain is DomainKind.TIMESTAMP):
            return Literal(Predicate(PredicateKind.EXCEPT, name, kind, constants=constants))
        raise Compound(And((Atom(name, Operator.EXISTS), Not(excluded))))
    kinds = {_typed(one, None)[0] for one in {type(one): one for one in members}.values()}
    if len(kinds) > 1:
        return None  # no single value differs, within its kind, from constants of two kinds
    if kinds == {BOOLEAN}:
        comparable = Atom(name, Operator.IN, (False, True))
    elif has_times:
        comparable = Atom(name, Operator.GE, -math.inf, reading=Reading.TIME)
    elif kinds == {TEXT}:
        comparable = Atom(name, Operator.GE, "")
    else:
        comparable = Atom(name, Operator.GE, -math.inf, reading=atom.reading or Reading.PLAIN)
    raise Compound(And((comparable, Not(excluded))))


# -- constants ----------------------------------------------------------------------------------------------


def _typed(constant: Any, attribute: Attribute | None) -> TypedConstant:
    """Return kind and canonical form of a constant, checked against the attribute's declaration, if any."""
    value: Any = constant if attribute is None else attribute.canonical_constant(constant)
    kind = type(value)
    if kind is str:
        return TEXT, value.encode()
    if kind is int and INT64_MIN <= value <= INT64_MAX:
        return NUMBER, value
    if kind is float and value == value:
        return NUMBER, _plain_number(value)
    if kind is bool:
        return BOOLEAN, value
    checked_constant(value)  # raises the specific error
    raise AssertionError(f"not a canonical constant: {value!r}")


def _plain_number(number: float) -> int | float:
    """Convert an integral float to int, so that equal constants have one representation."""
    if number.is_integer() and INT64_MIN <= number < 2.0**63:
        return int(number)
    return number


def _typed_set(atom: Atom, attribute: Attribute | None) -> tuple[TypedConstant, ...]:
    """Return the members of a list, sorted by kind and value, without repeats."""
    members = atom.value
    if not isinstance(members, tuple):
        raise AssertionError(f"not a well-formed list: {members!r}")
    if attribute is None and (kind := common_type(members, SHARED_TEXT_SIZE_MAX)):
        distinct: list[Any] = sorted(set(members))
        return tuple(map(_shared_text, distinct) if kind is str else zip(repeat(NUMBER), distinct))
    typed = {
        _shared_text(member)
        if attribute is None and type(member) is str and len(member) <= SHARED_TEXT_SIZE_MAX
        else _typed(member, attribute)
        for member in members
    }
    return tuple(sorted(typed))


@lru_cache(SHARED_TEXTS_MAX)
def _shared_text(text: str) -> TypedConstant:
    """Return one object for a member that many lists have, which halves their memory."""
    return TEXT, text.encode()


# -- operators on values ------------------------------------------------------------------------------------


def _equal(name: str, atom: Atom, attribute: Attribute | None) -> Literal | None:
    return _point(name, _typed(atom.value, attribute), attribute)


def _point(name: str, constant: TypedConstant, attribute: Attribute | None) -> Literal | None:
    kind, value = constant
    if attribute is not None and not _is_possible(constant, attribute):
        return None
    return Literal(Predicate(RANGE, name, kind, value, value))


def _is_possible(constant: TypedConstant, attribute: Attribute) -> bool:
    """Return whether the domain contains the constant; an integer domain has no fractions."""
    return attribute.domain is not DomainKind.INTEGER or type(constant[1]) is int


def _member(name: str, atom: Atom, attribute: Attribute | None) -> Literal | None:
    constants = _typed_set(atom, attribute)
    if attribute is not None:
        constants = tuple(constant for constant in constants if _is_possible(constant, attribute))
    if len(constants) <= 1:
        return _point(name, constants[0], attribute) if constants else None
    return Literal(Predicate(PredicateKind.SET, name, constants=constants))


def _ordered(name: str, atom: Atom, attribute: Attribute | None) -> Literal | None:
    _check_order(atom, atom.value, attribute)
    kind, value = _typed(atom.value, attribute)
    is_open = atom.operator is Operator.LT or atom.operator is Operator.GT
    if atom.operator is Operator.LT or atom.operator is Operator.LE:
        return _range(name, kind, attribute, None, value, False, is_open)
    return _range(name, kind, attribute, value, None, is_open, False)


def threshold(name: str, operator: Operator, number: float) -> Predicate:
    """Return the meaning of one of `THRESHOLDS` for an undeclared attribute and a valid, finite number."""
    is_lower_end, last_fields = THRESHOLDS[operator]
    end = _plain_number(number) if type(number) is float else number
    fields = (RANGE, name, NUMERIC, end, None) if is_lower_end else (RANGE, name, NUMERIC, None, end)
    return tuple.__new__(Predicate, fields + last_fields)


def interval(name: str, lo: float, hi: float) -> Predicate:
    """Return the meaning of BETWEEN for an undeclared attribute and two valid, finite, ascending numbers."""
    ends = _plain_number(lo) if type(lo) is float else lo, _plain_number(hi) if type(hi) is float else hi
    return tuple.__new__(Predicate, (RANGE, name, NUMERIC, *ends, *THRESHOLDS[Operator.GE][1]))


def _between(name: str, atom: Atom, attribute: Attribute | None) -> Literal | None:
    _check_order(atom, atom.lo, attribute)
    _check_order(atom, atom.hi, attribute)
    kind, lo = _typed(atom.lo, attribute)
    hi_kind, hi = _typed(atom.hi, attribute)
    return _range(name, kind, attribute, lo, hi, atom.lo_open, atom.hi_open) if kind is hi_kind else None


def _under(name: str, atom: Atom, attribute: Attribute | None) -> Literal:
    if attribute is None:
        raise DomainError(
            f"`under` needs a declared tree, and attribute {name!r} is not declared",
            seen=atom.value,
            remedy="Declare the attribute with domain hierarchical and its paths.",
            attribute=name,
        )
    first, last = attribute.subtree(str(atom.value))
    return Literal(Predicate(RANGE, name, NUMBER, first, last))


def _exists(name: str, atom: Atom, attribute: Attribute | None) -> Literal:
    return Literal(Predicate(PredicateKind.EXISTS, name), atom.operator is Operator.NOT_EXISTS)


_MEANINGS: Final[dict[Operator, Callable[[str, Atom, Attribute | None], Literal | None]]] = {
    Operator.EQ: _equal,
    Operator.LT: _ordered,
    Operator.LE: _ordered,
    Operator.GT: _ordered,
    Operator.GE: _ordered,
    Operator.BETWEEN: _between,
    Operator.IN: _member,
    Operator.EXISTS: _exists,
    Operator.NOT_EXISTS: _exists,
    Operator.UNDER: _under,
}


# -- ranges -------------------------------------------------------------------------------------------------


def _range(
    name: str, kind: ValueKind, attribute: Attribute | None, lo: Any, hi: Any, lo_open: bool, hi_open: bool
) -> Literal | None:
    """Return a normalised range, or None if it is empty. A bound of None is unbounded."""
    least, greatest = (b"", None) if kind is TEXT else (-math.inf, math.inf)
    if attribute is not None and attribute.domain in _WHOLE_DOMAINS:
        count = attribute.value_count
        least, greatest = (INT64_MIN, INT64_MAX) if count is None else (0, count - 1)
        lo = max(least, _whole_end(lo, lo_open, math.ceil, 1, least))
        hi = min(greatest, _whole_end(hi, hi_open, math.floor, -1, greatest))
        lo_open = hi_open = False
    lo = least if lo is None else lo
    hi = greatest if hi is None else hi
    if hi is not None and (lo > hi or (lo == hi and (lo_open or hi_open))):
        return None
    if lo != hi:
        # Drop bounds that exclude nothing; a single point keeps both.
        lo = None if lo == least and not lo_open else lo
        hi = None if hi == greatest and not hi_open else hi
    return Literal(Predicate(RANGE, name, kind, lo, hi, lo_open, hi_open))


def intersection(left: Predicate, right: Predicate) -> Predicate | None:
    """Return the range of the values in both ranges of one attribute; None when there are none."""
    if left.value_kind is not right.value_kind:
        return None
    ends: list[tuple[Any, bool]] = [(side.lo, side.lo_open) for side in (left, right) if side.lo is not None]
    lo, lo_open = max(ends, default=(None, False))  # at equal bounds, the open one is tighter
    ends = [(side.hi, not side.hi_open) for side in (left, right) if side.hi is not None]
    hi, hi_closed = min(ends, default=(None, True))
    if lo is not None and hi is not None and (lo > hi or (lo == hi and (lo_open or not hi_closed))):
        return None
    return left._replace(lo=lo, hi=hi, lo_open=lo_open, hi_open=not hi_closed)


def _whole_end(
    end: int | float | None, is_open: bool, inward: Callable[[float], int], step: int, unbounded: int
) -> int:
    """Return the outermost whole number inside one end of a range; it may lie outside 64 bits."""
    if end is None:
        return unbounded
    if math.isinf(end):
        return 2**64 if end > 0 else -(2**64)
    whole = inward(end)
    return whole + step if is_open and whole == end else whole


# -- text ---------------------------------------------------------------------------------------------------


def _text_literal(name: str, atom: Atom) -> Literal | None:
    """Return the meaning of a text operator, or of an operator with a modifier, on a named attribute."""
    operator = atom.operator
    if operator in _AFFIXES and atom.value == "":
        return Literal(Predicate(RANGE, name, TEXT))  # in every string
    if operator is Operator.PREFIX and not atom.ignore_case and not atom.ignore_accents:
        _, prefix = _typed(atom.value, None)
        assert isinstance(prefix, bytes)
        # UTF-8 never contains byte 255, so incrementing the last byte gives the exclusive upper bound.
        after = prefix[:-1] + bytes((prefix[-1] + 1,))
        return Literal(Predicate(RANGE, name, TEXT, prefix, after, False, True))
    if operator is Operator.IN:
        constants = _typed_set(atom, None)
        if not constants:
            return None
        if len(constants) == 1:
            operator = Operator.EQ
        return Literal(
            Predicate(
                PredicateKind.TEXT,
                name,
                constants=constants,
                text_operator=operator.value,
                ignore_case=atom.ignore_case,
                ignore_accents=atom.ignore_accents,
            )
        )
    return Literal(_text_predicate(name, atom))


def with_phrase(predicate: Predicate, phrase: str) -> Predicate:
    """Return a predicate for words with another phrase, or raise `ExpressionError`."""
    if phrase.isascii() and phrase.isalnum():
        pass  # one word is valid for both operators
    elif predicate.text_operator == "matches words":
        split_pattern(phrase)
    elif not _ASCII_WORD.search(phrase):
        options = predicate.ignore_case, predicate.ignore_accents, predicate.stemmed
        compile_operator(predicate.text_operator, phrase, *options)
    return with_members(predicate, ((TEXT, phrase.encode()),))


def with_members(predicate: Predicate, constants: tuple[TypedConstant, ...]) -> Predicate:
    """Return a predicate with other `constants`."""
    fields = list(predicate)
    fields[_CONSTANTS_FIELD] = constants
    return tuple.__new__(Predicate, fields)  # `_replace` takes three times as long


def _text_predicate(name: str | None, atom: Atom) -> Predicate:
    operator, pattern = atom.operator, atom.value
    # A phrase is valid if it has a word. Splitting and stemming it would be most of the work for a search.
    if operator in _COMPILED and not (operator is Operator.WORDS and _ASCII_WORD.search(str(pattern))):
        compile_operator(operator.value, str(pattern), atom.ignore_case, atom.ignore_accents, atom.stemmed)
    elif operator is Operator.WORD_PATTERN:
        split_pattern(str(pattern))
    return Predicate(
        PredicateKind.TEXT,
        name,
        constants=(_typed(pattern, None),),
        text_operator=operator.value,
        ignore_case=atom.ignore_case,
        ignore_accents=atom.ignore_accents,
        stemmed=atom.stemmed,
    )


# -- what a declaration allows ------------------------------------------------------------------------------


def _check_order(atom: Atom, constant: Any, attribute: Attribute | None) -> None:
    if type(constant) is bool:
        raise ExpressionError(
            f"booleans have no order, so `{atom.operator}` cannot compare them", seen=constant
        )
    if attribute is not None and not attribute.has_order:
        raise _unsuited(atom, attribute, "needs an order")


def _check_comparable(atom: Atom, left: Attribute | None, right: Attribute | None) -> None:
    """Reject a comparison of attributes with incompatible domains.

    Timestamps, enum ranks and tree nodes are stored as numbers, but compare only within their own domain.
    """
    if left is None and right is None:
        return
    if left is None or right is None:
        declared = left or right
        assert declared is not None
        is_suited = declared.domain in _PLAIN_FAMILY
    elif left.domain in _PLAIN_FAMILY:
        is_suited = _PLAIN_FAMILY[left.domain] is _PLAIN_FAMILY.get(right.domain)
    else:
        is_suited = (left.domain, left.values) == (right.domain, right.values)
    if not is_suited:
        domains = [str(side.domain) if side else "not declared" for side in (left, right)]
        raise DomainError(
            f"attributes {atom.attribute!r} and {atom.other!r} cannot be compared",
            seen=domains,
            remedy="Timestamps compare with timestamps, listed values with values of the same list.",
            attribute=atom.attribute,
        )
    for side in (left, right):
        if side is not None and atom.operator in _ORDERED_COMPARISONS and not side.has_order:
            raise _unsuited(atom, side, "needs an order")


def _unsuited(atom: Atom, attribute: Attribute, rule: str) -> DomainError:
    ignoring = " ignoring case" if atom.ignore_case else " ignoring accents" if atom.ignore_accents else ""
    return DomainError(
        f"`{atom.operator}`{ignoring} {rule}, and attribute {attribute.name!r} has domain {attribute.domain}",
        seen=atom.lo if atom.operator is Operator.BETWEEN else atom.value,
        attribute=attribute.name,
        domain=str(attribute.domain),
    )
