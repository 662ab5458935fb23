"""The linter's checks. They read compiled predicates, so that no expression is parsed twice."""

import math
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

from pubsub_cluster.language.expression import Atom, Expression, Operator, Quantified, paths_of, predicates_of
from pubsub_cluster.language.lint.findings import Finding
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import DomainKind, Schema
from pubsub_cluster.language.syntax import written
from pubsub_cluster.language.syntax.mistakes import (
    MISREAD_EPOCH_US,
    STRING_LENGTH_MAX,
    YEAR_US,
    Mistake,
    string_mistake,
    without_escapes,
)
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.language.syntax.written import QUOTED, is_odd

Span: TypeAlias = tuple[tuple[str | None, Any], tuple[Any, bool], tuple[Any, bool]]
"""Attribute and kind, start and end. True after a value means just above it."""

NEVER: Final = Finding("never", "this subscription can never match any event.")
EXPIRED: Final = Finding("expired", "valid_until is in the past, so this subscription has expired.")

_NANOSECONDS: Final = range(10_000 * YEAR_US, 130_000 * YEAR_US)  # up to 2100; 2**62 is meant as "never"
_MEMBERS_MAX = 16  # of a list
_RANGE, _TEXT = PredicateKind.RANGE, ValueKind.TEXT
_LETTER: Final = r"[^\W\d\0-\x7f]"
# With an ASCII word on its other side, \b belongs to that word.
_BOUNDARY: Final = re.compile(
    rf"(?<![A-Za-z0-9])\\b(?:(?:\((?:\?i?:)?)++(?:[^()]*\|)?)?\[?({_LETTER})"
    rf"|({_LETTER})\]?[+*?]?(?:(?:\|[^()]*+)?\)++)?\\b(?![A-Za-z0-9])"
)
_ENDS_CONDITION: Final = re.compile(r"\s*+(?:\Z|[)|&])|\s++(?i:AND|OR)\b")
_UNQUOTED_VALUE: Final = re.compile(r"-?(?!0\d)[0-9]{1,18}(?:\.[0-9]{1,18})?|(?i:true|false)")
_IN_BACKQUOTES: Final = "If it is right, put it in backquotes."
_NUMBER: Final = r"-?\d++(?:\.\d++)?+(?:e[+-]?\d++)?+"
_INTERVALS: Final = re.compile(
    rf"{QUOTED}|(?P<closed>(?<![\w.$@:-])IN\s*+\[(?:{QUOTED}|[^][)\"'`])*+\])"
    rf"|\bBETWEEN\s++(?P<lo>{_NUMBER})\s++AND\s++(?P<hi>{_NUMBER})",
    re.IGNORECASE | re.DOTALL,
)
_WORD: Final = r"[^\W\d][\w.-]*+"
_LONE_WORD: Final = re.compile(rf"\s*+({_WORD})(?:\s++OR\s++{_WORD})*+\s*+", re.IGNORECASE)
_WORD_AFTER_STRING: Final = re.compile(
    rf"(?:{QUOTED})(?:(?<!`)(?:\s*+IGNORE\s++(?:CASE|ACCENTS)){{0,2}}\s*+(?:OR\s|\|\|)\s*+({_WORD})"
    r"(?=\s*+(?:\Z|[)|&]|(?:AND|OR)\b)))?",
    re.IGNORECASE | re.DOTALL,
)
_WORD_BREAK: Final = re.compile(r"[._-]|(?<=[a-z])(?=[A-Z])")
_FLAG_NAME: Final = re.compile(r"(?:\A|[._])(?i:is|has|can|was)[_A-Z]|\A(?i:true|false)\Z")


def constant_findings(predicate: Predicate, schema: Schema) -> list[Finding | Mistake]:
    """Check the constants of one predicate."""
    name, lo, hi = predicate.attribute, predicate.lo, predicate.hi
    tests: Iterable[tuple[str, Any]]
    if predicate.kind is not _RANGE:
        operator = predicate.text_operator or "in"
        tests = [(operator, one) for _, one in predicate.constants[:_MEMBERS_MAX]]
    elif predicate.value_kind is not _TEXT:
        return _epoch_units(predicate, schema) if schema.attributes else []
    elif lo == hi or _is_prefix(predicate):
        tests = (("=" if lo == hi else "prefix", lo),)
    else:
        tests = (">" if predicate.lo_open else ">=", lo), ("<" if predicate.hi_open else "<=", hi)
    found: list[Finding | Mistake] = []
    for operator, constant in tests:
        if type(constant) is not bytes or (constant.isalnum() and operator[0] not in "<>"):
            continue  # most words and names
        text = constant.decode(errors="replace")
        if mistake := string_mistake(name, operator, text, schema.get(name or "") is not None):
            found.append(mistake)
        if operator == "matches" and not text.isascii() and len(text) <= STRING_LENGTH_MAX:
            found += _ascii_boundary(text, predicate.ignore_accents)
    return found


