"""The linter's checks. They read compiled predicates, so that no expression is parsed twice."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

from pubsub_cluster.language.expression import Atom, Expression, Operator, paths_of, predicates_of
from pubsub_cluster.language.lint import habits
from pubsub_cluster.language.lint.findings import Finding, cited
from pubsub_cluster.language.predicate import Predicate, PredicateKind, ValueKind
from pubsub_cluster.language.schema import DomainKind, Schema

Span: TypeAlias = tuple[tuple[str | None, Any], tuple[Any, bool], tuple[Any, bool]]
"""Attribute and kind, start and end. True after a value means just above it."""

YEAR_US: Final = 365 * 86_400 * 10**6
MISREAD_EPOCH_US: Final = range(10**8, YEAR_US)
"""Where present-day seconds and milliseconds land when they are read as microseconds."""
NEVER: Final = Finding("never", "this subscription can never match any event.")

_MEMBERS_MAX, _STRING_BYTES_MAX = 16, 512  # of a list, and of a constant
_RANGE, _TEXT = PredicateKind.RANGE, ValueKind.TEXT
_ESCAPED: Final = re.compile(r"\\.", re.DOTALL)
_CONTROL: Final = re.compile(rb"[\a-\r]")
_PATH: Final = re.compile(rb"\A\*?[A-Za-z]:[\a-\r\\]|\A\\|[\a-\r][\w-]{1,64}\.[a-z]{2,4}\Z")
_MISORDERED: Final = re.compile(
    rb"(?P<timestamp>\d{4}-\d\d-\d\d[Tt ]\d\d:\d\d.*)"
    rb"|(?P<date>\d\d?/\d\d?/(?:\d\d){1,2}|\d\d?[-.]\d\d?[-.](?:19|20)\d\d)"
    rb"|(?P<version>(?:v\d+|\d+\.\d+)(?:\.\d+)+(?:[-+].*)?)"
    rb"|(?P<number>-?(?:0|[1-9]\d*)(?:\.\d+)?)"
)
_RELATIVE_TIME: Final = re.compile(
    rb"(?:now(?:\(\))?|today|yesterday|tomorrow)(?:\s*[-+]\s*(?:interval\s+)?p?t?\d.*|/[a-z]+)?"
    rb"|-\d+\s?(?:[smhdw]|min)(?:@\w+)?|\d+\s?[a-z]+ ago",
    re.IGNORECASE,
)
_ORDER_ADVICE: Final = {
    "timestamp": "so offsets, fractions and separators can give the wrong order. Declare it as a timestamp.",
    "date": "so the year counts last. Write dates like 2026-01-31, here and in the events.",
    "version": 'so "2.10.0" is below "2.9.0". Compare its parts as numbers, or use an ordered enumeration.',
    "number": 'so no number matches and "9" is above "10". Remove the quotes to compare numbers.',
}
_QUOTED: Final = "|".join(rf"\br{q}[^{q}]*+{q}|{q}(?:[^{q}\\]|\\.)*+{q}" for q in "\"'`")
# `|(?!)`: before Python 3.11.5 a possessive group keeps the position of its last, failed repetition.
_NUMBER: Final = r"-?\d++(?:\.\d++|(?!))?+(?:e[+-]?\d++|(?!))?+"
# Strings are matched too, so that nothing is found inside one.
_INTERVALS: Final = re.compile(
    rf"{_QUOTED}|(?P<closed>(?<![\w.$@:-])IN\s*+\[(?:{_QUOTED}|[^][)\"'`]|(?!))*+\])"
    rf"|\bBETWEEN\s++(?P<lo>{_NUMBER})\s++AND\s++(?P<hi>{_NUMBER})",
    re.IGNORECASE | re.DOTALL,
)
_WORD: Final = r"[^\W\d][\w.-]*+"
_LONE_WORD: Final = re.compile(rf"\s*+({_WORD})(?:\s++OR\s++{_WORD}|(?!))*+\s*+", re.IGNORECASE)
_WORD_AFTER_STRING: Final = re.compile(
    rf"(?:{_QUOTED})(?:(?<!`)(?:\s*+IGNORE\s++(?:CASE|ACCENTS)){{0,2}}\s*+(?:OR\s|\|\|)\s*+({_WORD})"
    r"(?=\s*+(?:\Z|[)|&]|(?:AND|OR)\b)))?",
    re.IGNORECASE | re.DOTALL,
)
_FLAG_NAME: Final = re.compile(r"(?:\A|[._])(?i:is|has|can|was)[_A-Z]|\A(?i:true|false)\Z")


def constant_finding(predicate: Predicate, schema: Schema) -> Finding | None:
    """Check the constants of one predicate."""
    name, lo, hi = predicate.attribute, predicate.lo, predicate.hi
    if predicate.kind is _RANGE and predicate.value_kind is not _TEXT:
        return _epoch_unit(predicate, schema) if schema.attributes else None
    advice = None  # it must not hide a finding that fails a strict check
    for text in (
        (lo, hi) if predicate.kind is _RANGE else [one for _, one in predicate.constants[:_MEMBERS_MAX]]
    ):
        if type(text) is not bytes or len(text) > _STRING_BYTES_MAX:
            continue
        if lo == hi and text.isalnum() and predicate.text_operator != "like":
            continue  # most words and names
        if _CONTROL.search(text) and _PATH.search(text) and predicate.text_operator != "matches":
            return Finding(
                "path_escape",
                f"{_string(text)} looks like a path, but a backslash became a control character such as a "
                "tab. Double the backslashes, or use a raw string: r'C:\\temp'.",
            )
        if advice is None and habits.SIGNS.search(text):
            advice = habits.string_finding(predicate, text.decode(errors="replace"))
        if predicate.text_operator == "like":
            return _sql_wildcard(text.decode(), name is not None) or advice
        if lo == hi or _is_prefix(predicate):
            continue
        if _RELATIVE_TIME.fullmatch(text):
            return Finding(
                "relative_time",
                f"{cited(name)} is compared with {_string(text)} as a string; there is no current time. "
                "Write a timestamp, or publish the age as a number.",
            )
        if found := _MISORDERED.fullmatch(text):
            kind = str(found.lastgroup)
            if kind == "version" or schema.get(name or "") is None:
                start = f"{cited(name)} is compared with {_string(text)} as a string"
                return Finding(f"{kind}_as_string", f"{start}, {_ORDER_ADVICE[kind]}")
    return advice


def is_harmless(atom: Atom, constant: object, schema: Schema) -> bool:
    """Return True if the atom's test of one constant surely has no `constant_finding` or doubtful name."""
    if has_doubtful_name(atom) or (constant is True and ":" in (atom.attribute or "")):
        return False
    if isinstance(constant, str):
        return atom.operator is Operator.EQ and constant.isprintable() and "/" not in constant[-4:]
    return schema.get(atom.attribute or "") is None


