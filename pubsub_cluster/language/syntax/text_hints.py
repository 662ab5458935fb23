"""Suggestions for syntax errors, mostly for habits from other query languages.

These only add advice to the errors of the text and JSON parsers; they do not change what parses.
"""

import difflib
from collections.abc import Iterable, Sequence
from typing import Final

from pubsub_cluster.language.expression import Operator
from pubsub_cluster.language.syntax.text_lexer import Token, TokenKind, quoted

OPERATORS_TEXT: Final = (
    "Operators: = != < <= > >= IN NOT IN BETWEEN EXISTS NOT EXISTS PREFIX SUFFIX CONTAINS LIKE MATCHES UNDER "
    "IN_NETWORK CONTAINS WORDS IS WITHIN INSIDE (docs/guides/rules.md)."
)
_COMPARISONS: Final = frozenset({"=", "==", "!=", "<>", "<", "<=", ">", ">="})
_WORDS: Final = {
    "ESCAPE": "ESCAPE belongs to the sql dialect. Here, a backslash escapes * and ? in a pattern.",
    "STARTSWITH": "Write PREFIX.", "STARTS": "Write PREFIX.", "STARTS_WITH": "Write PREFIX.",
    "BEGINSWITH": "Write PREFIX.", "BEGINS": "Write PREFIX.",
    "ENDSWITH": "Write SUFFIX.", "ENDS": "Write SUFFIX.", "ENDS_WITH": "Write SUFFIX.",
    "HAS": "Write CONTAINS.", "INCLUDES": "Write CONTAINS.",
    "ILIKE": "Write LIKE ... IGNORE CASE.", "GLOB": "Write LIKE.",
    "REGEX": "Write MATCHES.", "REGEXP": "Write MATCHES.", "RLIKE": "Write MATCHES.",
    "EQ": "Write =.", "NE": "Write !=.", "LT": "Write <.", "LE": "Write <=.",
    "GT": "Write >.", "GE": "Write >=.",
}  # fmt: skip
_PAIRS: Final = {
    ("==", "="): "Write = or ==.",
    ("!=", "="): "Write !=.",
    ("=", ">"): "Write >=.",
    ("=", "<"): "Write <=.",
    ("<>", "="): "Write !=.",
}
_JSON_SYNONYMS: Final = {
    "=>": ">=", "=<": "<=", "==": "=", "===": "=", "<>": "!=", "!==": "!=", "eq": "=", "ne": "!=", "lt": "<",
    "le": "<=", "lte": "<=", "gt": ">", "ge": ">=", "gte": ">=", "nin": "not in", "not_in": "not in",
    "startswith": "prefix", "starts_with": "prefix", "endswith": "suffix", "ends_with": "suffix",
    "regex": "matches", "regexp": "matches",
}  # fmt: skip


def hint(tokens: Sequence[Token], cursor: int) -> str:
    """Return advice about the token at `cursor`, which the parser did not expect; empty without any."""
    token, before = tokens[cursor], tokens[cursor - 1] if cursor else None
    if token.kind is TokenKind.SIGN and before is not None:
        if token.value in ("*", "%", "/"):
            return "Paths and patterns go in quotes, and a name that contains this character in backquotes."
        if (
            token.value == "("
            and before.kind is TokenKind.WORD
            and token.position == before.position + len(str(before.value))
        ):
            return "Rules have no functions. Compute the value beforehand, as an attribute or a column."
        if token.value in _COMPARISONS and before.kind is not TokenKind.SIGN:
            return "Comparisons cannot be chained. Join them with AND, or write BETWEEN."
        return _PAIRS.get((str(before.value), str(token.value)), "")
    if token.kind is TokenKind.WORD:
        return _WORDS.get(token.keyword, "")
    return ""


def table_hint(text: str, second: Token) -> str:
    """Return advice if a delimiter follows the first word of `text`, as in a CSV or TSV row."""
    is_csv = second.kind is TokenKind.SIGN and second.value == ","
    if not is_csv and not text.endswith("\t", 0, second.position):
        return ""
    return f"This looks like {'CSV' if is_csv else 'TSV'}. Write one expression or JSON object per line."


def operator_hint(token: Token, keywords: Iterable[str]) -> str:
    """Return what to write where an operator was expected."""
    known = _WORDS.get(token.keyword)
    if known:
        return known
    near = difflib.get_close_matches(token.keyword, list(keywords), n=1) if token.keyword else []
    return f"Did you mean {near[0]}? {OPERATORS_TEXT}" if near else OPERATORS_TEXT


def json_operator_hint(operator: object) -> str | None:
    """Suggest a replacement for an unknown JSON operator."""
    if not isinstance(operator, str):
        return None
    word = operator.strip().lower()
    near = [_JSON_SYNONYMS[word]] if word in _JSON_SYNONYMS else []
    near = near or difflib.get_close_matches(word, [known.value for known in Operator], n=1)
    return f"Did you mean {near[0]!r}?" if near else None


def text_instead(name: str) -> str:
    """Return the hint for a bare name on the right of a comparison."""
    return f"This compares two attributes; for a string write {quoted(name)}."
