"""Finds why a predicate misses the values that events really have.

A rule can be valid and still not fit the data: it may misspell a name, differ in case, or meet amounts such
as "850,00". Such mistakes show only beside real events, so the linter alone cannot find them. Previews,
`explain` and ``match`` take their advice from here, and the health status (`health.feeds`) its operands.
"""

import difflib
import re
import unicodedata
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from functools import cached_property
from itertools import chain, islice, product
from typing import Any

from pubsub_cluster.base.errors import ExpressionError, shown
from pubsub_cluster.language.cells import Cell
from pubsub_cluster.language.date_formats import ISO_DATE, date_advice, formats_of
from pubsub_cluster.language.expression import (
    ORDERS,
    WORD_OPERATORS,
    Atom,
    Comparison,
    Operator,
    Reading,
    Reference,
    Spatial,
    full_name,
    point_references,
    references,
)
from pubsub_cluster.language.lint.findings import UNREAD_CODE, Finding
from pubsub_cluster.language.readings import (
    is_numeric_text,
    is_unreadable_text,
    read,
    readings_tested,
    with_numbers_read,
)
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.language.strings.match import comparable, compile_operator
from pubsub_cluster.language.syntax.mistakes import MISREAD_EPOCH_US, TIME_EXAMPLES
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.language.syntax.text_writer import format_name
from pubsub_cluster.language.timestamps import read_time

KIND_NAMES = {bool: "boolean", int: "number", float: "number", str: "string"}
_COMPARED_MAX = 64  # constants, and values, in the search for near misses
_SEARCHES = (Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS, *WORD_OPERATORS)
_SPACED = (Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS, Operator.LIKE)
_SPACES = re.compile(r"\s+")
_OTHER_SPACES = "the kind or number of its spaces, such as a no-break space."
_COMPARING = (*ORDERS, Operator.EQ, Operator.NE, Operator.IN, Operator.NOT_IN, Operator.PREFIX)
_ISO_START = re.compile(r"\d{4}-\d\d(-\d\d(?!\d)|-?$)")
_FOREIGN_DATE = re.compile(r"\d\d?\.? \w{3,10}\.? \d{4}")  # 5. März 2026
_CLOCK = re.compile(r"\d:\d\d|\dT\d{4}")
_FLOAT32_ERROR = 2.0**-24


class SeenValues(tuple[Any, ...]):
    """Values of an attribute that many predicates are compared with."""

    def resembling(self, constant: Any) -> Sequence[Any]:
        """Return those of the first values that may be near misses of a constant, in order."""
        if type(constant) is not str:
            return self[:_COMPARED_MAX]
        positions = {at for one in _likenesses(constant) for at in self._positions.get(one, ())}
        return [self[at] for at in sorted(positions)]

    @cached_property
    def _positions(self) -> dict[str, list[int]]:
        found: dict[str, list[int]] = {}
        for at, value in enumerate(self[:_COMPARED_MAX]):
            for one in _likenesses(value) if type(value) is str else ():
                found.setdefault(one, []).append(at)
        return found


def nearest_name(name: str, names: Collection[str]) -> str | None:
    """Return the name that was probably meant: the same in another case or object, or a similar one."""
    known, lower = {each.lower(): each for each in names}, name.lower()
    nested = [each for each in known if each.endswith(f".{lower}") or lower.endswith(f".{each}")]
    near = [lower] if lower in known else nested or difflib.get_close_matches(lower, known, 1, 0.75)
    return known[min(near, key=len)] if near else None


def missing_finding(name: str, names: Collection[str]) -> Finding | None:
    """Suggest what was meant by an attribute that is not among `names`."""
    if (member := next((each for each in names if each.startswith(f"{name}.")), None)) is not None:
        return Finding(
            "object_attribute",
            f"{cited(name)} is an object, and only members such as {cited(member)} have values. "
            "Use IS PRESENT to test for the object.",
        )
    if (near := nearest_name(name, names)) is not None:
        return Finding("unknown_attribute", f"{cited(name)} was not seen. Did you mean {cited(near)}?")
    return None


