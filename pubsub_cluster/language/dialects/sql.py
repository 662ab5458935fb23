"""Parses JMS message selectors, the ``sql`` dialect, by precedence climbing.

This module has only the grammar. `sql_logic` gives the operators their meaning, because SQL has three truth
values and expressions have two. The dialect of Service Bus overrides parts of the parser (`service_bus`).
"""

from collections.abc import Callable
from typing import Any, Final

from pubsub_cluster.base.budget import spend_expansion
from pubsub_cluster.base.errors import ExpressionError, TextSyntaxError
from pubsub_cluster.base.limits import Limits, check_depth
from pubsub_cluster.language.dialects import sql_logic as logic
from pubsub_cluster.language.dialects.sql_lexer import Token, tokens_of
from pubsub_cluster.language.dialects.sql_logic import Operand, Truth
from pubsub_cluster.language.dialects.trees import TRUE
from pubsub_cluster.language.expression import Expression, Reference
from pubsub_cluster.language.positions import error_at

_OR, _AND, _TEST, _SUM, _PRODUCT = range(1, 6)
_COMPARISONS: Final = ("=", "<>", "<", "<=", ">", ">=")
_PRECEDENCE: Final = {
    "OR": _OR,
    "AND": _AND,
    **dict.fromkeys((*_COMPARISONS, "IS", "NOT", "BETWEEN", "IN", "LIKE"), _TEST),
    **dict.fromkeys("+-", _SUM),
    **dict.fromkeys("*/%", _PRODUCT),
}


def translate_selector(given: Any, limits: Limits) -> Expression:
    """Return the tree that holds when a selector is true. An empty selector matches everything."""
    if not isinstance(given, str):
        raise ExpressionError("a SQL selector must be a string", seen=given)
    return SelectorParser(given, limits).selector()


