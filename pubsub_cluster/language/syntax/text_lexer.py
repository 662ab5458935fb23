"""Tokens of the text form, and errors that point into the text.

One regular expression cuts the text; its alternatives are the lexical grammar, in order of preference. Bare
names hold letters, digits and ``_ . - $ @ :`` and begin with a letter or one of ``_ $ @``, so that numbers
and dates are never taken for names. Any name at all may be written in backquotes.
"""

import enum
import re
from typing import Any, Final, NamedTuple

from pubsub_cluster.base.budget import check_tokens
from pubsub_cluster.base.errors import TextSyntaxError
from pubsub_cluster.language.positions import error_at

_CHARACTER_HINTS: Final = {
    "&": "Write AND.",
    "|": "Write OR.",
    "~": "Write MATCHES for a regular expression, NOT for a negation.",
    ";": "Remove the semicolon. If this is a CSV row, convert the file to one expression or JSON object "
    "per line.",
    "{": "Braces belong to the JSON form; the text form uses parentheses. An area goes in single quotes.",
    "\u201c": 'Use plain quotes: ".',
    "\u201d": 'Use plain quotes: ".',
    "\u2018": "Use plain quotes: '.",
    "\u2019": "Use plain quotes: '.",
}

QUOTED_LENGTH_MAX = 60


class TokenKind(enum.Enum):
    """What a token is."""

    WORD = "word"  # a bare name or a keyword
    NAME = "name in backquotes"
    STRING = "string"
    NUMBER = "number"
    SIGN = "sign"
    END = "end of the text"


class Token(NamedTuple):
    """One token.

    Attributes
    ----------
    kind : TokenKind
    value : str, int or float
        Word, name or sign as text; string and number by their value.
    position : int
        Index of its first character.
    keyword : str
        A word in upper case; empty for all other kinds.
    """

    kind: TokenKind
    value: Any
    position: int
    keyword: str = ""


BARE_NAME: Final = re.compile(r"[^\W\d][\w.$@:-]*|[$@][\w.$@:-]*")
WORD_END: Final = r"(?![\w.$@:-])"
NUMBER: Final = rf"-?[0-9]+(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?{WORD_END}"
_TOKEN: Final = re.compile(
    rf"""\s*(?:
      (?P<number>{NUMBER}|-?\.[0-9]+{WORD_END}|[0-9]*\.?[0-9]+(?=(?:km|mi|m)\s+of\b))
    | (?P<infinity>-inf{WORD_END})
    | (?P<raw>r"[^"]*"|r'[^']*')
    | (?P<word>{BARE_NAME.pattern})
    | (?P<quoted>"(?:[^"\\]++|\\.|"")*+"|'(?:[^'\\]++|\\.|'')*+'|`(?:[^`\\]++|\\.)*+`)
    | (?P<connective>&&|\|\||!(?![=~]))
    | (?P<sign><=|>=|!=|<>|==|[=<>()\[\],+*/%]|-(?![0-9-])|(?<=\])\.)
    | (?P<end>\Z)
    )""",
    re.VERBOSE | re.DOTALL | re.IGNORECASE,
)
_ESCAPE: Final = re.compile(r"\\(?:u([0-9a-fA-F]{4})|U([0-9a-fA-F]{8})|(.))|''|\"\"", re.DOTALL)
_ESCAPES: Final = {"n": "\n", "t": "\t", "r": "\r", "\\": "\\", '"': '"', "'": "'", "`": "`"}
_CONNECTIVES: Final = {"&&": "AND", "||": "OR", "!": "NOT"}
_STRING_ADVICE: Final = r"write \\ for a backslash, or use a raw string: r'...'."
_GLOB_ADVICE: Final = (
    r"for LIKE use a raw string, with \\ for a backslash and \* for a star: r'C:\\Users\\*'."
)
_INT_SIZE_MAX: Final = 20


def tokens_of(text: str) -> list[Token]:
    """Tokenise `text`, ending with an END token; raise `TextSyntaxError` on invalid input."""
    tokens: list[Token] = []
    position = 0
    while not tokens or tokens[-1].kind is not TokenKind.END:
        found = _TOKEN.match(text, position)
        if found is None:
            raise _no_token(text, position)
        group = str(found.lastgroup)
        start = found.start(group)
        keyword = tokens[-1].keyword if tokens else None
        if keyword == "STRING" and len(tokens) > 1:  # the operator decides which escapes are valid
            keyword = tokens[-2].keyword
        tokens.append(_token(text, group, found[group], start, keyword))
        position = found.end()
        if not len(tokens) % 1_024:
            check_tokens(len(tokens))
    return tokens


