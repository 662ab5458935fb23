"""Matches the first events in plain Python, so that a small log is done before an index would be built.

Without this module, `match` takes 3.5 times the CPU time on a log of 300 events.
"""

import time
from collections.abc import Callable, Mapping, Sequence

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.file_matching.detector import Answer, Matcher
from pubsub_cluster.file_matching.event_form import Event
from pubsub_cluster.file_matching.rules import BookRule, RuleBook
from pubsub_cluster.file_matching.unindexed import UnindexedRules
from pubsub_cluster.language.events import EventReader
from pubsub_cluster.language.expression import Expression

INTERPRETED_S_PER_RULE = 0.001
"""About what indexing a rule takes, so interpreting first at most doubles the time to an index."""
INTERPRETED_S_MIN = 0.2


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
