"""Compiles rules with a check that differ only in their constants, without a syntax tree for each.

A `Template` is made from a *probe*: the tree of such a rule with a unique stand-in for each constant. Where
the stand-ins end up shows where each constant belongs. What does not depend on the constants is then worked
out once: the division into a necessary condition and a check, the clauses, and the check's shape.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple, cast

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import names_read, shape_and_constants, with_carriers
from pubsub_cluster.language.compiler.canonical import Literal, canonical_literal
from pubsub_cluster.language.compiler.normalise import FALSE_NODE, Predicates, never, node_of_codes
from pubsub_cluster.language.compiler.split import checked_atom, necessary_condition, undecided
from pubsub_cluster.language.expression import (
    COMPARISONS,
    And,
    Atom,
    Expression,
    Not,
    Operator,
    Or,
    Within,
    predicates_of,
    with_constants,
    with_full_names,
)
from pubsub_cluster.language.geometry import METERS_PER_UNIT, bounding_box
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.wellformed import check_atom, check_circle, checked_constant

VARIANTS_MAX = 64
"""Arrangements of clauses, and shapes of the check, that one template keeps."""
MEANINGS_MAX, MEANING_SIZE_MAX = 4_096, 256
"""Atoms that all templates together keep, and the characters of their constant."""
_PLAIN_OPERATORS = COMPARISONS | {Operator.BETWEEN}


class Unsuited(Exception):
    """This probe cannot be a template, or these constants need the general compiler."""


class _Part(NamedTuple):
    """An atom of the probe with its full names, and the slots of its constants."""

    atom: Atom
    value: int
    lo: int
    hi: int
    in_check: Atom | None  # as it is written there
    is_plain: bool  # it compares with one constant or two, without modifiers


class _Meaning(NamedTuple):
    """What a part compiles to with some constants. All but the literal is for a part of the check."""

    literal: Literal | None
    check: Expression | None = None  # only its shape counts: it may have the constants of another rule
    shape: bytes = b""
    constants: Sequence[Any] = ()


Meanings = dict[tuple[int, int, type, Any], _Meaning]


class Template:
    """The rules that differ from a probe only in their constants.

    Parameters
    ----------
    probe : Expression
        Well formed, and with a computed predicate.
    stand_ins : sequence
        The probe's constant for each slot; no two are equal.
    schema : Schema
    limits : Limits
    meanings : dict
        A cache that templates share. It must be cleared when a template is dropped.

    Raises
    ------
    Unsuited
        A stand-in is not a constant of the probe.
    """

    def __init__(
        self, probe: Expression, stand_ins: Sequence[Any], schema: Schema, limits: Limits, meanings: Meanings
    ) -> None:
        self._probe, self._schema, self._limits, self._meanings = probe, schema, limits, meanings
        self._given_count = len(stand_ins)
        self._slots = {constant: slot for slot, constant in enumerate(stand_ins)}
        self._unused = set(range(len(stand_ins)))
        self._further: list[Any] = []  # the slots after the given ones: fixed constants, lists and boxes
        self._lists: list[tuple[int, list[int]]] = []  # the slot of a list, and those of its members
        self._none = self._slot(None)
        self._circles = [self._circle(one) for one, _ in predicates_of(probe) if isinstance(one, Within)]
        self._parts: list[_Part] = []
        self._part_numbers: dict[str, int] = {}
        _, constants = shape_and_constants(undecided(probe, schema, self._marker))
        self._checked_count = len(self._parts)
        # In the order of the stored constants: a slot, or the complement of a part's number.
        self._constants = [~one.start if type(one) is range else self._slot(one) for one in constants]
        self._leaves: list[int] = []  # the parts of the necessary condition, in order
        self._necessary = self._numbered(necessary_condition(probe, schema))
        if self._unused:
            raise Unsuited
        self._arrangements: dict[tuple[int, ...], tuple[list[int], NormalForm]] = {}
        self._shapes: dict[tuple[bytes, ...], tuple[bytes, list[str | None]]] = {}
        self._ranges: dict[tuple[Any, ...], tuple[Expression, bytes]] = {}

    def normal_form(self, given: list[Any]) -> NormalForm:
        """Return the normal form of the rule with these constants; a list of members is a tuple.

        Raises
        ------
        Unsuited, CallerError
            Use the general compiler, which also knows which error comes first.
        """
        values = given + self._further
        for point, latitude, longitude, distance, unit, first in self._circles:
            circle = Within(point, values[latitude], values[longitude], values[distance] * unit)
            check_circle(circle)
            latitudes, longitudes = bounding_box(circle)
            if len(longitudes) > 1:
                raise Unsuited
            values[first : first + 5] = circle.meters, *latitudes, *longitudes[0]
        for slot, members in self._lists:
            values[slot] = tuple([values[member] for member in members])
        meanings = [self._meaning(number, values) for number in range(len(self._parts))]
        constants: list[Any] = []
        for slot in self._constants:
            if slot < 0:
                constants += meanings[~slot].constants
            else:
                constants.append(checked_constant(values[slot], self._limits))
        form = self._necessary_form(meanings)
        if never(form):
            return form
        shape, names = self._shape(meanings[: self._checked_count])
        return with_carriers(form, shape, constants, names)

    def _meaning(self, number: int, values: list[Any]) -> _Meaning:
        atom, value_slot, lo, hi, in_check, is_plain = self._parts[number]
        value = values[value_slot]
        kind = type(value)
        is_kept = lo == hi and kind is not tuple and (kind is not str or len(value) <= MEANING_SIZE_MAX)
        key = id(self), number, kind, value  # with the type, because 1 and 1.0 are equal
        if is_kept and (known := self._meanings.get(key)) is not None:
            return known
        atom = with_constants(atom, value, values[lo], values[hi])
        if is_plain:  # the probe has shown that the name, the operator and the constants' types are right
            for constant in (atom.lo, atom.hi) if value is None else (value,):
                checked_constant(constant, self._limits)
        else:
            check_atom(atom, self._limits)
        literal = canonical_literal(atom, self._schema)
        if in_check is None:
            meaning = _Meaning(literal)
        elif is_plain and literal is not None and literal.predicate.kind is PredicateKind.RANGE:
            meaning = self._checked_range(number, in_check, literal)
        else:
            check = checked_atom(with_constants(in_check, value, atom.lo, atom.hi), literal)
            meaning = _Meaning(literal, check, *shape_and_constants(check))
        if is_kept:
            if len(self._meanings) >= MEANINGS_MAX:
                self._meanings.clear()
            self._meanings[key] = meaning
        return meaning

    def _checked_range(self, number: int, in_check: Atom, literal: Literal) -> _Meaning:
        """Return the meaning of a range in the check. Its shape depends only on which ends it has."""
        _, _, kind, lo, hi, lo_open, hi_open = literal.predicate[:7]
        key = number, kind, lo is None, hi is None, lo == hi, lo_open, hi_open
        ends = [hi] if lo is None else [lo] if hi is None or lo == hi else [lo, hi]
        if ends[0] is not None and (known := self._ranges.get(key)) is not None:
            return _Meaning(literal, *known, [end.decode() if type(end) is bytes else end for end in ends])
        check = checked_atom(in_check, literal)
        shape, constants = shape_and_constants(check)
        self._ranges[key] = check, shape
        return _Meaning(literal, check, shape, constants)

    def _necessary_form(self, meanings: list[_Meaning]) -> NormalForm:
        """Return the clauses. Without unique attributes, they depend only on which predicates are equal."""
        found: dict[Predicate, int] = {}
        codes = tuple(
            [
                FALSE_NODE
                if (literal := meanings[number].literal) is None
                else 2 * found.setdefault(literal[0], len(found)) + literal[1]
                for number in self._leaves
            ]
        )
        if (known := self._arrangements.get(codes)) is not None:
            (used, form), listed = known, list(found)
            return NormalForm(tuple([listed[number] for number in used]), form.clauses, form.program)
        predicates = Predicates(self._schema, self._limits)
        predicates.found = found
        form = predicates.normal_form(node_of_codes(self._necessary, codes, False))
        if not self._schema.has_unique and len(self._arrangements) < VARIANTS_MAX:
            self._arrangements[codes] = [found[one] for one in form.predicates], form
        return form

    def _shape(self, meanings: list[_Meaning]) -> tuple[bytes, list[str | None]]:
        """Return the check's shape and names. Constants can change them: ``BETWEEN 1 AND 1`` is ``= 1``."""
        key = tuple([meaning.shape for meaning in meanings])
        if (known := self._shapes.get(key)) is None:
            atoms = cast(Iterator[Expression], (meaning.check for meaning in meanings))
            check = undecided(self._probe, self._schema, lambda atom, scope: next(atoms))
            known = shape_and_constants(check)[0], names_read(check)
            if len(self._shapes) < VARIANTS_MAX:
                self._shapes[key] = known
        return known

    # -- reading the probe

    def _slot(self, constant: Any) -> int:
        """Return the slot of a stand-in; any other constant gets a new one."""
        slot = self._slots.get(constant)
        if slot is None:
            if type(constant) is tuple:
                members = list(map(self._slot, constant))
                self._lists.append((self._given_count + len(self._further), members))
            self._further.append(constant)
            return self._given_count + len(self._further) - 1
        self._unused.discard(slot)
        return slot

    def _circle(self, circle: Within) -> tuple[Any, int, int, int, float, int]:
        """Return point, slots and unit of a circle, and the first of five slots for its radius and box."""
        distances = [
            (one, unit)
            for one in self._slots
            for unit in METERS_PER_UNIT.values()
            if type(one) is float and one * unit == circle.meters
        ]
        if not distances or circle.latitude not in self._slots or circle.longitude not in self._slots:
            raise Unsuited
        distance, unit = distances[0]
        slots = self._slot(circle.latitude), self._slot(circle.longitude), self._slot(distance)
        latitudes, longitudes = bounding_box(circle)
        first = self._given_count + len(self._further)
        for slot, derived in enumerate((circle.meters, *latitudes, *longitudes[0]), first):
            self._slots[derived] = slot
            self._further.append(None)
        return circle.point, *slots, unit, first

    def _add_part(self, atom: Atom, in_check: Atom | None) -> int:
        value, lo, hi = (
            self._none if one is None else self._slot(one) for one in (atom.value, atom.lo, atom.hi)
        )
        is_plain = atom.operator in _PLAIN_OPERATORS and not (
            atom.other or atom.ignore_case or atom.ignore_accents
        )
        self._parts.append(_Part(atom, value, lo, hi, in_check, is_plain))
        self._part_numbers[repr(atom)] = len(self._parts) - 1  # atoms with 1 and with TRUE are equal
        return len(self._parts) - 1

    def _marker(self, atom: Atom, scope: str | None) -> Expression:
        """Add an atom of the check; return one whose only constant, a range, starts at the part's number."""
        number = self._add_part(with_full_names(atom, scope), atom)
        return Atom(None, Operator.EQ, cast(Any, range(number, number + 1)))

    def _numbered(self, node: Expression) -> Expression:
        """Return the necessary condition with the index of a leaf as each atom's value."""
        if isinstance(node, Not):
            return Not(self._numbered(node.child))
        if isinstance(node, And | Or):
            return type(node)(tuple(map(self._numbered, node.children)))
        assert isinstance(node, Atom)
        number = self._part_numbers.get(repr(node))
        self._leaves.append(self._add_part(node, None) if number is None else number)
        return Atom(None, Operator.EQ, len(self._leaves) - 1)