def has_doubtful_name(predicate: Predicate | Atom) -> bool:
    """Return whether `name_finding` may find something."""
    if predicate.other is not None or _is_odd(predicate.attribute or ""):
        return True
    if predicate.lo is True and ":" in (predicate.attribute or ""):
        return True
    return type(predicate) is Predicate and any(map(_is_odd, predicate.also_in))


def _is_odd(name: str) -> bool:
    return name[-1:] == ":" or name[:2] == "$."


def name_finding(predicate: Predicate, text: str, schema: Schema) -> Finding | None:
    """Check a doubtful name in the text form; backquotes or a declaration confirm it."""
    name = predicate.other or predicate.attribute or ""
    if schema.get(name) is not None:
        return None
    if name not in text:  # inside ANY or ALL it is written without its scope
        name = name.rpartition(".")[2]
    if f"{name}`" in text or name not in text:
        return None
    if predicate.other is None and not _is_odd(predicate.attribute or ""):
        return habits.field_value_finding(name, text) if ":" in name else None
    confirm = "Put it in backquotes if it is right."
    if predicate.other is None:
        plain = cited(name.removeprefix("$.").removesuffix(":"))
        return Finding("odd_name", f"{cited(name)} is read as one name. Did you mean {plain}? {confirm}")
    start = f"{cited(predicate.attribute)[1:-1]} is compared with the attribute {cited(name)[1:-1]}"
    advice = f"{_instead_of(name)}. If you mean the attribute, put it in backquotes."
    return Finding("bare_word", f"{start}; {advice}")


def selector_finding(predicate: Predicate, selector: str, schema: Schema) -> Finding | None:
    """Check an equality of two properties in a SQL selector; brackets or a declaration confirm it."""
    name = predicate.other
    if name is None or predicate.text_operator != "=" or schema.get(name) or f"[{name}]" in selector:
        return None
    return Finding(
        "bare_word",
        f"{cited(predicate.attribute)} is compared with the property {cited(name)}; a string needs single "
        "quotes. If you mean the property, put it in [brackets].",
    )