def is_harmless(atom: Atom, constant: object, schema: Schema) -> bool:
    """Return True if the atom's test of one constant surely has no `constant_findings` or doubtful name."""
    if has_doubtful_name(atom) or (constant is True and ":" in (atom.attribute or "")):
        return False
    if isinstance(constant, str):
        return atom.operator is Operator.EQ and constant.isprintable() and "/" not in constant[-4:]
    return schema.get(atom.attribute or "") is None


def has_doubtful_name(predicate: Predicate | Atom) -> bool:
    """Return whether `name_finding` may find something."""
    if _equated(predicate) or is_odd(predicate.attribute or ""):
        return True
    if predicate.lo is True and ":" in (predicate.attribute or ""):
        return True
    return type(predicate) is Predicate and any(map(is_odd, predicate.also_in))


def name_finding(predicate: Predicate, text: str, schema: Schema) -> Mistake | None:
    """Check a doubtful name in the text form; backquotes or a declaration confirm it."""
    other = _equated(predicate)
    name = other or predicate.attribute or ""
    if schema.get(name) is not None:
        return None
    while name not in text:  # inside ANY or ALL it is written without its scope
        name = name.partition(".")[2]
    if not name or f"{name}`" in text:
        return None
    if other is None:
        if is_odd(predicate.attribute or ""):
            return written.odd_name(name, _IN_BACKQUOTES)
        return _field_value(name, text) if ":" in name else None
    if _share_a_word(name, predicate.attribute or ""):
        return None
    return Mistake(
        "bare_word",
        f"the rule compares {cited(predicate.attribute)[1:-1]} with the attribute {cited(name)[1:-1]}",
        f"{_instead_of(name)}. If you mean the attribute, put it in backquotes.",
    )


def selector_finding(predicate: Predicate, selector: str, schema: Schema) -> Finding | None:
    """Check an equality of two properties in a SQL selector; brackets or a declaration confirm it."""
    name = predicate.other
    if name is None or predicate.text_operator != "=" or schema.get(name) or f"[{name}]" in selector:
        return None
    if _share_a_word(name, predicate.attribute or ""):
        return None
    return Finding(
        "bare_word",
        f"{cited(predicate.attribute)} is compared with the property {cited(name)}; a string needs single "
        "quotes. If you mean the property, put it in [brackets].",
    )


def stray_word_findings(text: str, schema: Schema) -> Iterator[Finding | Mistake]:
    """Check for a bare Boolean where a heading, a keyword or one more value is more likely."""
    lone = _LONE_WORD.fullmatch(text)
    for word in [lone[1]] if lone else filter(None, _WORD_AFTER_STRING.findall(text)):
        if schema.get(word) is None and not _FLAG_NAME.search(word):
            advice = (
                "To search for a word use CONTAINS, and start a heading with #."
                if lone
                else f"For one more value write IN (..., {_string(word.encode())})."
            )
            start, advice = (
                f"{cited(word)} alone tests a Boolean attribute",
                f"{advice} Add = TRUE if it is right.",
            )
            # `cancelled OR diverted` is an ordinary rule, but a capitalised word is rarely a flag.
            is_value = word.isalpha() and word.istitle()
            yield (
                Mistake("stray_word", start, advice)
                if is_value
                else Finding("stray_word", f"{start}. {advice}")
            )


def scope_mistakes(check: Expression, text: str) -> Iterator[Mistake | None]:
    """Check for an array's own name inside its ANY or ALL; backquotes confirm it."""
    for predicate, scope in predicates_of(check):
        if isinstance(predicate, Quantified):
            continue  # the children of a tree's node have children too
        for name in (str(path[0]) for path in paths_of(predicate)) if scope else ():
            if f"`{name}`" not in text and f"].{name}" not in text:
                yield written.repeated_scope(name, scope, _IN_BACKQUOTES)


def interval_findings(text: str) -> Iterator[Finding | Mistake]:
    """Check intervals as they are written; compiling loses their brackets, and drops empty ones."""
    for found in _INTERVALS.finditer(text):
        if found["closed"]:
            yield Mistake(
                "interval_as_list",
                f"{cited(found[0])} is an interval and matches everything between its ends",
                "Write IN (a, b) for a list, or BETWEEN a AND b for a range.",
            )
        elif found["lo"] and float(found["lo"]) > float(found["hi"]):
            yield Finding("empty_range", f"{cited(found[0])} is never true. Put the lower end first.")


def span_of(predicate: Predicate, schema: Schema) -> Span | None:
    """Return the values that a range or equality allows, in the form that `contradiction` compares."""
    name, kind, lo, hi = predicate[1:5]
    if predicate.kind is not _RANGE or (lo == hi and schema.get(name or "") is not None):
        return None  # a declared attribute is unique, which the compiler handles, or a list such as tags
    least, greatest = (b"", b"\xff") if kind is _TEXT else (-math.inf, math.inf)
    start = least if lo is None else lo, predicate.lo_open
    return (name, family_of(kind)), start, (greatest if hi is None else hi, not predicate.hi_open)


def family_of(kind: ValueKind | None) -> ValueKind | None:
    """Return one kind for all numbers, whether or not text may spell them."""
    return ValueKind.NUMBER if kind is ValueKind.NUMERIC else kind