def constants_of(atom: Atom) -> tuple[Any, ...]:
    """Return the constants of a predicate."""
    if isinstance(atom.value, tuple):
        return atom.value
    return tuple(each for each in (atom.value, atom.lo, atom.hi) if each is not None)


def reading_for(atom: Atom, schema: Schema) -> Reading:
    """Return what a predicate makes of values; PLAIN also if that depends on the value or the constant."""
    if atom.other is not None or (atom.reading is None and schema.get(atom.attribute or "") is not None):
        return Reading.PLAIN
    readings = readings_tested(atom)
    return Reading.PLAIN if Reading.PLAIN in readings else max(readings)


def value_finding(
    atom: Atom, seen: Mapping[str, Collection[Any]], schema: Schema, scope: str | None = None
) -> Finding | None:
    """Compare a predicate with the canonical values seen for its attribute."""
    name = cited(atom.attribute)
    values = seen.get(atom.attribute or "", ())
    constants = constants_of(atom) if atom.other is None else seen.get(atom.other, ())
    if not values or not constants:
        return None
    declared = schema.get(atom.attribute or "")
    if declared is not None and (declared.values or declared.domain is DomainKind.TIMESTAMP):
        if not declared.values and declared.unit is None and all(one in MISREAD_EPOCH_US for one in values):
            advice = 'its numbers count microseconds. Declare its unit, "s" or "ms", in the schema.'
            return Finding("timestamp_unit", f"{name} is in 1970: {advice}")
        return None
    if (finding := date_finding(atom, seen)) is not None:
        return finding
    if (reading := reading_for(atom, schema)) is not Reading.PLAIN:
        return (_unread_number if reading is Reading.NUMBER else _unread_time)(name, values)
    if kinds_of(values).isdisjoint(kinds_of(constants)) and not _are_converted(atom, values, constants):
        value, constant = _described(next(iter(values))), _described(next(iter(constants)))
        message = f"{name} holds {value} but is compared with {constant}; types are not converted."
        return Finding("type_mismatch", message + number_advice(atom, seen, scope))
    if atom.operator in (Operator.EQ, Operator.IN) and atom.other is None:
        searched = values if isinstance(values, SeenValues) else SeenValues(islice(values, _COMPARED_MAX))
        for constant in islice(constants, _COMPARED_MAX):
            for value in searched.resembling(constant):
                if (cause := _difference(value, constant, atom)) and value not in constants:
                    return Finding(
                        "near_miss", f"{name} holds {_described(value)}, which differs only by {cause}"
                    )
    elif atom.operator in _SEARCHES and (advice := _missing_modifier(atom, values)):
        return Finding("near_miss", f"{name} would match with {advice}.")
    if atom.operator in _SPACED and atom.other is None and (text := _missed_by_spaces(atom, values)):
        return Finding("near_miss", f"{name} holds {_described(text)}, which misses only by {_OTHER_SPACES}")
    return None


def _are_converted(atom: Atom, values: Collection[Any], others: Collection[Any]) -> bool:
    """Return whether a comparison of two attributes reads both as numbers, or both as times."""
    if atom.other is None or atom.reading is Reading.PLAIN:
        return False
    reads_numbers = atom.reading is None and atom.operator in ORDERS
    if reads_numbers and _has(Reading.NUMBER, values) and _has(Reading.NUMBER, others):
        return True
    has_time = any(type(one) is str and read_time(one) for one in chain(values, others))
    return has_time and _has(Reading.TIME, values) and _has(Reading.TIME, others)


def _has(reading: Reading, values: Collection[Any]) -> bool:
    return any(read(reading, one) is not None for one in values)


def number_advice(atom: Atom, seen: Mapping[str, Collection[Any]], scope: str | None) -> str:
    """Return a further sentence if a predicate with full names equates numeric text with a number."""
    values = seen.get(atom.attribute or "", ())
    others = constants_of(atom) if atom.other is None else seen.get(atom.other, ())
    for name, own, opposite in (atom.attribute, values, others), (atom.other, others, values):
        if name is not None and "number" in kinds_of(opposite) and any(map(is_numeric_text, own)):
            # Inside a scope, the rule may have written the name with a position, or relative to an element.
            remedy = f"Write NUMBER({format_name(name)})" if scope is None else "Put it in NUMBER(...)"
            return f" {remedy} to read the text as a number."
    return ""


