"""Compiles rules that differ only in their constants, without a syntax tree for each.

A `Template` is made from a *probe*: the tree of such a rule with a unique stand-in for each constant. Where
the stand-ins end up shows where each constant belongs. What does not depend on the constants is then worked
out once: the division into a necessary condition and a check, the clauses, and the check's shape.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Any, NamedTuple, assert_never, cast

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.checks.storage import (
    CONSTANTS,
    PSEUDO_PREDICATES,
    names_read,
    shape_and_constants,
    typed_constants,
    with_pseudo_predicates,
)
from pubsub_cluster.language.compiler.canonical import (
    Compound,
    Literal,
    canonical_literal,
    with_members,
    with_phrase,
)
from pubsub_cluster.language.compiler.normalise import FALSE_NODE, in_any_of, normalise_literals
from pubsub_cluster.language.compiler.split import (
    checked_atom,
    expansion_limits,
    necessary_condition,
    undecided,
)
from pubsub_cluster.language.expression import (
    COMPARISONS,
    EXCLUDED_BY,
    WORD_OPERATORS,
    And,
    Atom,
    Comparison,
    Expression,
    Inside,
    Is,
    Not,
    Operator,
    Or,
    Quantified,
    Within,
    full_name,
    has_computed,
    predicates_of,
    renamed,
    with_constants,
    with_full_names,
)
from pubsub_cluster.language.geometry import METERS_PER_UNIT, Box, bounding_box, shared_box
from pubsub_cluster.language.predicate import NormalForm, Predicate, PredicateKind
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.wellformed import check_atom, check_circle, checked_constant, common_type

VARIANTS_MAX = 64
"""Clause plans of clauses, and shapes of the check, that one template keeps."""
MEANINGS_MAX, MEANING_SIZE_MAX = 16_384, 256
"""Atoms that all templates together keep, and the characters of their constant."""
_PLAIN_OPERATORS = COMPARISONS | {Operator.BETWEEN}
_shape_of = attrgetter("shape")
# These skip the constructors of the named tuples, which are Python functions.
_new_literal, _new_form = partial(tuple.__new__, Literal), partial(tuple.__new__, NormalForm)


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
    test: str  # equal for the parts of all templates that mean the same with the same constants
    phrase: Predicate | None = None  # the probe's, if it looks for words outside the check


class _Meaning(NamedTuple):
    """What a part compiles to with some constants. All but the literal is for a part of the check."""

    literal: Literal | None
    check: Expression | None = None  # only its shape counts: it may have the constants of another rule
    shape: bytes = b""
    constants: Sequence[Any] = ()


Meanings = dict[tuple[Any, ...], _Meaning]


class Template:
    """The rules that differ from a probe only in their constants.

    Parameters
    ----------
    probe : Expression
        Well formed.
    stand_ins : sequence
        The probe's constant for each slot; no two are equal.
    schema : Schema
    limits : Limits
    meanings : dict
        A cache that templates share.

    Raises
    ------
    Unsuited
        A stand-in is not a constant of the probe.
    """

    def __init__(
        self, probe: Expression, stand_ins: Sequence[Any], schema: Schema, limits: Limits, meanings: Meanings
    ) -> None:
        self._limits = expansion_limits(probe, limits)
        probe = _with_exclusions_split(probe, schema, None)
        self._probe, self._schema, self._meanings = probe, schema, meanings
        self._given_count = len(stand_ins)
        self._slots = {constant: slot for slot, constant in enumerate(stand_ins)}
        self._unused = set(range(len(stand_ins)))
        self._further: list[Any] = []  # the slots after the given ones: fixed constants, lists and boxes
        self._lists: list[tuple[int, list[int]]] = []  # the slot of a list, and those of its members
        self._none = self._slot(None)
        self._circles: list[tuple[Any, int, int, int, float, int]] = []
        self._areas: list[tuple[int, int]] = []  # the slot of each, and the first of four for its box
        for predicate, _scope in predicates_of(probe):  # these derive further constants from their own
            if isinstance(predicate, Within):
                self._circles.append(self._circle(predicate))
            elif isinstance(predicate, Inside):
                if predicate.area not in self._slots:
                    raise Unsuited
                self._areas.append((self._slot(predicate.area), self._derived(bounding_box(predicate))))
            elif not isinstance(predicate, Atom | Quantified | Is | Comparison):
                assert_never(predicate)
        self._parts: list[_Part] = []
        self._part_numbers: dict[str, int] = {}
        _, constants = shape_and_constants(undecided(probe, schema, self._marker))
        # In the order of the stored constants: a slot, or the complement of a part's number.
        self._constants = [~one.start if type(one) is range else self._slot(one) for one in constants]
        self._leaves: list[int] = []  # the parts of the necessary condition, in order
        self._neighbours: list[tuple[int, int]] = []  # slots of phrases that become one predicate if equal
        self._necessary = self._numbered(probe, False)
        self._has_check = has_computed(probe)
        if self._unused:
            raise Unsuited
        self._clause_plans: dict[tuple[int | bytes, ...], tuple[list[int], NormalForm]] = {}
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
            values[first : first + 5] = circle.meters, *_ends_of(shared_box(circle))
        for slot, first in self._areas:
            values[first : first + 4] = _ends_of(shared_box(Inside((), values[slot])))
        for slot, members in self._lists:
            values[slot] = tuple([values[member] for member in members])
        literals, checked = self._literals(values)
        constants: list[Any] = []
        for slot in self._constants:
            if slot < 0:
                constants += checked[~slot].constants
            elif type(values[slot]) is bytes:  # an area is checked when it is read
                constants.append(values[slot])
            else:
                constants.append(checked_constant(values[slot], self._limits))
        leaves = list(map(literals.__getitem__, self._leaves))
        has_joined = self._neighbours and any(values[one] == values[other] for one, other in self._neighbours)
        if has_joined or self._schema.has_unique:
            necessary = normalise_literals(self._necessary, leaves, self._schema, self._limits)
            return self._with_check(necessary, checked, constants)
        return self._arranged(leaves, checked, constants)

    def _literals(self, values: list[Any]) -> tuple[list[Literal | None], list[_Meaning]]:
        """Return the literal of each part, and the meanings of those in the check."""
        literals: list[Literal | None] = []
        checked, known = [], self._meanings.get
        for number, (_, slot, lo_slot, hi_slot, in_check, _, test, phrase) in enumerate(self._parts):
            value = values[slot]
            if phrase is not None:  # too many differ for the cache, and they only need to be put in place
                checked_constant(value, self._limits)
                literals.append(_new_literal((with_phrase(phrase, value), False)))
                continue
            lo, hi = values[lo_slot], values[hi_slot]
            key = test, value, lo, hi, type(value), type(lo), type(hi)  # because 1 and 1.0 are equal
            meaning = known(key) or self._meaning(number, key)
            literals.append(meaning.literal)
            if in_check is not None:
                checked.append(meaning)
        return literals, checked

    def _meaning(self, number: int, key: tuple[Any, ...]) -> _Meaning:
        atom, _, _, _, in_check, is_plain, _, _ = self._parts[number]
        _, value, lo, hi, kind, lo_kind, hi_kind = key
        if kind is tuple:
            is_kept = len(value) == 1 and type(value[0]) is str and len(value[0]) <= MEANING_SIZE_MAX
        elif lo is None:
            is_kept = kind is not str or len(value) <= MEANING_SIZE_MAX
        else:
            is_kept = lo_kind is hi_kind is float
        atom = with_constants(atom, value, lo, hi)
        if is_plain:  # the probe has shown that the name, the operator and the constants' types are right
            for constant in (atom.lo, atom.hi) if value is None else (value,):
                checked_constant(constant, self._limits)
        elif kind is not tuple or common_type(value, self._limits.string_size_bytes_max) is not str:
            check_atom(atom, self._limits)  # a list of short texts suits every atom that takes a list
        if _is_split(atom, self._schema):
            atom = _first_half(atom, self._schema)
            in_check, value = in_check and renamed(atom, in_check.attribute), atom.value
            is_plain = False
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

    def _arranged(
        self, leaves: list[Literal | None], checked: list[_Meaning], constants: list[Any]
    ) -> NormalForm:
        """Return the form. Its clauses and pseudo-predicates depend only on shapes and equal leaves."""
        found: dict[Predicate, int] = {}
        key: list[int | bytes] = [
            FALSE_NODE if one is None else 2 * found.setdefault(one[0], len(found)) + one[1] for one in leaves
        ]
        key += map(_shape_of, checked)
        if (known := self._clause_plans.get(tuple(key))) is None:
            necessary = normalise_literals(self._necessary, leaves, self._schema, self._limits)
            form = self._with_check(necessary, checked, constants)
            if len(self._clause_plans) < VARIANTS_MAX:
                self._clause_plans[tuple(key)] = [found[one] for one in necessary.predicates], form
            return form
        used, (earlier, clauses, program) = known
        predicates = [*map(list(found).__getitem__, used), *earlier[len(used) :]]
        if len(predicates) > len(used):
            at = len(used) + PSEUDO_PREDICATES.index(CONSTANTS)
            predicates[at] = with_members(predicates[at], typed_constants(constants))
        return _new_form((tuple(predicates), clauses, program))

    def _with_check(self, necessary: NormalForm, checked: list[_Meaning], constants: list[Any]) -> NormalForm:
        if not self._has_check or necessary.clauses == ():
            return necessary
        shape, names = self._shape(checked)
        return with_pseudo_predicates(necessary, shape, constants, names)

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
        return circle.point, *slots, unit, self._derived(bounding_box(circle), circle.meters)

    def _derived(self, box: Box, *before: float) -> int:
        """Add slots for some numbers and a box, which `normal_form` works out; return the first."""
        first = self._given_count + len(self._further)
        for slot, derived in enumerate((*before, *_ends_of(box)), first):
            self._slots[derived] = slot
            self._further.append(None)
        return first

    def _add_part(self, atom: Atom, in_check: Atom | None) -> int:
        value, lo, hi = (
            self._none if one is None else self._slot(one) for one in (atom.value, atom.lo, atom.hi)
        )
        is_plain = atom.operator in _PLAIN_OPERATORS and not (
            atom.other or atom.ignore_case or atom.ignore_accents
        )
        test = repr([one and with_constants(one, None, None, None) for one in (atom, in_check)])
        self._parts.append(_Part(atom, value, lo, hi, in_check, is_plain, test))
        self._part_numbers[repr(atom)] = len(self._parts) - 1  # atoms with 1 and with TRUE are equal
        return len(self._parts) - 1

    def _marker(self, atom: Atom, scope: str | None) -> Expression:
        """Add an atom of the check; return one whose only constant, a range, starts at the part's number."""
        number = self._add_part(with_full_names(atom, scope), atom)
        return Atom(None, Operator.EQ, cast(Any, range(number, number + 1)))

    def _numbered(self, node: Expression, negated: bool) -> Expression:
        """Return the tree that `normalise` walks, with the index of a leaf as each atom's value."""
        if isinstance(node, Not):
            return Not(self._numbered(node.child, not negated))
        if isinstance(node, And):
            return And(tuple([self._numbered(child, negated) for child in node.children]))
        if isinstance(node, Or):
            return Or(tuple(self._alternatives(node, negated)))
        if not isinstance(node, Atom):
            # The smallest box, because the ends of a shared one would not tell the slots apart.
            necessary = self._numbered(necessary_condition(node, self._schema, negated, bounding_box), False)
            return Not(necessary) if negated else And((necessary,))
        if node.operator in WORD_OPERATORS:
            return self._phrase([node])
        number = self._part_numbers.get(repr(node))
        return self._leaf(self._add_part(node, None) if number is None else number)

    def _alternatives(self, node: Or, negated: bool) -> Iterator[Expression]:
        """Yield the numbered operands of an OR. The fields of a search's term are one leaf."""
        before = None
        for test, run in groupby(node.children, _phrase_test):
            if test is None:
                yield from (self._numbered(child, negated) for child in run)
                continue
            yield self._phrase(cast(list[Atom], list(run)))
            if before is not None:
                self._neighbours.append((before, self._parts[-1].value))
            before = self._parts[-1].value

    def _phrase(self, atoms: list[Atom]) -> Atom:
        """Add the leaf of atoms that differ only in their attributes."""
        each = [cast(Literal, canonical_literal(atom, self._schema)).predicate for atom in atoms]
        number = self._add_part(atoms[0], None)
        self._parts[number] = self._parts[number]._replace(phrase=in_any_of(each) if each[1:] else each[0])
        return self._leaf(number)

    def _leaf(self, part: int) -> Atom:
        self._leaves.append(part)
        return Atom(None, Operator.EQ, len(self._leaves) - 1)


