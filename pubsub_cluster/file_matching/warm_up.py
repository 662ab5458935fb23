"""Matches the first events in plain Python, so that a small log is done before an index would be built.

Without this module, `match` takes 3.5 times the CPU time on a log of 300 events.
"""

import re
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.file_matching.detector import Answer, Matcher
from pubsub_cluster.file_matching.event_form import Event
from pubsub_cluster.file_matching.projection import CLASSES_MAX, conjuncts, reads_only
from pubsub_cluster.file_matching.rules import BookRule, RuleBook
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.expression import And, Atom, Expression, Operator, Or
from pubsub_cluster.language.reference.naive import Test, Values, compile_expression
from pubsub_cluster.language.values import fold

INTERPRETED_S_PER_RULE = 0.001
"""About what indexing a rule takes, so interpreting first at most doubles the time to an index."""
INTERPRETED_S_MIN = 0.2
_GATE_NAMES = frozenset({"Channel", "EventID"})
_LITERAL = frozenset({Operator.EQ, Operator.IN, Operator.PREFIX, Operator.SUFFIX, Operator.CONTAINS})


class WarmUpMatcher:
    """A `Matcher` that uses the naive matcher until that has cost as much as an engine.

    Parameters
    ----------
    expressions : mapping of int to Expression
        Valid ones by position, over events without a schema.
    indexed : callable
        Loads a book into an engine. Rules that the engine refuses stay with the naive matcher.
    """

    def __init__(self, expressions: Mapping[int, Expression], indexed: Callable[[RuleBook], Matcher]) -> None:
        self._expressions = expressions
        self._indexed = indexed
        self._left_s = max(INTERPRETED_S_MIN, INTERPRETED_S_PER_RULE * len(expressions))
        self._reader = EventReader()
        self._unindexed = UnindexedRules(expressions)
        self.may_hold = self._unindexed.may_hold
        self._engine: Matcher | None = None
        self._positions: list[int] = []

    def build_index(self) -> Matcher:
        """Switch to the engine now."""
        rules = [BookRule(str(position), "", "", (), "") for position in self._expressions]
        book = RuleBook(rules, list(self._expressions.values()), [], [], True)
        self._engine = self._indexed(book)
        self._positions = [int(rule.id) for rule in book.rules]
        refused = set(self._expressions).difference(self._positions)
        self._unindexed = UnindexedRules({position: self._expressions[position] for position in refused})
        return self._engine

    def __call__(self, events: list[Event]) -> Answer:
        """Return the matches of each event."""
        if self._engine is None and (answer := self._interpreted(events)) is not None:
            return answer
        answer = (self._engine or self.build_index())(events)
        matches = [[self._positions[rule] for rule in rules] for rules in answer.matches]
        if len(self._positions) < len(self._expressions):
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
        return self._unindexed.holding(self._reader.flatten(event))


def match_parts(parts: Sequence[WarmUpMatcher], events: list[Event]) -> Answer:
    """Give each part of the rules the events that it may hold on. A part without any is never indexed."""
    gates = [(event.get("Channel"), event.get("EventID")) for event in events]
    try:
        kinds = set(gates)
    except TypeError:  # a field has several values, so every part gets every event
        kinds = set()
    closed = [{kind for kind in kinds if not part.may_hold(*kind)} for part in parts]
    if kinds and not closed[0] and all(each == kinds for each in closed[1:]):
        return parts[0](events)
    matches: list[list[int]] = [[] for _ in events]
    refused: dict[int, PubSubError] = {}
    for part, excluded in zip(parts, closed, strict=True):
        if picked := [i for i, gate in enumerate(gates) if not excluded or gate not in excluded]:
            answer = part([events[i] for i in picked])
            refused |= {picked[i]: error for i, error in answer.refused.items()}
            for i, positions in zip(picked, answer.matches, strict=True):
                matches[i] += positions
    return Answer(matches, refused)


class UnindexedRules:
    """Matches valid expressions with the naive matcher, by position, over events without a schema.

    A rule is prepared only when an event first reaches it. Two necessary conditions spare most evaluations:
    the event must have the rule's channel and event id, and must contain a text that the rule requires.
    Without the second condition, `match` takes 1.2 to 1.5 times the CPU time on small Windows logs.
    """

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