def contradiction(spans: Iterable[Span | None]) -> Finding | None:
    """Check whether a conjunction asks for values of one attribute that exclude each other."""
    allowed: dict[Any, Span] = {}
    for span in filter(None, spans):
        if (known := allowed.setdefault(span[0], span)) is not span:
            key, start, end = allowed[span[0]] = span[0], max(span[1], known[1]), min(span[2], known[2])
            if start >= end:
                return Finding(
                    "contradiction",
                    f"no single value of {cited(key[0])} satisfies all its conditions, so only an event "
                    "with a list of values can match. Did you mean OR?",
                )
    return None


def window_mistake(valid_from: int | None, valid_until: int | None) -> Mistake | None:
    """Check the unit of a validity window that follows the system's clock."""
    if valid_until is not None and valid_until in MISREAD_EPOCH_US:
        condition, to_confirm = f"valid_until {valid_until} ended in 1970", "To end it at once, write 0."
    elif valid_from is not None and valid_from in MISREAD_EPOCH_US:
        condition, to_confirm = f"valid_from {valid_from} is in 1970", "To start at once, omit it."
    elif valid_from is not None and valid_from in _NANOSECONDS:
        condition = f"valid_from {valid_from} is thousands of years away"
        to_confirm = "To keep it from starting, omit it and set enabled to false."
    else:
        return None
    unit = "A number counts microseconds since the epoch; a datetime or RFC 3339 text also works."
    return Mistake("validity_unit", condition, f"{unit} {to_confirm}")


def _epoch_units(predicate: Predicate, schema: Schema) -> list[Finding | Mistake]:
    declared = schema.get(predicate.attribute or "")
    if declared is None or declared.domain is not DomainKind.TIMESTAMP or declared.unit is not None:
        return []
    condition = (
        f"{cited(declared.name)} is compared with a time in 1970, because its numbers count microseconds"
    )
    remedy = 'Declare its unit, "s" or "ms", in the schema. If it is right, write the time as RFC 3339 text.'
    return [
        Mistake("timestamp_unit", condition, remedy, number)
        for end, inward in ((predicate.lo, 1), (predicate.hi, -1))
        if type(end) is int and end in MISREAD_EPOCH_US
        for number in (end, end - inward)  # compiling has closed an open end
    ]


def _field_value(name: str, text: str) -> Mistake | None:
    if not any(_ENDS_CONDITION.match(rest) for rest in text.split(name)[1:]):
        return None
    field, _, value = name.partition(":")
    constant = value if _UNQUOTED_VALUE.fullmatch(value) else cited(value, '"')
    return Mistake(
        "field_value",
        f"{cited(name)} is read as the name of a Boolean attribute",
        f"Write {cited(field)[1:-1]} = {constant}, or use CONTAINS WORDS for a word in a text. "
        "Add = TRUE if it is right.",
    )


def _ascii_boundary(pattern: str, ignore_accents: bool) -> Iterator[Finding]:
    from pubsub_cluster.language.strings.accents import unaccented  # clients must not load RE2

    plain = without_escapes(pattern)
    if r"\b" in plain and (found := _BOUNDARY.search(unaccented(plain) if ignore_accents else plain)):
        yield Finding(
            "ascii_boundary",
            rf"\b knows only ASCII letters, so it finds no word's edge at {cited(found[1] or found[2])}. "
            r"Use CONTAINS WORDS, or write (?:^|\PL) before the word and (?:\PL|$) after it.",
        )


def _equated(predicate: Predicate | Atom) -> str | None:
    """Return the name on the right of ``=`` or ``!=``, where it may be a string without its quotes."""
    operator = predicate.operator if isinstance(predicate, Atom) else predicate.text_operator
    return predicate.other if operator in ("=", "!=") else None


def _share_a_word(name: str, other: str) -> bool:
    """Return whether two names are related, as ``qty_ordered`` and ``qtyShipped`` are."""
    words, others = ({word.lower() for word in _WORD_BREAK.split(one) if word} for one in (name, other))
    return not words.isdisjoint(others)


def _instead_of(word: str) -> str:
    if word.lower() in ("none", "nil", "undefined"):
        return "For a missing value use IS NULL or IS NOT NULL"
    if word.lower() in ("now", "today", "sysdate", "current_timestamp", "current_date", "current_time"):
        return "There is no current time, so write a timestamp in quotes"
    if re.fullmatch(r"\$[\d.]+", word):
        return "For a number leave out the $"
    start = "To subtract put spaces around the -, and for" if re.search(r"-\d+\Z", word) else "For"
    return f"{start} a string write {_string(word.encode())}"


def _is_prefix(predicate: Predicate) -> bool:
    lo, hi = predicate.lo, predicate.hi
    return type(lo) is bytes and lo != b"" and predicate.hi_open and hi == lo[:-1] + bytes([lo[-1] + 1])


def _string(text: bytes) -> str:
    return cited(text.decode(errors="replace"), '"')
