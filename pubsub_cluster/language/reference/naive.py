"""The reference matcher: a direct implementation of `docs/semantics.md`.

Every engine must agree with it. It evaluates each subscription's tree for each event, without normal forms or
an index. It compiles each atom to a closure once, and compares two arrays without trying every pair.

Rules that are easy to get wrong: an atom is false on a missing attribute and true if any value satisfies it
(`_some`), except for ``!=`` and ``not in`` (`_exclusion_test`). Values of different kinds never compare, and
a boolean is not a number (`KIND_OF`).
"""

import operator as python_operator
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, NoReturn, TypeAlias

from pubsub_cluster.base.errors import DomainError, DuplicateIdError, UnknownIdError, WindowError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.arithmetic import COMPARE, KIND_OF, sides_compare
from pubsub_cluster.language.checks.domains import check_domains, check_number_source, with_declared_strings
from pubsub_cluster.language.event_tree import element_values, tree_of
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.expression import (
    EXCLUDED_BY,
    ORDERS,
    WORD_OPERATORS,
    And,
    Atom,
    Computed,
    Expression,
    Operator,
    Or,
    Quantified,
    Reading,
    full_name,
    with_constants,
    with_full_names,
)
from pubsub_cluster.language.readings import as_read, by_reading, read, read_all, reading_of, readings_tested
from pubsub_cluster.language.reference.computed import computed_holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Attribute, DomainKind, Schema
from pubsub_cluster.language.strings.match import comparable, compile_operator
from pubsub_cluster.language.syntax.wellformed import check_tree
from pubsub_cluster.language.timestamps import DAY_US, wall_clock_us
from pubsub_cluster.language.values import Value, fold

Values: TypeAlias = Mapping[str, tuple[Value, ...]]
Test: TypeAlias = Callable[[Values], bool]
type ValueTest = Callable[[Any], bool]

_MATCHED = frozenset({Operator.LIKE, Operator.MATCHES, Operator.IN_NETWORK, *WORD_OPERATORS})


def holds(expression: Expression, values: Values, schema: Schema = EMPTY_SCHEMA) -> bool:
    """Return whether an expression holds on the canonical values of one event.

    For many events use the function that `compile_expression` returns.
    """
    return compile_expression(expression, schema)(values)


def compile_expression(
    expression: Expression, schema: Schema = EMPTY_SCHEMA, scope: str | None = None
) -> Test:
    """Return the truth of a well-formed expression as a function of an event's canonical values.

    With a `scope`, it is the condition of a `Quantified` of that full name, and takes an element's values.

    Raises
    ------
    DomainError, ExpressionError
        A constant, an operator or a pattern that a subscription may not have.
    """
    if isinstance(expression, Atom):
        return _atom_test(with_full_names(expression, scope), schema)
    if isinstance(expression, Computed):
        check_domains(expression, schema, scope)
        if isinstance(expression, Quantified):
            return _quantified_test(expression, schema, scope)
        node = with_declared_strings(expression, schema, scope)
        return lambda values: computed_holds(node, tree_of(values), scope)
    if isinstance(expression, And):
        return all_of([compile_expression(child, schema, scope) for child in expression.children])
    if isinstance(expression, Or):
        return _any_of([compile_expression(child, schema, scope) for child in expression.children])
    child_test = compile_expression(expression.child, schema, scope)
    return lambda values: not child_test(values)


def _quantified_test(node: Quantified, schema: Schema, scope: str | None) -> Test:
    test = compile_expression(node.condition, schema, full_name(node.path, scope))
    quantifier = all if node.every else any
    return lambda values: quantifier(map(test, element_values(values, node.path, scope)))


def all_of(tests: list[Test]) -> Test:
    """Return the conjunction of some tests."""

    def test(values: Values) -> bool:
        for each in tests:  # noqa: SIM110 (a generator costs more than the whole test)
            if not each(values):
                return False
        return True

    return test


def _any_of(tests: list[Test]) -> Test:
    def test(values: Values) -> bool:
        for each in tests:  # noqa: SIM110
            if each(values):
                return True
        return False

    return test


# -- atoms --------------------------------------------------------------------------------------------------


