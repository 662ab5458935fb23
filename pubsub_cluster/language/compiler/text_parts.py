"""Compiles the conditions of a rule in the text form that `from_conditions` has not met before.

A rule is split into conditions without being parsed, so a piece is accepted only if it means the same between
two ANDs. A condition that differs from a known condition only in its phrase is copied from it, because a
site's searches mostly differ in that way.
"""

import re
from collections.abc import Sequence
from itertools import islice
from typing import Final, cast

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.any_parts import AnyParts
from pubsub_cluster.language.compiler.canonical import NUMERIC, TEXT, interval, threshold, with_phrase
from pubsub_cluster.language.compiler.circle_parts import CircleParts
from pubsub_cluster.language.compiler.clause_plan import ATOM
from pubsub_cluster.language.compiler.parts import (
    SOURCE_SIZE_MAX,
    Declined,
    Part,
    PartCache,
    conjunction,
    disjunction,
    negation,
)
from pubsub_cluster.language.compiler.text_cuts import Shape, TextCutter
from pubsub_cluster.language.compiler.vocabulary import Vocabulary
from pubsub_cluster.language.expression import (
    WORD_OPERATORS,
    And,
    Atom,
    Expression,
    Not,
    Operator,
    Or,
    Within,
)
from pubsub_cluster.language.geometry import METERS_PER_UNIT
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_form import parse_text

_DECIMAL: Final = r"(-?[0-9]{1,12}(?:\.[0-9]+)?)"
_circle: Final = re.compile(
    rf"(POINT\([\w.]+, ?[\w.]+\)) WITHIN {_DECIMAL} ?(m|km|mi) OF \({_DECIMAL}, ?{_DECIMAL}\)"
).fullmatch
_BOUND: Final = r"(-?(?:0|[1-9][0-9]{0,11})(?:\.[0-9]{1,20})?)"
_range: Final = re.compile(rf"([\w.]{{1,64}}) (?:BETWEEN {_BOUND} AND {_BOUND}|([<>]=?) {_BOUND})").fullmatch
_THRESHOLDS: Final = {one.value: one for one in (Operator.LT, Operator.LE, Operator.GT, Operator.GE)}
RARE_DIGITS_MIN, RARE_ROOM = 8, 16
"""An interval with so many decimals hardly recurs. It is not cached, and uses a vocabulary up sooner."""
_any: Final = re.compile(r"ANY ([\w.]+) ?\((.+)\)").fullmatch
_first_phrase: Final = re.compile(r""" WORDS ('\w[\w ]*'|"\w[\w ]*")""").search


def text_conditions(text: str) -> list[str]:
    """Return the likely source texts of a rule's conditions; raises `Declined` for an outer OR."""
    if " OR " in text and "(" not in text:
        raise Declined
    pieces = text.split(" AND ")
    if " BETWEEN " not in text and "ANY " not in text:
        return pieces
    rest, conditions = iter(pieces), []
    for one in rest:
        if one.startswith("ANY "):
            while one.count("(") > one.count(")") and (following := next(rest, None)):
                one = f"{one} AND {following}"
        elif " BETWEEN " in one:
            one = " AND ".join([one, *islice(rest, 1)])
        conditions.append(one)
    return conditions


