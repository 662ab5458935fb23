"""Splits a JMS selector into tokens. Numbers are written as in Java."""

import contextlib
import math
import re
from typing import Any, NamedTuple

from pubsub_cluster.base.budget import check_tokens
from pubsub_cluster.base.limits import INT64_MIN
from pubsub_cluster.language.positions import check_unicode, error_at

_KEYWORDS = frozenset({"AND", "OR", "NOT", "BETWEEN", "IN", "LIKE", "ESCAPE", "IS", "NULL"})
_TOKEN = re.compile(
    r"""(?P<space>\s+|--[^\n\r]*|/\*.*?\*/)
    |(?P<integer>(?:0[xX][0-9a-fA-F]++|[0-9]++)[lL]?(?![\w.]))
    |(?P<float>(?:[0-9]++\.?[0-9]*+|\.[0-9]++)(?:[eE][+-]?[0-9]++)?[fFdD]?)
    |(?P<scope>(?i:user|sys)\.(?=[\["]))
    |(?P<word>[\w$]++(?:\.[\w$]++)*+)
    |(?P<quoted>'(?:[^']|'')*+'|"(?:[^"]|"")++"|\[(?:[^]]|\]\])++\])
    |(?P<sign><>|!=|<=|>=|/(?!\*)|[-+*%=<>(),])""",
    re.VERBOSE | re.DOTALL,
)


class Token(NamedTuple):
    """`kind` is ``word``, ``name`` (quoted), ``scope``, ``string``, ``constant``, ``end``, or the token."""

    kind: str
    value: Any
    position: int


def tokens_of(text: str, has_octal: bool = True) -> list[Token]:
    """Return the tokens and a final ``end``, or raise `TextSyntaxError`."""
    check_unicode(text)
    tokens, at = [], 0
    while at < len(text):
        found = _TOKEN.match(text, at)
        if found is None:
            problem = "this is not closed" if text[at] in "'\"[/" else "unexpected character"
            raise error_at(text, at, problem, seen=text[at])
        if found.lastgroup != "space":
            tokens.append(Token(*_classified(found, has_octal), at))
            check_tokens(len(tokens))
        at = found.end()
    return [*tokens, Token("end", None, at)]


def _classified(found: re.Match[str], has_octal: bool) -> tuple[str, Any]:
    lexeme = found[0]
    if found.lastgroup == "sign":
        return lexeme.replace("!=", "<>"), lexeme
    if found.lastgroup == "quoted":
        return "string" if lexeme[0] == "'" else "name", lexeme[1:-1].replace(2 * lexeme[-1], lexeme[-1])
    if found.lastgroup == "scope":
        return "scope", lexeme[:-1]
    if found.lastgroup != "word":
        return "constant", _number(found, has_octal)
    upper = lexeme.upper() if lexeme.isascii() else ""
    if upper in ("TRUE", "FALSE"):
        return "constant", upper == "TRUE"
    return upper if upper in _KEYWORDS else "word", lexeme


def _number(found: re.Match[str], has_octal: bool) -> float:
    digits = found[0].lower()
    if found.lastgroup == "integer":
        base = 16 if digits.startswith("0x") else 8 if has_octal and digits.startswith("0") else 10
        with contextlib.suppress(ValueError):
            if (whole := int(digits.removesuffix("l"), base)) <= -INT64_MIN:
                return whole
    elif math.isfinite(number := float(digits.rstrip("fd"))):
        return number
    advice = f"A number must fit 64 bits{', and a leading 0 means octal' if has_octal else ''}."
    raise error_at(found.string, found.start(), "invalid number", seen=found[0], advice=advice)
