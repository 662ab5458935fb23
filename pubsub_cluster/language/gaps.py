"""Decides whether an event that does not match a rule ends its alerts, if the rule has no ``clear_when``.

A condition's *reading* is the test that an event has a value for it. For a *threshold*, which is an order
comparison, an area or a circle, that value must be usable. An event without a reading has a *gap*. The
*remainder* is the rule without the conditions that have one, and the alert ends if it is false.

The remainder depends on how a rule is grouped. With only ``c`` true and ``b`` false, that of
``c AND (a OR b)`` is false, and that of its clauses true. So it is taken from the rule as written, unless the
normal form is *plain*: one clause without negations or a check.
"""

import base64
import math
from collections.abc import Callable, Iterable
from dataclasses import replace

import msgspec

from pubsub_cluster.base.tenants import TENANT_ATTRIBUTE
from pubsub_cluster.language.checks.domains import with_declared_strings
from pubsub_cluster.language.checks.storage import (
    expression_of_shape,
    has_check,
    names_read,
    shape_and_constants,
)
from pubsub_cluster.language.compiler.denormalise import expression_of
from pubsub_cluster.language.event_tree import element_values, members_at, tree_of
from pubsub_cluster.language.expression import (
    ORDERS,
    And,
    Arithmetic,
    Atom,
    Comparison,
    Computed,
    Expression,
    Is,
    Not,
    Operator,
    Or,
    Presence,
    Quantified,
    Reading,
    Reference,
    Spatial,
    Term,
    full_name,
    paths_of,
    predicates_of,
    references,
)
from pubsub_cluster.language.geometry import coordinate_paths
from pubsub_cluster.language.predicate import (
    KIND_OF_READING,
    READING_OF_KIND,
    NormalForm,
    Predicate,
    PredicateKind,
    ValueKind,
)
from pubsub_cluster.language.readings import readings_tested, with_numbers_read
from pubsub_cluster.language.reference.naive import Values, compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema

type Remainder = Callable[[Values], bool | None]

DERIVED = b"="  # begins an ending, which is a rule whose remainder is to be tested; JSON never does
WRITTEN = DERIVED * 2  # begins one that is a rule as it is stored


def compile_remainder(node: Expression, schema: Schema = EMPTY_SCHEMA, scope: str | None = None) -> Remainder:
    """Return the truth of a rule's remainder as a function of an event; it gives None if nothing remains."""
    match node:
        # The parsers make this of ``NOT LIKE`` and its kin, so nobody has asked for the ``EXISTS``.
        case And((Atom(name, Operator.EXISTS), Not(Atom() as atom))) if atom.attribute == name:
            inner, holds = compile_remainder(atom, schema, scope), compile_expression(node, schema, scope)
            return lambda values: None if inner(values) is None else holds(values)
        case And(()) | Or(()):
            return compile_expression(node)
        case And(children) | Or(children):
            parts = [compile_remainder(child, schema, scope) for child in children]
            return lambda values: _joined((part(values) for part in parts), isinstance(node, And))
        case Not(child):
            inner = compile_remainder(child, schema, scope)
            return lambda values: None if (truth := inner(values)) is None else not truth
        case Quantified(path, condition, every):
            inner = compile_remainder(condition, schema, full_name(path, scope))

            def of_elements(values: Values) -> bool | None:
                truth = _joined(map(inner, element_values(values, path, scope)), every)
                return every if truth is None and _has_empty_list(node, values, scope) else truth

            return of_elements
    holds, has_reading = (
        compile_expression(node, schema, scope),
        compile_expression(_reading(node, schema, scope), scope=scope),
    )
    return lambda values: (
        holds(values) if has_reading(values) or _has_empty_list(node, values, scope) else None
    )


def _joined(truths: Iterable[bool | None], every: bool) -> bool | None:
    found = None
    for truth in truths:
        if truth is (not every):
            return truth
        found = found if truth is None else truth
    return found


def _has_empty_list(node: Atom | Computed, values: Values, scope: str | None) -> bool:
    return any([] in members_at(tree_of(values), path, scope) for path in paths_of(node))


# -- endings, which are schema-free and over canonical values, as the expressions of `denormalise` ----------


def encoded_ending(form: NormalForm) -> bytes:
    """Return the ending of a plain form, for events that do not match. For other forms it is approximate."""
    rule = expression_of(form)
    if has_check(form):
        assert isinstance(rule, And)
        indexed, check = (
            rule.children
        )  # a gap fails the atoms by which a check is indexed, which says nothing
        return _encoded(And((_without(indexed, names_read(check)), check)))
    atoms = [one for one, _ in predicates_of(rule) if paths_of(one) != ((TENANT_ATTRIBUTE,),)]
    if len(failing := set(map(_failing, atoms))) == 1 and failing.isdisjoint(atoms):
        rule = (
            failing.pop()
        )  # thresholds with one reading: any miss that has it ends them, so rules share this
    return _encoded(rule)


def shared_ending(form: NormalForm) -> bytes | None:
    """Return an ending that holds at least where the true one does, and has no constants of thresholds.

    However a rule is grouped, its remainder is only false if one of its conditions remains and fails.
    """

    def conditions(node: Expression) -> list[Expression]:
        if isinstance(node, And | Or):
            return [one for child in node.children for one in conditions(child)]
        if isinstance(node, Not) and isinstance(node.child, Or):  # one phrase in several attributes
            return [Not(one) for one in node.child.children]
        return [_failing(node)]

    if has_check(form) or not form.predicates:
        return None
    return _encoded(And(tuple(dict.fromkeys(conditions(expression_of(form))))))


