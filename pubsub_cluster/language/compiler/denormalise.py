"""Converts a normal form back to a schema-free expression over canonical values.

This lets matchers that take expressions, such as those in `pubsub_cluster.papers`, load a catalogue.
Timestamps, enum ranks and tree nodes appear as numbers, as they do in a `RawBatch`.
"""

import math
from dataclasses import replace
from typing import Any

from pubsub_cluster.language.checks.storage import PSEUDO_PREDICATES, check_of
from pubsub_cluster.language.expression import And, Atom, Expression, Modifiers, Not, Operator, Or
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.readings import readings_tested


def expression_of(form: NormalForm) -> Expression:
    """Return an expression with the meaning of a normal form, for the empty schema."""
    check = check_of(form)
    return _indexed(form) if check is None else And((_indexed(form), check))


def _indexed(form: NormalForm) -> Expression:
    def literal(code: int) -> Expression:
        predicate = form.predicates[code >> 1]
        if predicate.text_operator in PSEUDO_PREDICATES:
            return And(())
        if code & 1 and predicate.kind is PredicateKind.EXISTS:
            return Atom(predicate.attribute, Operator.NOT_EXISTS)
        atoms = tuple(map(atom_of, predicate.by_attribute()))
        atom = atoms[0] if len(atoms) == 1 else Or(atoms)
        return Not(atom) if code & 1 else atom

    if form.clauses is not None:
        clauses = tuple(_all([literal(code) for code in clause]) for clause in form.clauses)
        return clauses[0] if len(clauses) == 1 else Or(clauses)
    stack: list[Expression] = []
    for code in form.program:
        if code >= 0:
            stack.append(literal(code))
            continue
        count, is_or = divmod(-code, 2)
        operands = tuple(stack[-count:])
        del stack[-count:]
        stack.append(Or(operands) if is_or else And(operands))
    return stack[0]


def _all(children: list[Expression]) -> Expression:
    return children[0] if len(children) == 1 else And(tuple(children))


def atom_of(predicate: Predicate) -> Atom:
    """Return a predicate on one attribute as an atom over canonical values."""
    atom = _atom(predicate)
    is_implied = not atom.other and readings_tested(atom) == {predicate.reading}
    return atom if is_implied else replace(atom, reading=predicate.reading)


def _atom(predicate: Predicate) -> Atom:
    name = predicate.attribute
    match predicate.kind:
        case PredicateKind.EXISTS:
            return Atom(name, Operator.EXISTS)
        case PredicateKind.SET:
            return Atom(name, Operator.IN, _members(predicate))
        case PredicateKind.EXCEPT:
            if predicate.constants:
                return Atom(name, Operator.NOT_IN, _members(predicate))
            if predicate.value_kind is ValueKind.BOOLEAN:
                return Atom(name, Operator.IN, (False, True))
            return _range(predicate)
        case PredicateKind.RANGE:
            return _range(predicate)
        case PredicateKind.COMPARE:
            operator = Operator(predicate.text_operator)
            return Atom(name, operator, other=predicate.other, **_modifiers(predicate))
        case PredicateKind.TEXT:
            operator, members = Operator(predicate.text_operator), _members(predicate)
            value = members if operator is Operator.IN else members[0]
            return Atom(name, operator, value, **_modifiers(predicate))


def _modifiers(predicate: Predicate) -> Modifiers:
    return Modifiers(
        ignore_case=predicate.ignore_case, ignore_accents=predicate.ignore_accents, stemmed=predicate.stemmed
    )


def _range(predicate: Predicate) -> Atom:
    name, lo, hi = predicate.attribute, _plain(predicate.lo), _plain(predicate.hi)
    if lo is not None and lo == hi:
        return Atom(name, Operator.EQ, lo)  # booleans too, which have no order
    if lo is not None and hi is not None:
        lo_open, hi_open = predicate.lo_open, predicate.hi_open
        return Atom(name, Operator.BETWEEN, lo=lo, hi=hi, lo_open=lo_open, hi_open=hi_open)
    if hi is not None:
        return Atom(name, Operator.LT if predicate.hi_open else Operator.LE, hi)
    if lo is not None:
        return Atom(name, Operator.GT if predicate.lo_open else Operator.GE, lo)
    return Atom(name, Operator.GE, "" if predicate.value_kind is ValueKind.TEXT else -math.inf)


def _members(predicate: Predicate) -> tuple[Any, ...]:
    return tuple(_plain(constant) for _, constant in predicate.constants)


def _plain(constant: Any) -> Any:
    return constant.decode() if isinstance(constant, bytes) else constant
