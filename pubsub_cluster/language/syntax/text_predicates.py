"""Parses one predicate of the text form, such as ``price < 90`` or ``dest IN ("LAX", "SFO")``.

`PredicateParser` has one method for each kind of predicate. It leaves the sides of a comparison to
`text_terms`, and `text_form` joins the predicates with AND, OR and NOT.
"""

import re
from dataclasses import replace
from typing import Any, Final, cast

from pubsub_cluster.base.errors import ExpressionError, TextSyntaxError
from pubsub_cluster.base.limits import check_depth
from pubsub_cluster.language.expression import (
    ELEMENT,
    And,
    Arithmetic,
    Atom,
    Constant,
    Expression,
    Inside,
    Is,
    Modifiers,
    Not,
    Operator,
    Or,
    Path,
    Presence,
    Reference,
    Spatial,
    Within,
    at_path,
)
from pubsub_cluster.language.geometry import METERS_PER_UNIT
from pubsub_cluster.language.positions import error_at
from pubsub_cluster.language.syntax.comparisons import as_written, compare, on_reference, term_test
from pubsub_cluster.language.syntax.geojson import read_area
from pubsub_cluster.language.syntax.text_cursor import CONSTANT_WORDS, TEST_KEYWORDS, TEXT_KEYWORDS, Cursor
from pubsub_cluster.language.syntax.text_hints import operator_hint, table_hint
from pubsub_cluster.language.syntax.text_lexer import TokenKind
from pubsub_cluster.language.syntax.wellformed import (
    check_tree,
)

COMPARISON_SIGNS: Final = {
    "=": Operator.EQ,
    "==": Operator.EQ,
    "!=": Operator.NE,
    "<>": Operator.NE,
    "<": Operator.LT,
    "<=": Operator.LE,
    ">": Operator.GT,
    ">=": Operator.GE,
}
_IGNORED: Final = {"CASE": "ignore_case", "ACCENTS": "ignore_accents"}
_CIRCLE: Final = "expected a circle such as WITHIN 5 km OF (52.52, 13.40)"
_DATE: Final = re.compile(r"[0-9]{1,4}/[0-9]{1,2}/[0-9]{1,4}\b")
# As in `type = image/png`, which is more likely a string than a quotient.
_UNQUOTED: Final = re.compile(r"[^\W\d][\w.-]*/\w")


class TermParser(Cursor):
    """Parses the sides of a comparison: constants, attributes and arithmetic.

    Sums, products and factors each have a method, which gives the operators their precedence. Any constant is
    accepted here. `wellformed` refuses arithmetic on constants that are not numbers, so that all forms give
    the same error.
    """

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


