"""Finds spellings that are valid here, but mean something else than in Lucene, Python or a Windows shell."""

from __future__ import annotations

import ipaddress
import re
from typing import Final

from pubsub_cluster.language.lint.findings import Finding, cited
from pubsub_cluster.language.predicate import Predicate, PredicateKind

SIGNS: Final = re.compile(rb"\\|\{,|/\d{1,3}\Z|:[\t\n\r]")
"""A constant without any of these has no `string_finding`."""

_SHOWN_LENGTH_MAX = 120
# The two for paths read a pattern whose doubled backslashes have been replaced.
_GLOB_PATH: Final = re.compile(r"\\[^\W_]|\A[A-Za-z]:\\")
_REGEX_PATH: Final = re.compile(
    r"(?<![\w\\])[A-Za-z]:(?:\\(?!x)[A-Za-z]|[\t\n\r])[a-z]{2}"
    r"|\\(?i:windows|system32|syswow64|appdata|desktop|documents|downloads)\b"
)
_SEPARATOR: Final = re.compile(r"\\\\|\\(?=[A-Za-z]{2}|\.[*+])")
_AS_TYPED: Final = str.maketrans({"\t": r"\t", "\n": r"\n", "\r": r"\r"})
_ESCAPE: Final = re.compile(r"\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL)
_OPEN_REPEAT: Final = re.compile(r"\[\^?\]?[^]]*\]|\{,(\d{1,4})\}")
_LETTER: Final = r"[^\W\d\0-\x7f]"
# With an ASCII word on its other side, \b belongs to that word.
_BOUNDARY: Final = re.compile(
    rf"(?<![A-Za-z0-9])\\b(?:(?:\((?:\?i?:)?)++(?:[^()]*\|)?)?\[?({_LETTER})"
    rf"|({_LETTER})\]?[+*?]?(?:(?:\|[^()]*+)?\)++)?\\b(?![A-Za-z0-9])"
)
_HOLDS_NETWORKS: Final = re.compile(r"(?i:cidr|subnet|network|prefix|range|route|block)[^.]*\Z")
_ENDS_CONDITION: Final = re.compile(r"\s*+(?:\Z|[)|&])|\s++(?i:AND|OR)\b")
_UNQUOTED_VALUE: Final = re.compile(r"-?(?!0\d)[0-9]{1,18}(?:\.[0-9]{1,18})?|(?i:true|false)")


def string_finding(predicate: Predicate, text: str) -> Finding | None:
    """Check one string constant of a predicate."""
    if predicate.text_operator == "like":
        return _glob_path(text)
    if predicate.text_operator == "matches":
        from pubsub_cluster.language.strings.accents import unaccented  # clients must not load RE2

        plain = _ESCAPE.sub(lambda escape: escape[0] if escape[0] == r"\b" else "_", text)
        plain = unaccented(plain) if predicate.ignore_accents else plain
        return _regex_path(text) or _open_repeat(plain) or _ascii_boundary(plain)
    if predicate.kind is PredicateKind.TEXT and predicate.text_operator not in ("in", "not in", "=", "!="):
        return None
    return _network(predicate.attribute, text) if predicate.lo == predicate.hi else None


def field_value_finding(name: str, text: str) -> Finding | None:
    """Check a Boolean attribute with a colon in its name; a comparison confirms it."""
    if not any(_ENDS_CONDITION.match(rest) for rest in text.split(name)[1:]):
        return None
    field, _, value = name.partition(":")
    constant = value if _UNQUOTED_VALUE.fullmatch(value) else cited(value, '"')
    return Finding(
        "field_value",
        f"{cited(name)} is read as the name of a Boolean attribute. Write {cited(field)[1:-1]} = {constant}, "
        "or use CONTAINS WORDS for a word in a text. Add = TRUE if it is right.",
    )


def _glob_path(pattern: str) -> Finding | None:
    if not _GLOB_PATH.search(pattern.replace("\\\\", "/")):
        return None
    # Two backslashes at the start begin a network path. Elsewhere they are one, correctly escaped.
    return _pattern_path("LIKE", re.sub(r"\A\\|(?<=\A\\)\\|\\\\?", r"\\\\", pattern))


def _regex_path(pattern: str) -> Finding | None:
    if not _REGEX_PATH.search(pattern.replace("\\\\", "/")):
        return None
    return _pattern_path("MATCHES", _SEPARATOR.sub(r"\\\\", pattern.translate(_AS_TYPED)))


def _pattern_path(operator: str, meant: str) -> Finding:
    if len(meant) > _SHOWN_LENGTH_MAX or "'" in meant or not meant.isprintable():
        meant = r"C:\\Users\\..."
    return Finding(
        "pattern_path",
        f"in {operator}, a single backslash is an escape, and does not match the backslash of a path. "
        f"Double it in a raw string: {operator} r'{meant}'.",
    )


def _open_repeat(pattern: str) -> Finding | None:
    count = next(filter(None, _OPEN_REPEAT.findall(pattern)), None) if "{," in pattern else None
    if count is None:
        return None
    return Finding("open_repeat", f"in MATCHES, {{,{count}}} is plain text. Write {{0,{count}}}.")


def _ascii_boundary(pattern: str) -> Finding | None:
    if pattern.isascii() or r"\b" not in pattern or (found := _BOUNDARY.search(pattern)) is None:
        return None
    return Finding(
        "ascii_boundary",
        rf"\b knows only ASCII letters, so it finds no word's edge at {cited(found[1] or found[2])}. "
        r"Use CONTAINS WORDS, or write (?:^|\PL) before the word and (?:\PL|$) after it.",
    )


def _network(name: str | None, text: str) -> Finding | None:
    if name is None or "/" not in text or not (":" in text or text[0].isdigit()):
        return None
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        return None
    if not network.prefixlen or _HOLDS_NETWORKS.search(name):  # as in audits of firewall rules
        return None
    shown = cited(text, '"')
    return Finding(
        "network_as_string",
        f"{cited(name)} is compared with {shown} as a string, which no address equals. "
        f"Write IN_NETWORK {shown}, and join several with OR. To exclude them, put NOT (...) around that. "
        "A dialect needs its own operator, such as cidr.",
    )