def _atom_test(atom: Atom, schema: Schema) -> Test:
    name = atom.attribute
    if name is None:
        return _some_of_any_attribute(_text_test(atom))
    declared = schema.resolve(name)
    if atom.is_guess and declared is not None:
        return lambda values: False
    if atom.other is not None:
        return _comparison_of_attributes(atom, name, atom.other, schema)
    if atom.operator is Operator.EXISTS:
        return lambda values: name in values
    if atom.operator is Operator.NOT_EXISTS:
        return lambda values: name not in values
    if atom.operator is Operator.UNDER:
        return _some(name, _under_test(atom, declared))
    if atom.is_on_text and declared is not None and declared.domain is not DomainKind.STRING:
        _refuse(atom, declared, "is for strings")
    if atom.operator in EXCLUDED_BY:
        return _exclusion_test(atom, name, schema)
    if atom.is_on_text:
        return _some(name, _text_test(atom))
    if atom.reading is not None and atom.reading is not Reading.PLAIN:
        check_number_source(declared)
        return _some(name, _constant_test(atom, None), atom.reading)
    if declared is None and atom.reading is None:
        return _reading_test(atom, name)
    if declared is not None and atom.operator in ORDERS:
        _check_order(atom, declared)
    if declared is not None and declared.domain is DomainKind.TIMESTAMP and atom.reading is None:
        return _some(name, _timestamp_test(atom, declared))
    return _some(name, _constant_test(atom, declared))


def _reading_test(atom: Atom, name: str) -> Test:
    """Return the test of an undeclared attribute, whose constants decide how its values are read."""
    if not isinstance(atom.value, tuple):
        reading, *constants = as_read(atom)
        return _some(name, _constant_test(with_constants(atom, *constants), None), reading)
    lists = by_reading(atom.value).items()
    return _any_of([_some(name, _in([read(reading, one) for one in own]), reading) for reading, own in lists])


def _exclusion_test(atom: Atom, name: str, schema: Schema) -> Test:
    """Some value could be compared with every constant, and no value equals one."""
    is_excluded = _atom_test(replace(atom, operator=EXCLUDED_BY[atom.operator]), schema)
    members: Any = atom.value if isinstance(atom.value, tuple) else (atom.value,)
    kinds, reading = {KIND_OF[type(one)] for one in members}, atom.reading or Reading.PLAIN
    if (declared := schema.get(name)) is not None and reading is Reading.PLAIN:
        kinds = {KIND_OF[type(declared.canonical_constant(one))] for one in members}
    elif kinds == {"text"} and readings_tested(atom) != {Reading.PLAIN}:
        kinds, reading = {"number"}, Reading.TIME
    is_comparable = _some(name, lambda value: kinds <= {KIND_OF[type(value)]}, reading)
    return lambda values: is_comparable(values) and not is_excluded(values)


def _some(name: str, value_test: ValueTest, reading: Reading = Reading.PLAIN) -> Test:
    """Some value of the attribute satisfies the test; false where it is missing."""
    if reading is not Reading.PLAIN:
        return lambda values: any(map(value_test, read_all(reading, values.get(name, ()))))

    def test(values: Values) -> bool:
        for value in values.get(name, ()):  # noqa: SIM110
            if value_test(value):
                return True
        return False

    return test


def _some_of_any_attribute(value_test: ValueTest) -> Test:
    return lambda values: any(value_test(value) for found in values.values() for value in found)


def _constant_test(atom: Atom, declared: Attribute | None) -> ValueTest:
    """Return the test of one value against constants, which are brought to the declared domain here."""

    def canonical(constant: Any) -> Value:
        value: Value = constant if declared is None else declared.canonical_constant(constant)
        return value

    if atom.operator is Operator.BETWEEN:
        return _between(canonical(atom.lo), canonical(atom.hi), atom.lo_open, atom.hi_open)
    if isinstance(atom.value, tuple):
        return _in([canonical(member) for member in atom.value])
    constant = canonical(atom.value)
    kind, compare = KIND_OF[type(constant)], COMPARE[atom.operator]
    if atom.operator in ORDERS and kind == "boolean":
        return lambda value: False
    return lambda value: KIND_OF[type(value)] == kind and compare(value, constant)