def quoted(text: str, quote: str = '"') -> str:
    """Quote and escape `text`; the inverse of `unquoted`."""
    body = "".join(_escaped(char, quote) for char in text)
    return f"{quote}{body}{quote}"


def _token(text: str, group: str, lexeme: str, start: int, keyword_before: str | None) -> Token:
    if group == "number":
        return Token(TokenKind.NUMBER, number_of(text, lexeme, start), start)
    if group == "infinity":
        return Token(TokenKind.NUMBER, float("-inf"), start)
    if group == "quoted":
        kind = TokenKind.NAME if lexeme[0] == "`" else TokenKind.STRING
        return Token(
            kind, unquoted(text, lexeme, start, keyword_before == "MATCHES", keyword_before == "LIKE"), start
        )
    if group == "raw":
        return Token(TokenKind.STRING, lexeme[2:-1], start)
    if group == "connective":
        return Token(TokenKind.WORD, lexeme, start, _CONNECTIVES[lexeme])
    if group == "word":
        return Token(TokenKind.WORD, lexeme, start, lexeme.upper())
    return Token(TokenKind.SIGN if group == "sign" else TokenKind.END, lexeme, start)


def number_of(text: str, lexeme: str, start: int) -> int | float:
    """Return the value of the number at `start` of `text`; raises `TextSyntaxError`."""
    if lexeme.lstrip("-").isdigit():
        if len(lexeme) > _INT_SIZE_MAX:
            raise error_at(text, start, "an integer constant does not fit 64 bits", seen=lexeme)
        return int(lexeme)
    number = float(lexeme)
    if number in (float("inf"), float("-inf")):
        raise error_at(
            text, start, "a number is too large for a float", seen=lexeme, advice="Write inf if you mean it."
        )
    return number


def unquoted(text: str, lexeme: str, start: int, is_regex: bool = False, is_glob: bool = False) -> str:
    """Return the content of the quotes at `start` of `text`; raises `TextSyntaxError`.

    In a regular expression, unknown escapes are left to RE2.
    """
    quote = lexeme[0]
    if "\\" not in lexeme:
        return lexeme[1:-1].replace(2 * quote, quote)

    def replaced(escape: re.Match[str]) -> str:
        if escape.lastindex is None:
            return escape[0].replace(2 * quote, quote)
        code_point = escape[1] or escape[2]
        if code_point is None:
            char = _ESCAPES.get(escape[3], escape[0] if is_regex else None)
        else:
            char = chr(int(code_point, 16)) if int(code_point, 16) <= 0x10FFFF else None
        if char is None:
            raise error_at(
                text,
                start + 1 + escape.start(),
                "unknown escape in quotes",
                seen=escape[0],
                advice=r"Valid escapes: \\ \" \' \` \n \t \r \uXXXX \UXXXXXXXX; "
                + (_GLOB_ADVICE if is_glob else _STRING_ADVICE),
            )
        return char

    return _ESCAPE.sub(replaced, lexeme[1:-1])


def _escaped(char: str, quote: str) -> str:
    if char == quote or char == "\\":
        return f"\\{char}"
    if char.isprintable():
        return char
    names = {"\n": "\\n", "\t": "\\t", "\r": "\\r"}
    return names.get(char) or (f"\\u{ord(char):04x}" if ord(char) < 0x10000 else f"\\U{ord(char):08x}")


def _no_token(text: str, position: int) -> TextSyntaxError:
    start = position + len(text[position:]) - len(text[position:].lstrip())
    char = text[start]
    if char in "\"'`":
        return error_at(
            text, start, "a quote is not closed", seen=char, advice="Close it, or write \\ before it."
        )
    if text.startswith(("--", "#"), start):  # `a = 1 -- note` must not become a subtraction
        advice = "Strings go in quotes. In a file, a comment needs a line of its own."
        return error_at(text, start, "unexpected character", seen=char, advice=advice)
    if char.isdigit() or char in "-.+":
        return error_at(
            text,
            start,
            "not a number",
            seen=text[start : start + 24].split()[0],
            advice="Strings and dates go in quotes; names that begin like a number go in backquotes; "
            "a subtraction needs spaces around the minus sign.",
        )
    return error_at(text, start, "unexpected character", seen=char, advice=_CHARACTER_HINTS.get(char, ""))


def cited(text: str | None, quote: str = "`") -> str:
    """Quote a name or string for a message: shortened, with control characters escaped."""
    if text is None:
        return "ANY ATTRIBUTE"
    return quoted(text if len(text) <= QUOTED_LENGTH_MAX else f"{text[:QUOTED_LENGTH_MAX]}...", quote)