def numeric_operands(node: Comparison | Spatial) -> list[Reference]:
    """Return the attributes that must hold numbers; those with `as_number` may also spell one as text."""
    if isinstance(node, Spatial):
        return [Reference(one.path, as_number=True) for one in point_references(node)]
    node = with_numbers_read(node)
    if all(isinstance(side, Reference) and not side.as_number for side in (node.left, node.right)):
        return []  # it compares texts too
    return list(references(node.left, node.right))


def numeric_text_finding(
    node: Comparison | Spatial, seen: Mapping[str, Collection[Any]], scope: str | None
) -> Finding | None:
    """Find an operand or a coordinate with values that are not read as numbers."""
    advice = None
    for one in numeric_operands(node):
        values = seen.get(name := full_name(one.path, scope), ())
        if one.as_number or not values or "number" in kinds_of(values):
            finding = _unread_number(cited(name), values)
        else:  # a dialect's
            value = _described(next(iter(values)))
            finding = Finding("type_mismatch", f"{cited(name)} holds {value}; types are not converted.")
        if finding is not None and finding.code != UNREAD_CODE:
            return finding
        advice = advice or finding
    return advice


def _unread_number(name: str, values: Collection[Any]) -> Finding | None:
    """It is a mismatch if no value is a number. Otherwise the rule may be right, and "N/A" is just a gap."""
    values = values[:1] if type(values) is Cell else values
    text, has_number = next(filter(is_unreadable_text, values), None), _has(Reading.NUMBER, values)
    if not values or (has_number and text is None):
        return None
    message = f"{name} holds {_described(text or next(iter(values)))}, which is not read as a number."
    if text is not None:
        message += " Convert such text before publishing"
        message += ", or declare a time column as a timestamp." if ISO_DATE.match(str(text)) else "."
    return Finding(UNREAD_CODE if has_number else "type_mismatch", message)


def _missing_modifier(atom: Atom, values: Collection[Any]) -> str:
    """Return the least addition to a search that finds one of the values, if it finds none as it is."""
    texts = [one for one in values if type(one) is str]
    case, accents, stemmed = atom.ignore_case, atom.ignore_accents, atom.stemmed
    trials = {
        "": (case, accents, stemmed),
        "IGNORE CASE": (True, accents, stemmed),
        "IGNORE ACCENTS": (case, True, stemmed),
        "IGNORE CASE IGNORE ACCENTS": (True, True, stemmed),
    }
    if atom.operator in WORD_OPERATORS:
        trials['STEMMED "english"'] = case, accents, stemmed or "english"
    for advice, modifiers in trials.items():
        with suppress(ExpressionError):  # a phrase of nothing but accents
            test = compile_operator(atom.operator.value, str(atom.value), *modifiers)
            if any(map(test, texts[:_COMPARED_MAX] if advice else texts)):
                return advice
    return ""


def _missed_by_spaces(atom: Atom, values: Collection[Any]) -> str | None:
    """Return a value that a search would find if all spaces were plain, provided that it finds none."""
    written = str(atom.value)
    test, plain_test = (
        compile_operator(atom.operator.value, one, atom.ignore_case, atom.ignore_accents)
        for one in (written, _SPACES.sub(" ", written))
    )
    if any(test(one) for one in values if type(one) is str):
        return None
    return next((one for one in _texts(values) if plain_test(_SPACES.sub(" ", one))), None)


def is_local_date(value: Any) -> bool:
    """Return whether a value is a date that is not written like 2026-01-31."""
    return type(value) is str and bool(formats_of(value) or _FOREIGN_DATE.fullmatch(value))