def _is_split(atom: Atom, schema: Schema) -> bool:
    """Return whether an atom, with its full name, is an exclusion that compiles to two predicates."""
    declared = schema.get(atom.attribute or "")
    return atom.operator in EXCLUDED_BY and atom.other is None and not (declared and declared.unique)


def _with_exclusions_split(node: Expression, schema: Schema, scope: str | None) -> Expression:
    """Write ``a != x`` as ``a != x AND NOT a = x``, whose first half then stands for its `_first_half`."""
    if isinstance(node, Atom) and _is_split(with_full_names(node, scope), schema):
        return And((node, Not(replace(node, operator=EXCLUDED_BY[node.operator]))))
    if isinstance(node, And | Or):
        return type(node)(tuple(_with_exclusions_split(one, schema, scope) for one in node.children))
    if isinstance(node, Quantified):
        inner = _with_exclusions_split(node.condition, schema, full_name(node.path, scope))
        return replace(node, condition=inner)
    return Not(_with_exclusions_split(node.child, schema, scope)) if isinstance(node, Not) else node


def _first_half(exclusion: Atom, schema: Schema) -> Atom:
    """Return the test that some value is of an exclusion's kind."""
    try:
        canonical_literal(exclusion, schema)
    except Compound as compound:
        return cast(Atom, cast(And, compound.expression).children[0])
    raise Unsuited


def _ends_of(box: Box) -> tuple[float, float, float, float]:
    if len(box.longitudes) > 1:
        raise Unsuited
    return *box.latitudes, *box.longitudes[0]


def _phrase_test(node: Expression) -> Atom | None:
    """Return a node without its attribute if it looks for words in a named one."""
    if type(node) is Atom and node.operator in WORD_OPERATORS and node.attribute is not None:
        return renamed(node, None)
    return None