def stray_word_findings(text: str, schema: Schema) -> Iterator[Finding]:
    """Check for a bare Boolean where a heading, a keyword or one more value is more likely."""
    lone = _LONE_WORD.fullmatch(text)
    for word in [lone[1]] if lone else filter(None, _WORD_AFTER_STRING.findall(text)):
        if schema.get(word) is None and not _FLAG_NAME.search(word):
            advice = (
                "To search for a word use CONTAINS, and start a heading with #."
                if lone
                else f"For one more value write IN (..., {_string(word.encode())})."
            )
            yield Finding(
                "stray_word",
                f"{cited(word)} alone tests a Boolean attribute. {advice} Add = TRUE if it is right.",
            )


def scope_findings(check: Expression, text: str) -> Iterator[Finding]:
    """Check for an array's own name inside its ANY or ALL; backquotes confirm it."""
    for predicate, scope in predicates_of(check):
        for name in (str(path[0]) for path in paths_of(predicate)) if scope else ():
            if f"{name}.".startswith(f"{scope}.") and f"`{name}`" not in text and f"].{name}" not in text:
                meant = cited(name[len(str(scope)) + 1 :] or "@")[1:-1]
                yield Finding(
                    "repeated_scope",
                    f"inside ANY and ALL, {cited(name)} means {cited(f'{scope}.{name}')}. "
                    f"Write {meant}, or use backquotes if it is right.",
                )


def interval_findings(text: str) -> Iterator[Finding]:
    """Check intervals as they are written; compiling loses their brackets, and drops empty ones."""
    for found in _INTERVALS.finditer(text):
        if found["closed"]:
            yield Finding(
                "interval_as_list",
                f"{cited(found[0])} is an interval and matches everything between its ends. "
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
    return (name, kind), start, (greatest if hi is None else hi, not predicate.hi_open)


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


def window_findings(valid_from: int | None, valid_until: int | None, now_us: int) -> Iterator[Finding]:
    """Check a validity window against the system's clock."""
    unit = "A number counts microseconds since the epoch; a datetime or RFC 3339 text also works."
    if valid_until is not None and 0 <= valid_until < YEAR_US:
        yield Finding("validity_unit", f"valid_until {valid_until} ended in 1970. {unit}")
    elif valid_until is not None and valid_until <= now_us:
        yield Finding("expired", "valid_until is in the past, so this subscription has expired.")
    if valid_from is not None and valid_from in MISREAD_EPOCH_US:
        yield Finding("validity_unit", f"valid_from {valid_from} is in 1970. {unit}")
    elif valid_from is not None and valid_from > 10_000 * YEAR_US:
        yield Finding("validity_unit", f"valid_from {valid_from} is thousands of years away. {unit}")


def _sql_wildcard(pattern: str, is_named: bool) -> Finding | None:
    signs = set(_ESCAPED.sub("", pattern))
    if signs & {"*", "?"} or not ("%" in signs or ("_" in signs and is_named)):
        return None
    meant = pattern.replace("%", "*") if "%" in signs else pattern.replace("_", "?")
    return Finding(
        "sql_wildcard",
        f"% and _ are plain characters in LIKE; the wildcards are * and ?. Write LIKE "
        f"{_string(meant.encode())}, or use = for the exact string.",
    )


def _epoch_unit(predicate: Predicate, schema: Schema) -> Finding | None:
    declared = schema.get(predicate.attribute or "")
    if declared is None or declared.domain is not DomainKind.TIMESTAMP or declared.unit is not None:
        return None
    if not any(type(end) is int and end in MISREAD_EPOCH_US for end in (predicate.lo, predicate.hi)):
        return None
    return Finding(
        "timestamp_unit",
        f"{cited(declared.name)} is compared with a time in 1970: its numbers count microseconds. "
        'Declare its unit, "s" or "ms", in the schema.',
    )


def _instead_of(word: str) -> str:
    if word.lower() in ("none", "nil", "undefined"):
        return "for a missing value use IS NULL or IS NOT NULL"
    if word.lower() in ("now", "today", "sysdate", "current_timestamp", "current_date", "current_time"):
        return "there is no current time, so write a timestamp in quotes"
    if re.fullmatch(r"\$[\d.]+", word):
        return "for a number leave out the $"
    as_string = f"for a string write {_string(word.encode())}"
    return (
        f"to subtract put spaces around the -, and {as_string}" if re.search(r"-\d+\Z", word) else as_string
    )


def _is_prefix(predicate: Predicate) -> bool:
    lo, hi = predicate.lo, predicate.hi
    return type(lo) is bytes and lo != b"" and predicate.hi_open and hi == lo[:-1] + bytes([lo[-1] + 1])


def _string(text: bytes) -> str:
    return cited(text.decode(errors="replace"), '"')
