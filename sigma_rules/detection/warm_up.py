"""Matches the first events in plain Python, so that a small log is done before an index would be built."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

from pubsub_cluster.language.errors import EventError, PubSubError
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.expression import And, Expression
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.sigma_rules.detection.detector import Answer, Event, Matcher
from pubsub_cluster.sigma_rules.detection.projection import conjuncts
from pubsub_cluster.sigma_rules.detection.rules import BookRule, RuleBook

INTERPRETED_S_PER_RULE = 0.0005
"""About what indexing a rule takes, so interpreting first at most doubles the time to an index."""
INTERPRETED_S_MIN = 0.2
_SHARED_CONJUNCTS = 2
"""A rule begins with its log source, usually channel and event id, which is tested once for all its rules."""


class WarmUpMatcher:
    """A `Matcher` that uses the naive matcher until that has cost as much as an engine.

    Parameters
    ----------
    expressions : sequence of Expression
        Valid ones, over events without a schema.
    indexed : callable
        Loads a book into an engine. Rules that the engine refuses stay with the naive matcher.
    """

    def __init__(self, expressions: Sequence[Expression], indexed: Callable[[RuleBook], Matcher]) -> None:
        self._expressions = expressions
        self._indexed = indexed
        self._left_s = max(INTERPRETED_S_MIN, INTERPRETED_S_PER_RULE * len(expressions))
        self._reader = EventReader()
        self._groups = self._grouped(range(len(expressions)))
        self._engine: Matcher | None = None
        self._positions: list[int] = []

    def build_index(self) -> Matcher:
        """Switch to the engine now."""
        everything = range(len(self._expressions))
        rules = [BookRule(str(position), "", "", (), "") for position in everything]
        book = RuleBook(rules, list(self._expressions), [], [], True)
        self._groups = []
        self._engine = self._indexed(book)
        self._positions = [int(rule.id) for rule in book.rules]
        self._groups = self._grouped(sorted(set(everything).difference(self._positions)))
        return self._engine

    def __call__(self, events: list[Event]) -> Answer:
        """Return the matches of each event."""
        if self._engine is None and (answer := self._interpreted(events)) is not None:
            return answer
        answer = (self._engine or self.build_index())(events)
        if not self._groups:
            return answer
        matches = [[self._positions[rule] for rule in rules] for rules in answer.matches]
        for i, event in enumerate(events):
            if i not in answer.refused:
                matches[i] += self._holding(event)
        return Answer(matches, answer.refused)

    def _interpreted(self, events: list[Event]) -> Answer | None:
        deadline_s = time.thread_time() + self._left_s
        matches: list[list[int]] = []
        refused: dict[int, PubSubError] = {}
        for i, event in enumerate(events):
            if time.thread_time() > deadline_s:
                return None
            try:
                matches.append(self._holding(event))
            except EventError as error:
                matches.append([])
                refused[i] = error
        self._left_s = deadline_s - time.thread_time()
        return Answer(matches, refused)

    def _holding(self, event: Event) -> list[int]:
        values = self._reader.flatten(event)
        return [at for gate, tests in self._groups if gate(values) for at, test in tests if test(values)]

    def _grouped(self, positions: Sequence[int]) -> list[tuple[Test, list[tuple[int, Test]]]]:
        groups: dict[tuple[Expression, ...], list[tuple[int, Test]]] = {}
        for position in positions:
            parts = tuple(conjuncts(self._expressions[position]))
            rest = _lazy(And(parts[_SHARED_CONJUNCTS:]))
            groups.setdefault(parts[:_SHARED_CONJUNCTS], []).append((position, rest))
        return [(_lazy(And(gate)), tests) for gate, tests in groups.items()]


def _lazy(conjunction: And) -> Test:
    """Compile each conjunct when it is first reached: most never are."""
    compiled: list[Test] = []

    def test(values: Values) -> bool:
        for i, child in enumerate(conjunction.children):
            if i == len(compiled):
                compiled.append(compile_expression(child))
            if not compiled[i](values):
                return False
        return True

    return test