class PredicateParser(TermParser):
    """One method per kind of predicate."""

    def predicate(self) -> Expression:
        start, first = self.peek(), self.cursor
        try:
            expression = self.unchecked_predicate()
            if any(self.sees_text(at - self.cursor) for at in range(first, self.cursor)):
                expression = as_written(expression)
            check_tree(expression, self.limits)
        except TextSyntaxError:
            raise
        except ExpressionError as refused:
            raise error_at(
                self.text, start.position, refused.condition, seen=refused.seen, advice=refused.remedy or ""
            ) from None
        return expression

    def sees_text(self, ahead: int) -> bool:
        return self.sees_word("STRING", ahead) and self.peek(ahead + 1).kind is TokenKind.STRING

    def unchecked_predicate(self) -> Expression:
        if self.sees_word("NOT") or self.sees_word("EXISTS"):
            existence = self.test(ELEMENT)
            return on_reference(self.reference(), existence)
        if self.sees_word("ANY") and self.sees_word("ATTRIBUTE", ahead=1):
            self.cursor += 2
            return self.test(None)
        if self.sees_word("POINT") and self.sees_sign("(", ahead=1):
            self.cursor += 2
            latitude = self.reference()
            self.expect_sign(",", "POINT takes a latitude and a longitude")
            longitude = self.reference()
            self.expect_sign(")", "POINT takes a latitude and a longitude")
            place = self.place((latitude.path, longitude.path))
            return replace(place, as_numbers=(latitude.as_number, longitude.as_number))
        start = self.cursor
        if not self.sees_term():
            self.name()  # raises
        left = self.side()
        if (operator := self.comparison_sign()) is not None:
            right = self.side(after_equality=operator in (Operator.EQ, Operator.NE))
            if not isinstance(left, Constant) or not isinstance(right, Constant):
                return compare(operator, left, right, **self.modifiers())
        elif isinstance(left, Reference):
            return self.value_test(left) if left.as_number else self.attribute_test(left.path)
        elif not isinstance(left, Constant):
            negated = self.accept_word("NOT")
            return term_test(left, self.test(ELEMENT), negated)
        elif self.accept_word("IN") and self.sees_name():
            return compare(Operator.EQ, Reference(self.path()), left, **self.modifiers())
        self.cursor = start
        raise self.unexpected("expected the name of an attribute", "An unusual name goes in backquotes.")

    def sees_term(self) -> bool:
        token = self.peek()
        is_constant = token.kind in (TokenKind.NUMBER, TokenKind.STRING) or token.keyword in CONSTANT_WORDS
        return is_constant or self.sees_name() or self.sees_sign("(") or self.sees_sign("-")

    def comparison_sign(self) -> Operator | None:
        token = self.peek()
        operator = COMPARISON_SIGNS.get(token.value) if token.kind is TokenKind.SIGN else None
        self.cursor += operator is not None
        return operator

    def attribute_test(self, path: Path) -> Expression:
        token = self.peek()
        if token.kind is TokenKind.END or token.keyword in ("AND", "OR") or self.sees_sign(")"):
            return at_path(path, Atom(ELEMENT, Operator.EQ, True))
        if self.accept_word("IS"):
            return self.presence(path)
        if self.sees_word("WITHIN") or self.sees_word("INSIDE"):
            return self.place((path,))
        return self.value_test(Reference(path))

    def value_test(self, subject: Reference) -> Expression:
        if self.peek(1).keyword in ("IN", "EXISTS") or not self.accept_word("NOT"):
            return on_reference(subject, self.test(ELEMENT))
        test = self.test(ELEMENT)
        if test.operator is Operator.BETWEEN:
            below, above = Atom(ELEMENT, Operator.LT, test.lo), Atom(ELEMENT, Operator.GT, test.hi)
            return Or((on_reference(subject, below), on_reference(subject, above)))
        # Like NOT IN and !=, and as in SQL, this is false on a missing attribute.
        return And((on_reference(subject, Atom(ELEMENT, Operator.EXISTS)), Not(on_reference(subject, test))))

    def test(self, subject: str | None) -> Atom:
        """Read an operator and its constants."""
        if (operator := self.comparison_sign()) is not None:
            return Atom(subject, operator, self.constant(), **self.modifiers())
        if self.accept_word("EXISTS"):
            return Atom(subject, Operator.EXISTS)
        if self.accept_word("BETWEEN"):
            lo = self.constant()
            self.expect_word("AND", "BETWEEN needs AND between its two ends")
            return Atom(subject, Operator.BETWEEN, lo=lo, hi=self.constant())
        if self.accept_word("IN"):
            return self.membership(subject)
        if self.accept_word("NOT"):
            if self.accept_word("EXISTS"):
                return Atom(subject, Operator.NOT_EXISTS)
            self.expect_word("IN", "this NOT belongs in front of the predicate")
            self.expect_sign("(", "NOT IN needs a list in parentheses")
            return Atom(subject, Operator.NOT_IN, self.constants(), **self.modifiers())
        token = self.peek()
        operator = TEXT_KEYWORDS.get(token.keyword)
        if operator is None:
            advice = table_hint(self.text, token) if self.cursor == 1 else ""
            raise self.unexpected("expected an operator", advice or operator_hint(token, TEST_KEYWORDS))
        self.cursor += 1
        if operator is Operator.CONTAINS and (self.accept_word("WORDS") or self.accept_word("WORD")):
            operator = Operator.WORDS
        elif operator is Operator.MATCHES and self.accept_word("WORDS"):
            operator = Operator.WORD_PATTERN
        return Atom(subject, operator, self.constant(), **self.modifiers())

    def presence(self, path: Path) -> Expression:
        """Read what follows IS."""
        negated = self.accept_word("NOT")
        test: Expression
        if self.accept_word("NULL"):
            test, negated = Is(path, Presence.NOT_NULL), not negated
        elif self.accept_word("JSON"):
            self.expect_word("NULL", "expected NULL")
            test = Is(path, Presence.JSON_NULL)
        elif self.accept_word("PRESENT"):
            test = Is(path, Presence.PRESENT)
        elif self.accept_word("OBJECT"):
            test = Is(path, Presence.OBJECT)
        elif self.sees_word("TRUE") or self.sees_word("FALSE"):
            test = at_path(path, Atom(ELEMENT, Operator.EQ, self.constant()))
        else:
            raise self.unexpected("IS takes NULL, JSON NULL, PRESENT, OBJECT, TRUE or FALSE", "Write =.")
        return Not(test) if negated else test

    def place(self, point: tuple[Path, ...]) -> Spatial:
        if not self.accept_word("INSIDE"):
            return self.circle(point)
        if self.peek().kind is not TokenKind.STRING:
            raise self.unexpected("INSIDE takes an area", "Write its GeoJSON in single quotes.")
        return Inside(point, read_area(self.constant(), self.limits.nodes_per_subscription_max))

    def circle(self, point: tuple[Path, ...]) -> Within:
        self.expect_word("WITHIN", _CIRCLE)
        distance, unit = self.peek(), METERS_PER_UNIT.get(self.peek(1).keyword.lower())
        if distance.kind is not TokenKind.NUMBER or unit is None:
            raise self.unexpected(_CIRCLE, f"Units: {', '.join(METERS_PER_UNIT)}.")
        self.cursor += 2
        self.expect_word("OF", _CIRCLE)
        self.accept_word("POINT")
        self.expect_sign("(", _CIRCLE)
        latitude: Any = self.constant()
        self.expect_sign(",", _CIRCLE)
        longitude: Any = self.constant()
        self.expect_sign(")", _CIRCLE)
        return Within(point, latitude, longitude, distance.value * unit)

    def membership(self, subject: str | None) -> Atom:
        """Read what follows IN: a list or an interval."""
        opening = self.peek()
        if self.accept_sign("("):
            constants = self.constants(closings=")][")
            if self.tokens[self.cursor - 1].value == ")":
                return Atom(subject, Operator.IN, constants, **self.modifiers())
        elif self.accept_sign("[") or self.accept_sign("]"):
            constants = self.constants(closings=")][")
        else:
            raise self.unexpected("IN needs a list in parentheses or an interval in brackets")
        if len(constants) != 2:
            raise error_at(
                self.text,
                opening.position,
                "an interval must have two ends",
                advice="A list is written in parentheses.",
            )
        return Atom(
            subject,
            Operator.BETWEEN,
            lo=constants[0],
            hi=constants[1],
            lo_open=opening.value != "[",
            hi_open=self.tokens[self.cursor - 1].value != "]",
        )

    def modifiers(self) -> Modifiers:
        """Read IGNORE CASE, IGNORE ACCENTS and STEMMED, each at most once and in any order."""
        found: Any = {}
        while self.sees_word("IGNORE") or self.sees_word("STEMMED"):
            key = "stemmed" if self.sees_word("STEMMED") else _IGNORED.get(self.peek(1).keyword)
            if key is None:
                raise self.unexpected("expected IGNORE CASE or IGNORE ACCENTS")
            if key in found:
                raise self.unexpected("a modifier is repeated", "Write it once.")
            self.cursor += 1 if key == "stemmed" else 2
            if key == "stemmed" and self.peek().kind is not TokenKind.STRING:
                raise self.unexpected("STEMMED needs a language in quotes", 'Write STEMMED "english".')
            found[key] = self.constant() if key == "stemmed" else True
        return cast(Modifiers, found)