def _failing(node: Expression) -> Expression:
    """Replace a threshold on a constant, or its negation, with one that every usable value fails."""
    atom = node.child if isinstance(node, Not) else node
    if isinstance(atom, Atom) and isinstance(own := _reading(atom), Atom) and own.operator is Operator.GE:
        return replace(own, operator=Operator.LT)
    return node


def _without(node: Expression, names: list[str | None]) -> Expression:
    if isinstance(node, And | Or):
        children = (_without(child, names) for child in node.children)
        return type(node)(kept) if (kept := tuple(one for one in children if one != And(()))) else And(())
    atom = node.child if isinstance(node, Not) else node
    return And(()) if isinstance(atom, Atom) and atom.attribute in names else node


def _encoded(rule: Expression) -> bytes:
    return DERIVED + base64.b64encode(msgspec.msgpack.encode(shape_and_constants(rule)))


def decoded_ending(condition: bytes) -> Expression:
    """Return the rule of an `encoded_ending` or a `shared_ending`."""
    shape, constants = msgspec.msgpack.decode(base64.b64decode(condition.removeprefix(DERIVED)))
    pseudo_predicate = Predicate(PredicateKind.RANGE, None, constants=((ValueKind.TEXT, shape),))
    return expression_of_shape(pseudo_predicate, iter(constants).__next__)


# -- readings -----------------------------------------------------------------------------------------------


def readings_of(node: Expression) -> tuple[Expression, ...]:
    """Return the distinct readings of a schema-free expression. An event that has them all has no gap."""
    if isinstance(node, Not):
        return readings_of(node.child)
    if isinstance(node, And | Or):
        return tuple(dict.fromkeys([one for child in node.children for one in readings_of(child)]))
    if isinstance(node, Quantified):
        return Is(node.path, Presence.NOT_NULL), Quantified(
            node.path, And(readings_of(node.condition)), every=True
        )
    return () if (reading := _reading(node)) == And(()) else (reading,)


def has_kind(name: str | None, kind: ValueKind | None) -> Atom:
    """Return the reading of an attribute's thresholds of one kind."""
    least = "" if kind is ValueKind.TEXT else -math.inf
    return Atom(name, Operator.GE, least, reading=READING_OF_KIND.get(kind, Reading.PLAIN))


def _reading(node: Atom | Computed, schema: Schema = EMPTY_SCHEMA, scope: str | None = None) -> Expression:
    """Return the reading of any predicate but `Quantified`. It needs no schema."""
    match node if isinstance(node, Atom) else with_declared_strings(node, schema, scope):
        case Is() | Atom(None) | Atom(_, Operator.EXISTS | Operator.NOT_EXISTS):
            return And(())
        case Atom(str(name), operator, other=str(other)) as atom if operator in ORDERS:
            if schema.has_string(full_name((name,), scope), full_name((other,), scope)):
                atom = replace(atom, reading=Reading.PLAIN)
            return Or((replace(atom, operator=Operator.LT), replace(atom, operator=Operator.GE)))
        case Atom(str(name), operator, value) as atom if operator in ORDERS:
            (reading,) = readings_tested(atom)
            if operator is Operator.GE and value in ("", -math.inf):  # it asks what kind of value there is
                return And(()) if reading is Reading.NUMBER else Atom(name, Operator.EXISTS)
            if atom.reading in (None, Reading.PLAIN) and schema.get(full_name((name,), scope)) is not None:
                return Atom(name, Operator.EXISTS)  # an event with an unusable value is refused
            is_text = reading is Reading.PLAIN and isinstance(atom.lo if value is None else value, str)
            if is_text and atom.hi_open and not atom.lo_open:  # the normal form of ``PREFIX``
                return Atom(name, Operator.EXISTS)
            return has_kind(
                name, ValueKind.TEXT if is_text else KIND_OF_READING.get(reading, ValueKind.NUMBER)
            )
        case Atom(name, other=other):
            has_value = Atom(name, Operator.EXISTS)
            return has_value if other is None else And((has_value, Atom(other, Operator.EXISTS)))
        case Comparison(operator, Reference(), Reference()) as both if operator in ORDERS:
            return Or((replace(both, operator=Operator.LT), replace(both, operator=Operator.GE)))
        case Comparison(operator) as comparison if operator in ORDERS:
            read = with_numbers_read(comparison)
            operands = dict.fromkeys(references(read.left, read.right))
            divisors = _divisors(read.left) + _divisors(read.right)
            tests = [Comparison(Operator.GE, one, -math.inf, read.reading) for one in operands]
            tests += [Comparison(Operator.NE, one, 0, read.reading) for one in divisors]
            return And(tuple(tests))
    if isinstance(node, Spatial):
        points = [[Reference(path, as_number=True) for path in paths] for paths in coordinate_paths(node)]
        return Or(tuple(_is_position(*point) for point in points))
    return And(tuple(Is(path, Presence.NOT_NULL) for path in paths_of(node)))


def _is_position(latitude: Reference, longitude: Reference) -> Expression:
    """Trackers send 0, 0 or a point off the globe while they have no fix."""
    bounds = [
        Comparison(operator, one, sign * limit)
        for one, limit in ((latitude, 90), (longitude, 180))
        for operator, sign in ((Operator.GE, -1), (Operator.LE, 1))
    ]
    return And((*bounds, Or((Comparison(Operator.NE, latitude, 0), Comparison(Operator.NE, longitude, 0)))))


def _divisors(term: Term) -> list[Term]:
    """Return the divisors that depend on the event."""
    if not isinstance(term, Arithmetic):
        return []
    own = [term.right] if term.operator in "/%" and any(references(term.right)) else []
    return _divisors(term.left) + _divisors(term.right) + own