class TextParts:
    """Compiles conditions in the text form; raises `Declined` or `CallerError`."""

    def __init__(self, schema: Schema, limits: Limits, vocabulary: Vocabulary, part_cache: PartCache) -> None:
        self._schema, self._limits = schema, limits
        self._vocabulary, self._part_cache = vocabulary, part_cache
        self._cutter = TextCutter(schema, limits)
        self._circles: dict[str, CircleParts] = {}  # by the text of their point
        atom_of = TextCutter(EMPTY_SCHEMA, limits).atom  # the schema has other names than those inside ANY
        self._any = AnyParts[str](
            schema, limits, vocabulary, atom_of, lambda text, within: parse_text(text, schema, within)
        )
        self._models: dict[tuple[str, ...], Part] = {}  # conditions with one phrase, by the text around it
        self._ranged: dict[str, str] = {}  # the undeclared attributes that have had a range, as written
        self._phrased_size_max = min(SOURCE_SIZE_MAX, limits.string_size_bytes_max // 4)  # as UTF-8

    def part(self, source: str) -> Part:
        """Compile a new condition. It is declined unless it means the same between two ANDs."""
        if found := _range(source):
            return self._range(source, *found.groups())
        if found := _circle(source):
            return self._circle(*found.groups())
        if found := _any(source):
            return self._any.part(source, found[1], text_conditions(found[2]))
        found = _first_phrase(source)
        if found and len(source) <= self._phrased_size_max and "`" not in source:
            return self._with_phrase(source, found[0], found[1][1:-1])
        return self._operand(source)

    def whole(self, text: str) -> Part:
        """Compile any connectives over atoms."""
        found = self._cutter.cut(text)
        if found is None:
            raise Declined
        return self._of_shape(text, *found)

    def _operand(self, source: str) -> Part:
        if atom := self._cutter.usual_atom(source):
            return self._part_cache.keep_atom(source, atom, self._schema)
        # Other texts were mostly split in a wrong place, and are cut once as a whole.
        is_promising = source.startswith(("(", "NOT ")) and source.count("(") == source.count(")")
        found = self._cutter.cut(source) if is_promising else None
        if found is None or not found[0].is_operand:
            raise Declined
        return self._part_cache.keep(source, self._of_shape(source, *found))

    def _of_shape(self, text: str, shape: Shape, atoms: Sequence[str]) -> Part:
        if "words" in text.lower():  # an OR joins its phrases
            return self._of_tree(shape.tree, atoms)
        numbers = []
        for atom in atoms:
            known = self._part_cache.get(atom)
            if not isinstance(known, int):
                if (part := self._atom(atom)).formula != ATOM:
                    return self._of_tree(shape.tree, atoms)
                known = part.numbers[0]
            numbers.append(known)
        return Part(shape.formula, numbers)

    def _atom(self, source: str) -> Part:
        if known := self._part_cache.part(source):
            return known
        if (atom := self._cutter.usual_atom(source)) is None:
            raise Declined
        return self._part_cache.keep_atom(source, atom, self._schema)

    def _of_tree(self, tree: Expression, atoms: Sequence[str]) -> Part:
        if isinstance(tree, Atom):
            return self._atom(atoms[cast(int, tree.value)])
        if isinstance(tree, Not):
            return negation(self._of_tree(tree.child, atoms))
        parts = [self._of_tree(child, atoms) for child in cast("And | Or", tree).children]
        return conjunction(parts) if isinstance(tree, And) else disjunction(parts, self._vocabulary)

    def _range(self, source: str, name: str, lo: str, hi: str, sign: str | None, bound: str) -> Part:
        """Make the predicate without an atom, if the attribute's name has been checked before."""
        vocabulary, attribute = self._vocabulary, self._ranged.get(name)
        if attribute is not None and sign:
            predicate = threshold(attribute, _THRESHOLDS[sign], _number(bound))
        elif attribute is not None and (start := _number(lo)) < (end := _number(hi)):
            predicate = interval(attribute, start, end)
            if len(lo.partition(".")[2]) + len(hi.partition(".")[2]) >= RARE_DIGITS_MIN:
                vocabulary.room -= RARE_ROOM
                return Part(ATOM, (vocabulary.add(predicate),))
        else:
            part = self._operand(source)
            first = vocabulary.predicates[part.numbers[0]]
            is_plain = part.formula == ATOM and first.value_kind is NUMERIC and first.attribute is not None
            if is_plain and self._schema.resolve(cast(str, first.attribute)) is None:
                self._ranged[name] = cast(str, first.attribute)
            return part
        return self._part_cache.keep(source, Part(ATOM, (vocabulary.add(predicate),)))

    def _with_phrase(self, source: str, written: str, phrase: str) -> Part:
        """Copy the predicate of a condition that differs only in its phrase, as a site's searches do."""
        around, predicates = tuple(source.split(written)), self._vocabulary.predicates
        if model := self._models.get(around):
            number = self._vocabulary.add(with_phrase(predicates[model.numbers[0]], phrase))
            return self._part_cache.keep(source, Part(model.formula, (number,)))
        part = self._operand(source)
        first = predicates[part.numbers[0]]
        if (
            len(part.numbers) == 1
            and first.text_operator in WORD_OPERATORS
            and first.constants == ((TEXT, phrase.encode()),)
            and "words" not in "".join(around).lower()  # or a field has the phrase in another spelling
        ):
            self._models[around] = part
        return part

    def _circle(self, point: str, distance: str, unit: str, latitude: str, longitude: str) -> Part:
        parts = self._circles.get(point)
        if parts is None:
            model = cast(Within, parse_text(f"{point} WITHIN 1 m OF (0, 0)", self._schema, self._limits))
            parts = CircleParts(model.point, self._schema, self._limits, self._vocabulary)
            self._circles[point] = parts
        return parts.part(_number(latitude), _number(longitude), _number(distance) * METERS_PER_UNIT[unit])


def _number(decimal: str) -> float:
    return float(decimal) if "." in decimal else int(decimal)
