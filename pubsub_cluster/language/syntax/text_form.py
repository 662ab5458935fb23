"""The text form of expressions, for people: the parser's entry point and connectives.

::

    origin = "JFK" AND dest IN ("LAX", "SFO") AND dep_delay > 60 AND NOT carrier = "UA"

The grammar is in `docs/guides/rules.md`. `text_predicates` and `text_terms` parse its lower rules.

An interval's bracket that faces outwards excludes its end: ``x IN [1, 5)`` and ``x IN [1, 5[`` hold for 1 but
not for 5. With two parentheses it is a list, so the open interval is ``]1, 5[``. ``TRUE`` and ``FALSE`` in an
expression's place are the empty conjunction and disjunction. ``AND (x)`` is the connective with exactly these
operands; the writer uses it for connectives of one operand.
"""

from functools import cached_property

from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits, check_depth
from pubsub_cluster.language.expression import (
    ARITHMETIC_OPERATORS,
    And,
    Expression,
    Not,
    Or,
    Quantified,
    full_name,
)
from pubsub_cluster.language.positions import check_unicode
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.text_lexer import TokenKind
from pubsub_cluster.language.syntax.text_predicates import COMPARISON_SIGNS, PredicateParser
from pubsub_cluster.language.syntax.text_writer import format_text
from pubsub_cluster.language.syntax.wellformed import check_tree

__all__ = ["format_text", "parse_text"]


def parse_text(text: str, schema: Schema | None = None, limits: Limits = DEFAULT_LIMITS) -> Expression:
    """Read the text form.

    Parameters
    ----------
    text : str
    schema : Schema, optional
        Refuse bare names that look like a misspelt declared attribute; in a closed schema all unknown names.
        An undeclared name may always be written in backquotes when the schema is open.
    limits : Limits

    Returns
    -------
    Expression
        A well-formed tree (`pubsub_cluster.language.syntax.wellformed`).

    Raises
    ------
    TextSyntaxError
        The text does not parse; `fields` has ``position``, the remedy shows the place.
    LimitError
        Too many nodes, nested too deep, or a name or string too long.
    """
    check_unicode(text)
    parser = _Parser(text, schema or EMPTY_SCHEMA, limits)
    expression = parser.disjunction()
    parser.expect_end()
    check_tree(expression, limits)
    return expression


class _Parser(PredicateParser):
    """A recursive-descent parser with one method per grammar rule."""

    def disjunction(self) -> Expression:
        operands = [self.conjunction()]
        while self.accept_word("OR"):
            operands.append(self.conjunction())
        return operands[0] if len(operands) == 1 else Or(tuple(operands))

    def conjunction(self) -> Expression:
        operands = [self.unary()]
        while self.accept_word("AND"):
            operands.append(self.unary())
        return operands[0] if len(operands) == 1 else And(tuple(operands))

    def unary(self) -> Expression:
        negation_count = 0
        while self.sees_word("NOT") and not self.sees_word("EXISTS", ahead=1):
            self.cursor += 1
            negation_count += 1
        # Bounds the recursion; `check_tree` counts the levels of the tree exactly, afterwards.
        self.depth += 1
        check_depth(self.depth + negation_count - 1, self.limits)
        expression = self.operand()
        self.depth -= 1
        for _ in range(negation_count):
            expression = Not(expression)
        return expression

    def operand(self) -> Expression:
        if self.sees_side():
            return self.predicate()
        if (
            self.peek().keyword in ("ANY", "ALL")
            and self.sees_name(1)
            and (self.sees_sign("(", 2) or self.sees_sign("[", 2))
        ):
            return self.quantified()
        if self.accept_sign("("):
            expression = self.disjunction()
            self.expect_sign(")", "a parenthesis is not closed")
            return expression
        if self.accept_word("TRUE"):
            return And(())
        if self.accept_word("FALSE"):
            return Or(())
        for keyword, connective in (("AND", And), ("OR", Or)):
            if self.sees_word(keyword) and self.sees_sign("(", ahead=1):
                self.cursor += 2
                return connective(tuple(self.operands()))
        return self.predicate()

    def quantified(self) -> Quantified:
        every = self.sees_word("ALL")
        self.cursor += 1
        path, outer = self.path(), self.scope
        self.expect_sign("(", "ANY and ALL need a condition in parentheses")
        self.scope = full_name(path, outer)
        condition = self.disjunction()
        self.scope = outer
        self.expect_sign(")", "a parenthesis is not closed")
        return Quantified(path, condition, every)

    def sees_side(self) -> bool:
        """Whether a parenthesis, TRUE or FALSE starts the side of a comparison instead of an expression."""
        if self.sees_sign("("):
            ahead = self.closing.get(self.cursor, self.cursor - 1) + 1 - self.cursor
        elif self.peek().keyword in ("TRUE", "FALSE"):
            ahead = 1
        else:
            return False
        after = self.peek(ahead)
        if after.kind is TokenKind.SIGN:
            return after.value in COMPARISON_SIGNS or after.value in ARITHMETIC_OPERATORS
        keyword = self.peek(ahead + (after.keyword == "NOT")).keyword
        return keyword in ("BETWEEN", "IN") or self.sees_negative_number(ahead)

    @cached_property
    def closing(self) -> dict[int, int]:
        """The closing token of each parenthesis, by index. It is right for terms, which hold no interval."""
        found: dict[int, int] = {}
        opened: list[int] = []
        for index, token in enumerate(self.tokens):
            if token.kind is TokenKind.SIGN and token.value == "(":
                opened.append(index)
            elif token.kind is TokenKind.SIGN and token.value == ")" and opened:
                found[opened.pop()] = index
        return found

    def operands(self) -> list[Expression]:
        """Parse the operands of a prefix connective, up to the closing parenthesis."""
        operands: list[Expression] = []
        while not self.accept_sign(")"):
            if operands:
                self.expect_sign(",", "expected a comma or a closing parenthesis")
            operands.append(self.disjunction())
        return operands