def date_finding(atom: Atom, seen: Mapping[str, Collection[Any]]) -> Finding | None:
    """Find dates in another format than the predicate's, whether or not the predicate holds."""
    if atom.operator not in _COMPARING:
        return None
    values = _texts(seen.get(atom.attribute or "", ()))
    constants = _texts(constants_of(atom) if atom.other is None else seen.get(atom.other, ()))
    dates = [each for each in constants if _ISO_START.match(each) or is_local_date(each)]
    if not dates:
        return None
    constant, is_iso = dates[0], _ISO_START.match(dates[0]) is not None
    formats = set(formats_of(constant))
    if atom.operator in ORDERS:  # only with the year first is the order of texts that of dates
        formats = {each for each in formats if each.startswith("%Y")}
    if constant.isdecimal():  # it may be a code
        local = [each for each in values if is_local_date(each) and not each.isdecimal()]
    else:
        local = [each for each in values if is_local_date(each) and formats.isdisjoint(formats_of(each))]
    wrong = local or [each for each in values if not is_iso and ISO_DATE.match(each)]
    if not wrong:
        return None
    remedies = []
    if local and (advice := date_advice(local)):
        remedies.append(f"Read files with {advice}; other senders must write dates like 2026-01-31.")
    elif local:
        remedies.append("Write the events' dates like 2026-01-31.")
    if not is_iso and atom.other is None:
        remedies.append("Write the constant like 2026-01-31.")
    elif not is_iso and not local:
        remedies.append(f"Read files with {date_advice(dates) or 'dates like 2026-01-31'}.")
    value, constant = cited(wrong[0], '"'), cited(constant, '"')
    start = f"{cited(atom.attribute)} holds {value}, which does not compare as a date with {constant}."
    return Finding("date_format", " ".join([start, *remedies]))


def _unread_time(name: str, values: Collection[Any]) -> Finding | None:
    """Find values that a comparison with a date or time does not read. A few words or zeros are just gaps."""
    unread = [one for one in values if read(Reading.TIME, one) is None]
    odd = [one for one in _texts(unread) if _CLOCK.search(one)]
    if len(unread) == len(values):
        odd += [one for one in unread if read(Reading.NUMBER, one)]
    elif not odd:
        return None
    return Finding(
        "date_format" if odd else "type_mismatch",
        f"{name} holds {_described((odd or unread)[0])}, which is not read as a time. Write {TIME_EXAMPLES}, "
        "or a number since the epoch. In a workbook, give the column a date format.",
    )


def _texts(values: Collection[Any]) -> list[str]:
    return list(islice((each for each in values if type(each) is str), _COMPARED_MAX))


def kinds_of(values: Collection[Any]) -> frozenset[str]:
    """Return the kinds among some values."""
    return frozenset([KIND_NAMES[type(value)] for value in values])


def _likenesses(text: str) -> set[str]:
    """Return all that `_difference` makes of a text to compare it."""
    ways = product({text, " ".join(text.split())}, (False, True), (False, True))
    return {unicodedata.normalize("NFC", text), *(comparable(*way) for way in ways)}


def _difference(value: Any, constant: Any, atom: Atom) -> str | None:
    if type(value) is type(constant) is float and abs(value - constant) < abs(constant) * _FLOAT32_ERROR:
        return "rounding, as in a 32-bit float. Use BETWEEN."
    if type(value) is not str or type(constant) is not str:
        return None

    def is_same(ignore_case: bool, ignore_accents: bool) -> bool:
        return comparable(value, ignore_case, ignore_accents) == comparable(
            constant, ignore_case, ignore_accents
        )

    if is_same(atom.ignore_case, atom.ignore_accents):
        return None
    if unicodedata.normalize("NFC", value) == unicodedata.normalize("NFC", constant):
        return "Unicode normalisation. Normalise events and subscriptions to NFC, or add IGNORE ACCENTS."
    if value.strip() == constant.strip():
        return "surrounding spaces."
    plain = (
        comparable(" ".join(one.split()), atom.ignore_case, atom.ignore_accents) for one in (value, constant)
    )
    if len(set(plain)) == 1:
        return _OTHER_SPACES
    if is_same(True, atom.ignore_accents):
        return "case. Add IGNORE CASE."
    if is_same(atom.ignore_case, True):
        return "accents or width. Add IGNORE ACCENTS."
    return "case and accents. Add IGNORE CASE IGNORE ACCENTS." if is_same(True, True) else None


def _described(value: Any) -> str:
    text = cited(value, '"') if type(value) is str else shown(value)
    return f"the {KIND_NAMES[type(value)]} {text}"