class SelectorParser:
    """Parses one selector. Another dialect overrides the public attributes and static methods."""

    is_jms = True
    null: Operand | None = None  # the operand for NULL, if that is a value
    comparison = staticmethod(logic.comparison)
    arithmetic = staticmethod(logic.arithmetic)

    @staticmethod
    def reference(scope: str, name: str) -> Reference:
        """Return a property; `scope` is what precedes the first dot, or empty."""
        return Reference((f"{scope}.{name}" if scope else name,))

    def __init__(self, text: str, limits: Limits) -> None:
        self._text, self._limits = text, limits
        self._rest = tokens_of(text, has_octal=self.is_jms)[::-1]
        self._depth = 0

    def selector(self) -> Expression:
        """Return the tree that holds when the whole text is true."""
        if not self._text.strip():
            return TRUE
        first, found = self._next, self._operand()
        self._expect("end", "AND, OR or the end")
        return self._apply(first, logic.condition, found).true

    def _operand(self, above: int = 0) -> Operand:
        """Read as far as the operators have a higher precedence than `above`."""
        check_depth(self._depth, self._limits)
        self._depth += 1
        first, left = self._next, self._primary()
        while (level := _PRECEDENCE.get(self._next.kind, 0)) > above:
            if level <= _AND:
                parts, connective = [self._apply(first, logic.condition, left)], self._next.kind
                while self._accept(connective):
                    parts.append(self._condition(level))
                left = logic.conjunction(parts) if level == _AND else logic.disjunction(parts)
            elif level == _TEST:
                left = self._test(left)
            else:
                sign = self._rest.pop()
                left = self._apply(sign, self.arithmetic, sign.kind, left, self._operand(level))
        self._depth -= 1
        return left

    def _condition(self, above: int) -> Truth:
        return self._apply(self._next, logic.condition, self._operand(above))

    def _primary(self) -> Operand:
        token = self._rest.pop()
        value: Operand = token.value
        match token.kind:
            case "string" | "constant":
                return value
            case "word" if self._next.kind == "(":
                return self._function(token)
            case "word":
                scope, _, name = token.value.partition(".")
                return self._apply(token, self.reference, *((scope, name) if name else ("", scope)))
            case "name":
                return Reference((token.value,))
            case "scope":  # only Service Bus has this form, and there `user` is the default scope
                scope = "" if token.value.lower() == "user" else token.value
                return self._apply(token, self.reference, scope, self._expect("name", "a name").value)
            case "NULL" if self.null is not None:
                return self.null
            case "NOT":
                return ~self._condition(_AND)
            case "+" | "-":
                sign = -1 if token.kind == "-" else 1
                return self._apply(token, self.arithmetic, "*", sign, self._operand(_PRODUCT))
            case "(":
                value = self._operand()
                self._expect(")")
                return value
        advice = "Write IS NULL or IS NOT NULL." if token.kind == "NULL" else ""
        raise self._error(token, "expected a property or a value", advice)

    def _function(self, token: Token) -> Operand:
        function = token.value.lower()
        if function not in ("exists", "p", "property"):
            raise self._error(token, "the only functions are EXISTS(property) and property('name')")
        self._expect("(")
        found: Operand
        if function == "exists":
            found = self._apply(token, logic.exists, self._operand(_TEST))
        else:
            found = Reference((self._string(),))
        self._expect(")")
        return found

    def _test(self, left: Operand) -> Truth:
        negated, token = self._accept("NOT"), self._rest.pop()
        if token.kind in _COMPARISONS and not negated:
            return self._apply(token, self.comparison, token.kind, left, self._value())
        if token.kind == "BETWEEN":
            lo = self._value()
            self._expect("AND")
            return self._apply(token, logic.between, left, lo, self._value(), negated, self.comparison)
        if token.kind == "IS" and not negated:
            negated = self._accept("NOT")
            self._expect("NULL")
            if not self.is_jms and not isinstance(left, Reference):
                raise self._error(token, "IS NULL needs a property on its left")
            found = logic.is_null(left)
        elif token.kind == "IN":
            self._expect("(")
            members = [self._value()]
            while self._accept(","):
                members.append(self._value())
            self._expect(")", "a comma or )")
            members = list(map(logic.folded, members))
            # In a selector, `city IN (Rome)` is more likely a mistake than a comparison of properties.
            if isinstance(left, Reference) and (self.is_jms or logic.is_plain_list(members)):
                found = self._apply(token, logic.membership, left, members)
            else:
                spend_expansion(len(members))  # each member repeats the left side
                found = logic.disjunction(
                    [self._apply(token, self.comparison, "=", left, one) for one in members]
                )
        elif token.kind == "LIKE":
            pattern, escape = self._string(), self._string() if self._accept("ESCAPE") else None
            found = self._apply(token, logic.likeness, left, pattern, escape)
        else:
            raise self._error(token, "expected BETWEEN, IN or LIKE")
        return ~found if negated else found

    def _value(self) -> Operand:
        # As a name, it would silently match nothing.
        if self.is_jms and self._text.startswith('"', self._next.position):
            advice = "Put a string in single quotes, and a property's name in [brackets]."
            raise self._error(self._next, "double quotes are ambiguous here", advice)
        return self._operand(_TEST)

    def _string(self) -> str:
        first = self._next
        found = self._operand(_TEST) if first.kind in ("string", "(") else None
        if not isinstance(found, str):
            raise self._error(first, "expected a string in single quotes")
        return found

    @property
    def _next(self) -> Token:
        return self._rest[-1]

    def _accept(self, kind: str) -> bool:
        return self._next.kind == kind and bool(self._rest.pop())

    def _expect(self, kind: str, description: str = "") -> Token:
        if self._next.kind != kind:
            raise self._error(self._next, f"expected {description or kind}")
        return self._rest.pop()

    def _apply[T](self, token: Token, meaning: Callable[..., T], *operands: Any) -> T:
        try:
            return meaning(*operands)
        except ExpressionError as error:
            raise self._error(token, error.condition, error.remedy or "") from None

    def _error(self, token: Token, condition: str, advice: str = "") -> TextSyntaxError:
        return error_at(self._text, token.position, condition, seen=token.value, advice=advice)