def _timestamp_test(atom: Atom, declared: Attribute) -> ValueTest:
    """Return the test of a declared timestamp, for which a date is all instants of that day in its zone."""

    def order(constant: Any) -> Callable[[int], int]:
        first = last = declared.canonical_constant(constant)
        if reading_of(constant, False) is Reading.DATE:
            last = wall_clock_us((read(Reading.DATE, constant) + 1) * DAY_US, declared.time_zone) - 1
        bounds: Any = first, last
        return lambda value: int(value > bounds[1]) - int(value < bounds[0])

    if atom.operator is Operator.BETWEEN:
        lo, hi = order(atom.lo), order(atom.hi)
        return lambda value: lo(value) >= atom.lo_open and -hi(value) >= atom.hi_open
    orders = list(map(order, atom.value if isinstance(atom.value, tuple) else [atom.value]))
    compare = COMPARE[Operator.EQ if atom.operator is Operator.IN else atom.operator]
    return lambda value: any(compare(one(value), 0) for one in orders)


def _between(lo: Value, hi: Value, lo_open: bool, hi_open: bool) -> ValueTest:
    above = python_operator.gt if lo_open else python_operator.ge
    below = python_operator.lt if hi_open else python_operator.le
    kind: str | None = KIND_OF[type(lo)]
    if kind != KIND_OF[type(hi)] or kind == "boolean":
        kind = None  # no value has both kinds, and booleans have no order
    return lambda value: KIND_OF[type(value)] == kind and above(value, lo) and below(value, hi)


def _in(members: list[Value]) -> ValueTest:
    by_kind = _by_kind(members)
    return lambda value: value in by_kind[KIND_OF[type(value)]]


def _by_kind(members: list[Value]) -> dict[str, set[Value]]:
    """Members by kind, so that 1 and True, which are equal in Python, stay apart."""
    by_kind: dict[str, set[Value]] = {"boolean": set(), "number": set(), "text": set()}
    for member in members:
        by_kind[KIND_OF[type(member)]].add(member)
    return by_kind


def _text_test(atom: Atom) -> ValueTest:
    compare = COMPARE.get(atom.operator)
    if atom.operator in _MATCHED:
        matches = compile_operator(
            atom.operator.value, str(atom.value), atom.ignore_case, atom.ignore_accents, atom.stemmed
        )
        return lambda value: type(value) is str and matches(value)
    prepare = _preparation(atom)
    if isinstance(atom.value, tuple):
        members = {prepare(str(member)) for member in atom.value}
        return lambda value: type(value) is str and prepare(value) in members
    pattern = prepare(str(atom.value))
    if compare is not None:
        return lambda value: type(value) is str and compare(prepare(value), pattern)
    if atom.operator is Operator.PREFIX:
        return lambda value: type(value) is str and prepare(value).startswith(pattern)
    if atom.operator is Operator.SUFFIX:
        return lambda value: type(value) is str and prepare(value).endswith(pattern)
    return lambda value: type(value) is str and pattern in prepare(value)


def _preparation(atom: Atom) -> Callable[[str], str]:
    if atom.ignore_accents:
        return lambda text: comparable(text, atom.ignore_case, True)
    return fold if atom.ignore_case else str


def _under_test(atom: Atom, declared: Attribute | None) -> ValueTest:
    if declared is None:
        raise DomainError(
            f"`under` needs a declared tree of paths, and attribute {atom.attribute!r} is not declared",
            seen=atom.value,
            attribute=atom.attribute,
        )
    first, last = declared.subtree(str(atom.value))
    return lambda value: first <= value <= last


def _comparison_of_attributes(atom: Atom, left_name: str, right_name: str, schema: Schema) -> Test:
    _check_comparable(atom, schema.resolve(left_name), schema.resolve(right_name))
    prepare = _preparation(atom)
    reading = (
        Reading.PLAIN if prepare is not str or schema.has_string(left_name, right_name) else atom.reading
    )
    return lambda values: sides_compare(
        atom.operator, values.get(left_name, ()), values.get(right_name, ()), reading, prepare
    )


# -- what a schema refuses ----------------------------------------------------------------------------------


def _check_order(atom: Atom, declared: Attribute) -> None:
    if not declared.has_order:
        _refuse(atom, declared, "needs an order")


def _check_comparable(atom: Atom, left: Attribute | None, right: Attribute | None) -> None:
    """Refuse two attributes whose canonical values do not mean the same."""
    families = [_family(side) for side in (left, right)]
    known = [family for family in families if family is not None]
    hidden = [family for family in known if len(family) > 1]
    for side in (left, right):
        if side is None:
            continue
        if families[0] != families[1] and (hidden or len(known) == 2):
            _refuse(atom, side, "compares attributes of one domain")
        if atom.operator in ORDERS:
            _check_order(atom, side)


