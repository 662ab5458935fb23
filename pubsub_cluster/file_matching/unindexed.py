"""Matches rules with the naive matcher, for logs that are too small to repay an index.

A rule is prepared only when an event first reaches it. Two necessary conditions spare most evaluations: the
event must have the rule's channel and event id, and must contain a text that the rule requires. Without the
second condition, `match` takes 1.2 to 1.5 times the CPU time on small Windows logs.
"""

import re
from collections.abc import Iterator, Mapping
from functools import cached_property, lru_cache

from pubsub_cluster.file_matching.projection import CLASSES_MAX, conjuncts, reads_only
from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.language.values import fold

_GATE_NAMES = frozenset({"Channel", "EventID"})
_LITERAL = frozenset({Operator.EQ, Operator.IN, Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS})


class UnindexedRules:
    """Valid expressions, by position, over events without a schema."""

    def __init__(self, expressions: Mapping[int, Expression]) -> None:
        by_gate: dict[And, dict[int, And]] = {}
        for position, expression in expressions.items():
            gate: list[Expression] = []
            rest: list[Expression] = []
            for part in conjuncts(expression):
                (gate if reads_only(part, _GATE_NAMES) else rest).append(part)
            by_gate.setdefault(And(tuple(gate)), {})[position] = And(tuple(rest))
        groups = [(compile_expression(test), _Group(rules)) for test, rules in by_gate.items()]
        self._groups_of = lru_cache(CLASSES_MAX)(
            lambda key: [each for test, each in groups if test(dict(key))]
        )

    def may_hold(self, channel: str | None, event_id: str | None) -> bool:
        """Return False if these values of a normalised event, None where missing, exclude every rule."""
        given = (("Channel", channel), ("EventID", event_id))
        return bool(self._groups_of(tuple((name, (value,)) for name, value in given if value is not None)))

    def holding(self, values: Values) -> list[int]:
        """Return the positions of the rules that hold on a normalised event."""
        texts: dict[str | None, str] = {
            name: fold("\n".join(map(str, each))) for name, each in values.items()
        }
        texts[None] = "\n".join(texts.values())
        key = tuple((name, tuple(values[name])) for name in _GATE_NAMES if name in values)
        return [position for group in self._groups_of(key) for position in group.holding(values, texts)]


class _Group:
    """The rules that share a gate."""

    def __init__(self, rules: dict[int, And]) -> None:
        self._rules = rules
        self._compiled: dict[tuple[int, int], Test] = {}

    @cached_property
    def _by_needle(self) -> dict[str | None, dict[str, list[int]]]:
        found: dict[str | None, dict[str, list[int]]] = {}
        for position, rule in self._rules.items():
            for name, needle in _needles(rule) or [(None, "")]:
                found.setdefault(name, {}).setdefault(needle, []).append(position)
        return found

    def holding(self, values: Values, texts: dict[str | None, str]) -> Iterator[int]:
        candidates: set[int] = set()
        for name, text in texts.items():
            if rules_of := self._by_needle.get(name):
                candidates.update(*[rules_of[needle] for needle in rules_of if needle in text])
        return (position for position in candidates if self._holds(position, values))

    def _holds(self, position: int, values: Values) -> bool:
        for i, part in enumerate(self._rules[position].children):
            test = self._compiled.get((position, i))
            if test is None:
                test = self._compiled[position, i] = compile_expression(part)
            if not test(values):
                return False
        return True


def _needles(node: Expression) -> list[tuple[str | None, str]]:
    """Return attributes and folded texts of which a matching event contains one; none if that is unknown."""
    if isinstance(node, Atom):
        constants = node.value if isinstance(node.value, tuple) else (node.value,)
        texts = [each for each in constants if isinstance(each, str)]
        if node.operator is Operator.LIKE:
            texts = [max(re.split(r"[\\*?]", text), key=len) for text in texts]
        elif node.operator not in _LITERAL or len(texts) < len(constants):
            return []
        return [(node.attribute, fold(text)) for text in texts]
    if isinstance(node, And):
        choices = filter(None, map(_needles, node.children))
        return max(choices, key=lambda needles: min(len(text) for _, text in needles), default=[])
    if isinstance(node, Or) and all(parts := list(map(_needles, node.children))):
        return [needle for part in parts for needle in part]
    return []
