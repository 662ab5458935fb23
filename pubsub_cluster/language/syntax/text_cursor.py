"""Steps through the tokens of a text, and reads constants and names.

This is the lowest layer of the text parser. `text_terms` adds arithmetic, `text_predicates` adds predicates,
and `text_form` adds connectives. The cursor knows the current token, so every layer's errors can point into
the text.
"""

import math
from typing import Final

from pubsub_cluster.base.errors import DomainError, ExpressionError, TextSyntaxError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.expression import (
    WORD_OPERATORS,
    Constant,
    Path,
    full_name,
)
from pubsub_cluster.language.positions import error_at
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.language.syntax.text_hints import hint, text_instead
from pubsub_cluster.language.syntax.text_lexer import Token, TokenKind, quoted, tokens_of
from pubsub_cluster.language.syntax.wellformed import (
    WITH_TEXT,
)
from pubsub_cluster.language.timestamps import read_time

TEXT_KEYWORDS: Final = {operator.name: operator for operator in WITH_TEXT - WORD_OPERATORS}
TEST_KEYWORDS: Final = [*TEXT_KEYWORDS, "BETWEEN", "EXISTS", "IN"]
# Words that cannot be bare names. NULL and NAN are here to be refused with an explanation.
RESERVED: Final = frozenset({*TEST_KEYWORDS, "AND", "OR", "NOT", "TRUE", "FALSE", "INF", "NULL", "NAN"})
CONSTANT_WORDS: Final[dict[str, Constant]] = {"TRUE": True, "FALSE": False, "INF": math.inf}


class Cursor:
    """A position in the tokens of a text."""

    def __init__(self, text: str, schema: Schema, limits: Limits) -> None:
        self.text = text
        self.schema = schema
        self.limits = limits
        self.tokens = tokens_of(text)
        self.tokens += self.tokens[-1:] * 3  # for looking ahead
        self.cursor = 0
        self.depth = 0
        self.scope: str | None = None  # the full name of the enclosing ANY or ALL

    # -- constants and names

    def constants(self, closings: str = ")") -> tuple[Constant, ...]:
        """Read constants up to one of the closing signs, which is read too."""
        constants: list[Constant] = []
        while not any(self.accept_sign(sign) for sign in closings):
            if constants:
                self.expect_sign(",", "expected a comma or the end of the list")
            constants.append(self.constant())
        return tuple(constants)

    def constant(self) -> Constant:
        if self.sees_word("TIMESTAMP") and self.sees_typed_string() and read_time(self.peek(1).value):
            self.cursor += 2
            return timestamp_constant(self.peek(-1).value)
        if self.sees_typed_string() or (self.sees_sign("+") and self.peek(1).kind is TokenKind.NUMBER):
            self.cursor += 1
        token = self.peek()
        if token.kind is TokenKind.STRING or token.kind is TokenKind.NUMBER:
            self.cursor += 1
            return token.value  # type: ignore[no-any-return]
        if token.kind is TokenKind.WORD:
            if token.keyword in CONSTANT_WORDS:
                self.cursor += 1
                return CONSTANT_WORDS[token.keyword]
            if token.keyword in ("NULL", "NAN"):
                raise self.unexpected(f"{token.keyword} is not a constant", "Use IS NULL or IS NOT NULL.")
            raise self.unexpected("expected a constant", f"Put strings in quotes: {quoted(token.value)}.")
        raise self.unexpected("expected a constant", "Write a number, a string in quotes, TRUE or FALSE.")

    def path(self, on_right: bool = False) -> Path:
        """Read a name and the array positions and names after it."""
        token = self.peek()
        steps: list[str | int] = [self.name()]
        while self.accept_sign("["):
            position = self.peek().value
            if type(position) is not int or position < 0:
                raise self.unexpected("expected an array position", "Positions count from 0.")
            self.cursor += 1
            self.expect_sign("]", "a bracket is not closed")
            steps.append(position)
            if self.accept_sign("."):
                steps.append(self.name())
        name = full_name(tuple(steps), self.scope)
        if self.schema.get(name) is None and not self.schema.has_members(name):
            self.check_undeclared(name, token, text_instead(name) if on_right else "")
        return tuple(steps)

    def name(self) -> str:
        token = self.peek()
        if not self.sees_name():
            is_word = token.kind is TokenKind.WORD
            advice = "To use a reserved word as a name, put it in backquotes." if is_word else ""
            raise self.unexpected("expected the name of an attribute", advice)
        self.cursor += 1
        return str(token.value)

    def check_undeclared(self, name: str, token: Token, otherwise: str) -> None:
        try:
            self.schema.resolve(name)
        except DomainError as refused:
            advice = f"{refused.remedy or ''} {otherwise}".strip()
            raise error_at(self.text, token.position, refused.condition, seen=name, advice=advice) from None
        near = self.schema.misspelt(name) if token.kind is TokenKind.WORD else None
        if near is not None:
            raise error_at(
                self.text,
                token.position,
                "this looks like a misspelt attribute",
                seen=name,
                advice=f"Did you mean {near!r}? Write {quoted(name, '`')} to mean it. {otherwise}".strip(),
            )

    # -- tokens

    def peek(self, ahead: int = 0) -> Token:
        return self.tokens[self.cursor + ahead]

    def sees_word(self, keyword: str, ahead: int = 0) -> bool:
        return self.tokens[self.cursor + ahead].keyword == keyword

    def sees_sign(self, sign: str, ahead: int = 0) -> bool:
        token = self.peek(ahead)
        return token.kind is TokenKind.SIGN and token.value == sign

    def sees_typed_string(self) -> bool:
        return (
            self.peek().keyword in ("DATE", "TIMESTAMP", "STRING") and self.peek(1).kind is TokenKind.STRING
        )

    def sees_name(self, ahead: int = 0) -> bool:
        token = self.peek(ahead)
        is_bare = token.kind is TokenKind.WORD and token.keyword not in RESERVED
        return is_bare or token.kind is TokenKind.NAME

    def accept_word(self, keyword: str) -> bool:
        seen = self.sees_word(keyword)
        self.cursor += seen
        return seen

    def accept_sign(self, sign: str) -> bool:
        seen = self.sees_sign(sign)
        self.cursor += seen
        return seen

    def expect_word(self, keyword: str, otherwise: str) -> None:
        if not self.accept_word(keyword):
            raise self.unexpected(otherwise)

    def expect_sign(self, sign: str, otherwise: str) -> None:
        if not self.accept_sign(sign):
            raise self.unexpected(otherwise)

    def expect_end(self) -> None:
        if self.peek().kind is not TokenKind.END:
            raise self.unexpected("expected AND, OR or the end of the text")

    def unexpected(self, condition: str, advice: str = "") -> TextSyntaxError:
        token = self.peek()
        seen = None if token.kind is TokenKind.END else token.value
        advice = hint(self.tokens, self.cursor) or advice
        return error_at(self.text, token.position, condition, seen=seen, advice=advice)


def timestamp_constant(text: str) -> str:
    """Return the constant of ``TIMESTAMP 'text'``. A date alone means its midnight, and not its whole day."""
    if (time := read_time(text)) is None:  # a fast path must decline this, or the linter would not see it
        raise ExpressionError("not a date or time", seen=text)
    return f"{text}T00:00:00" if time.clock_us is None else text