def _family(declared: Attribute | None) -> tuple[Any, ...] | None:
    """Return a key shared by comparable domains; it has one element if values need no conversion."""
    if declared is None:
        return None
    if declared.domain in (DomainKind.INTEGER, DomainKind.FLOAT):
        return ("number",)
    if declared.domain in (DomainKind.STRING, DomainKind.BOOLEAN):
        return (str(declared.domain),)
    return (str(declared.domain), declared.values)


def _refuse(atom: Atom, declared: Attribute, rule: str) -> NoReturn:
    raise DomainError(
        f"`{atom.operator}` {rule}, and attribute {declared.name!r} has domain {declared.domain}",
        seen=atom.value,
        attribute=declared.name,
        domain=str(declared.domain),
    )


# -- subscriptions ------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Subscription:
    test: Test
    valid_from: int | None
    valid_until: int | None

    def is_valid(self, at: int) -> bool:
        from_min = INT64_MIN if self.valid_from is None else self.valid_from
        return from_min <= at and (self.valid_until is None or at < self.valid_until)


class NaiveMatcher:
    """Subscriptions in the order of their creation, matched one by one.

    Parameters
    ----------
    schema : Schema
    limits : Limits
    """

    def __init__(self, schema: Schema = EMPTY_SCHEMA, limits: Limits = DEFAULT_LIMITS) -> None:
        self.schema = schema
        self.limits = limits
        self._subscriptions: dict[str, _Subscription] = {}
        self._now = INT64_MIN

    def __len__(self) -> int:
        return len(self._subscriptions)

    def subscribe(
        self,
        subscription_id: str,
        expression: Expression,
        valid_from: int | None = None,
        valid_until: int | None = None,
    ) -> None:
        """Add a subscription, valid in [valid_from, valid_until); an end that is None is unbounded.

        Raises
        ------
        DuplicateIdError, WindowError, ExpressionError, DomainError, LimitError
            Nothing has changed.
        """
        if subscription_id in self._subscriptions:
            raise DuplicateIdError("a subscription with this id exists", seen=subscription_id)
        self._subscriptions[subscription_id] = self._made(expression, valid_from, valid_until)

    def update(
        self,
        subscription_id: str,
        expression: Expression,
        valid_from: int | None = None,
        valid_until: int | None = None,
    ) -> None:
        """Replace a subscription's expression; an end of the window that is None stays as it was.

        Raises
        ------
        UnknownIdError, WindowError, ExpressionError, DomainError, LimitError
            Nothing has changed.
        """
        old = self._subscriptions.get(subscription_id)
        if old is None:
            raise UnknownIdError("no subscription has this id", seen=subscription_id)
        self._subscriptions[subscription_id] = self._made(
            expression,
            old.valid_from if valid_from is None else valid_from,
            old.valid_until if valid_until is None else valid_until,
        )

    def unsubscribe(self, subscription_id: str) -> None:
        """Remove a subscription, or raise `UnknownIdError`."""
        if self._subscriptions.pop(subscription_id, None) is None:
            raise UnknownIdError("no subscription has this id", seen=subscription_id)

    def match(self, event: Any, at: int | None = None) -> list[str]:
        """Return the ids of the subscriptions that match an event, in the order of their creation.

        Parameters
        ----------
        event : dict
            As a publisher gives it.
        at : int, optional
            The moment of acceptance, microseconds or any other unit of the windows; it never runs
            backwards. None: windows are not looked at.

        Raises
        ------
        EventError
            The event is refused.
        """
        return self.match_canonical(flatten_event(event, self.schema, self.limits), at)

    def match_canonical(self, values: Values, at: int | None = None) -> list[str]:
        """Return the same for an event given by its canonical values."""
        if at is None:
            return [name for name, each in self._subscriptions.items() if each.test(values)]
        self._now = max(self._now, at)
        return [
            name
            for name, each in self._subscriptions.items()
            if each.is_valid(self._now) and each.test(values)
        ]

    def _made(self, expression: Expression, valid_from: int | None, valid_until: int | None) -> _Subscription:
        lower = INT64_MIN if valid_from is None else valid_from
        upper = INT64_MAX if valid_until is None else valid_until
        if upper <= lower:
            raise WindowError(
                "the validity window is empty: its end is not after its start", seen=[valid_from, valid_until]
            )
        check_tree(expression, self.limits)
        return _Subscription(compile_expression(expression, self.schema), valid_from, valid_until)
