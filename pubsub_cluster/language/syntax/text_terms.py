"""Parses the sides of a comparison in the text form: constants, attributes and arithmetic.

Sums, products and factors each have a method, which gives the operators their precedence. Any constant is
accepted here. `wellformed` refuses arithmetic on constants that are not numbers, so that all forms give the
same error.
"""

import re
from typing import Any, Final

from pubsub_cluster.base.limits import check_depth
from pubsub_cluster.language.expression import (
    Arithmetic,
    Reference,
)
from pubsub_cluster.language.syntax.text_cursor import Cursor
from pubsub_cluster.language.syntax.text_lexer import (
    TokenKind,
)

_DATE: Final = re.compile(r"[0-9]{1,4}/[0-9]{1,2}/[0-9]{1,4}\b")
# As in `type = image/png`, which is more likely a string than a quotient.
_UNQUOTED: Final = re.compile(r"[^\W\d][\w.-]*/\w")


class TermParser(Cursor):
    """Terms may contain any constant here; `wellformed` refuses those that are not numbers."""

    def side(self, after_equality: bool = False) -> Any:
        """Read one side of a comparison."""
        position = self.peek().position
        if _DATE.match(self.text, position) or (after_equality and _UNQUOTED.match(self.text, position)):
            raise self.unexpected(
                "this looks like a string without quotes",
                "Dates and paths go in quotes. For a division, put spaces around the slash.",
            )
        return self.sum()

    def sum(self) -> Any:
        term = self.product()
        while True:
            if self.accept_sign("-"):
                term = Arithmetic("-", term, self.product())
            elif self.accept_sign("+") or self.sees_negative_number():
                term = Arithmetic("+", term, self.product())
            else:
                return term

    def product(self) -> Any:
        term = self.factor()
        while (token := self.peek()).kind is TokenKind.SIGN and token.value in ("*", "/", "%"):
            self.cursor += 1
            term = Arithmetic(token.value, term, self.factor())
        return term

    def sees_conversion(self) -> bool:
        return self.sees_word("NUMBER") and self.sees_sign("(", ahead=1)

    def reference(self) -> Reference:
        """Read a path, with or without NUMBER around it."""
        if not self.sees_conversion():
            return Reference(self.path())
        self.cursor += 2
        path = self.path()
        self.expect_sign(")", "NUMBER takes one attribute")
        return Reference(path, as_number=True)

    def factor(self) -> Any:
        if self.sees_conversion():
            return self.reference()
        if self.sees_name() and not self.sees_typed_string():
            before = self.peek(-1)
            return Reference(self.path(on_right=before.kind is TokenKind.SIGN and before.value[-1] in "=<>"))
        if not self.sees_sign("(") and not self.sees_sign("-"):
            return self.constant()
        self.depth += 1
        check_depth(self.depth, self.limits)
        if self.accept_sign("-"):
            term = Arithmetic("-", 0, self.factor())
        else:
            self.cursor += 1
            term = self.sum()
            self.expect_sign(")", "a parenthesis is not closed")
        self.depth -= 1
        return term

    def sees_negative_number(self, ahead: int = 0) -> bool:
        token = self.peek(ahead)
        return token.kind is TokenKind.NUMBER and self.text[token.position] == "-"
