"""Finds strings that cannot mean what was typed, such as ``LIKE '%bike%'``.

A new rule with such a mistake is refused, so each test is narrow, and each message names a spelling that
confirms the literal meaning. The writers of expressions use this module too, so it is cheap to import.
"""

import ipaddress
import re
from typing import Final, NamedTuple

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.language.readings import is_numeric_text
from pubsub_cluster.language.syntax.text_lexer import cited
from pubsub_cluster.language.timestamps import read_time

YEAR_US: Final = 365 * 86_400 * 10**6
MISREAD_EPOCH_US: Final = range(10**8, YEAR_US)
"""Where present-day seconds and milliseconds land when they are read as microseconds."""
_ORDERING: Final = frozenset({"<", "<=", ">", ">=", "between"})
STRING_LENGTH_MAX: Final = 512
TIME_EXAMPLES: Final = "a date like 2026-01-31 or 2026-01-31T09:30:00+01:00"

_SHOWN_LENGTH_MAX = 120
_ESCAPED: Final = re.compile(r"\\.", re.DOTALL)
_LONE_UNDERSCORE: Final = re.compile(r"(?<![^\W_]{2})_|_(?![^\W_]{2})")
_CONTROL: Final = re.compile(r"[\a-\r]")
_PATH: Final = re.compile(r"\A\*?[A-Za-z]:[\a-\r\\][a-z\\]\S|\A\\|\A[^ ]+[\a-\r][\w-]{1,64}\.[a-z]{2,4}\Z")
# The two for paths read a pattern whose doubled backslashes have been replaced.
_GLOB_PATH: Final = re.compile(r"\\[^\W_]|\A[A-Za-z]:\\")
_REGEX_PATH: Final = re.compile(
    r"(?<![\w\\])[A-Za-z]:(?:\\(?![xsb])[A-Za-z]|[\t\n\r])[a-z]{2}"
    r"|\\(?i:windows|system32|syswow64|appdata|desktop|documents|downloads)\b"
)
_SEPARATOR: Final = re.compile(r"\\\\|\\(?=[A-Za-z]{2}|\.[*+])")
_AS_TYPED: Final = str.maketrans({"\t": r"\t", "\n": r"\n", "\r": r"\r"})
_REGEX_ESCAPE: Final = re.compile(r"\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL)
_OPEN_REPEAT: Final = re.compile(r"\[\^?\]?[^]]*\]|\{,(\d{1,4})\}")
_ADDRESS_NAME: Final = re.compile(r"(?!.*cidr).*(?:ip(?:v[46])?|addr(?:ess)?)", re.IGNORECASE)
_SORTS_RIGHTLY: Final = re.compile(
    r"[^\W\d_]{0,2}"  # a grade, or a part of the alphabet
    r"|\d{4}-(?:0[1-9]|1[0-2]|W[0-5]\d)"
    r"|(?:[01]\d|2[0-4]):[0-5]\d(?::[0-5]\d(?:\.\d+)?)?Z?"
)
_DURATION: Final = re.compile(r"-?P(?:\d+D|(?:\d+D)?T[\d.HM]+[HMS])")


class Mistake(NamedTuple):
    """A reason to refuse a new rule.

    Attributes
    ----------
    kind : str
        A stable name, such as ``sql_wildcard``.
    condition, remedy : str
        As in an error.
    constant : str, int or None
        The one at fault. It counts only if the rule's author wrote it, natively and without confirming it.
    """

    kind: str
    condition: str
    remedy: str
    constant: str | int | None = None

    def error(self, of_class: type[CallerError] = ExpressionError) -> CallerError:
        """Return the error to raise."""
        return of_class(self.condition, remedy=self.remedy, mistake=self.kind)


def is_mistake(error: CallerError) -> bool:
    """Return whether an error is that of a `Mistake`, which a stored rule may have."""
    return "mistake" in error.fields


def string_mistake(name: str | None, operator: str, text: str, is_declared: bool = False) -> Mistake | None:
    """Check one string constant; `operator` is as in the JSON form."""
    if len(text) > STRING_LENGTH_MAX:
        return None
    if operator == "matches":
        return _regex_path(text) or _open_repeat(text)
    if not text.isprintable() and _CONTROL.search(text) and _PATH.search(text):
        return Mistake(
            "path_escape",
            f"{_string(text)} looks like a path, but a backslash became a control character such as a tab",
            rf"Double the backslashes, or use a raw string: r'C:\temp'. {_to_confirm(text)}",
            text,
        )
    if operator == "like":
        return _sql_wildcard(text) or _glob_path(text)
    if operator in _ORDERING:
        return _wrong_order(name, text, is_declared)
    return _network(name, text) if "/" in text and operator in ("=", "!=", "in", "not in") else None


def without_escapes(regex: str) -> str:
    r"""Return a regular expression with a placeholder for each escape except ``\b``."""
    return _REGEX_ESCAPE.sub(lambda escape: escape[0] if escape[0] == r"\b" else "_", regex)


def _sql_wildcard(pattern: str) -> Mistake | None:
    used = set(_ESCAPED.sub("", pattern)) & set("%_*?")
    is_name = (pattern.islower() or pattern.isupper()) and not _LONE_UNDERSCORE.search(pattern)
    if not used or used & set("*?") or (used == {"_"} and is_name):  # such as order_created
        return None
    plain = "" if "%" in used else ", or use = for the exact text"
    return Mistake(
        "sql_wildcard",
        f"{min(used)} is a plain character in LIKE, whose wildcards are * and ?",
        f"Write LIKE {_string(pattern.replace('%', '*').replace('_', '?'))}{plain}. {_to_confirm(pattern)}",
        pattern,
    )


def _glob_path(pattern: str) -> Mistake | None:
    if "\\" not in pattern or not _GLOB_PATH.search(pattern.replace("\\\\", "/")):
        return None
    # Two backslashes at the start begin a network path. Elsewhere they are one, correctly escaped.
    return _pattern_path("LIKE", pattern, re.sub(r"\A\\|(?<=\A\\)\\|\\\\?", r"\\\\", pattern))


def _regex_path(pattern: str) -> Mistake | None:
    if not _REGEX_PATH.search(pattern.replace("\\\\", "/")):
        return None
    return _pattern_path("MATCHES", pattern, _SEPARATOR.sub(r"\\\\", pattern.translate(_AS_TYPED)))


def _pattern_path(operator: str, pattern: str, meant: str) -> Mistake:
    if len(meant) > _SHOWN_LENGTH_MAX or "'" in meant or not meant.isprintable():
        meant = r"C:\\Users\\..."
    return Mistake(
        "pattern_path",
        f"in {operator}, a single backslash is an escape, and does not match the backslash of a path",
        f"Double it in a raw string: {operator} r'{meant}'. {_to_confirm(pattern)}",
        pattern,
    )


def _open_repeat(pattern: str) -> Mistake | None:
    counts = _OPEN_REPEAT.findall(without_escapes(pattern)) if "{," in pattern else ()
    if (count := next(filter(None, counts), None)) is None:
        return None
    remedy = f"Write {{0,{count}}}. {_to_confirm(pattern)}"
    return Mistake("open_repeat", f"in MATCHES, {{,{count}}} is plain text", remedy, pattern)


def _wrong_order(name: str | None, text: str, is_declared: bool) -> Mistake | None:
    """Refuse all but the texts that are known to be ordered rightly; the others are too many to list."""
    if _DURATION.fullmatch(text):
        kind, remedy = "duration_order", "Publish a duration as a number of seconds, and compare that."
    elif is_declared or _SORTS_RIGHTLY.fullmatch(text) or is_numeric_text(text) or read_time(text):
        return None
    else:
        kind = "text_order"
        remedy = (
            f"Compare a plain number, a time of day like 09:30, or {TIME_EXAMPLES}; there is no current "
            "time. For levels or versions, declare an ordered enumeration."
        )
    condition = f"{cited(name)} is compared with {_string(text)} as text, one character at a time"
    return Mistake(kind, condition, f"{remedy} {_to_confirm(text)}", text)


def _network(name: str | None, text: str) -> Mistake | None:
    if not (":" in text or text[0].isdigit()) or not _ADDRESS_NAME.fullmatch(name or ""):
        return None
    try:
        network = ipaddress.ip_network(text)
    except ValueError:
        return None
    if not network.prefixlen:  # as in audits of firewall rules
        return None
    return Mistake(
        "network_as_string",
        f"{cited(name)} is compared with {_string(text)} as a string, which no address equals",
        f"Write IN_NETWORK {_string(text)}, and join several with OR. To exclude them, put NOT (...) around "
        f"that. {_to_confirm(text)}",
        text,
    )


def _to_confirm(text: str) -> str:
    spellings = f'STRING {_string(text)}, or in JSON {{"$str": {_string(text)}}}'
    return f"If it is right, write {spellings}; of a Python condition, pass its `.expression`."


def _string(text: str) -> str:
    return cited(text, '"')
