"""Adapts the embedded engine for `Detector`.

One layout is built before the first event. Rules are separated mainly by the equalities in their gates, so
rebuilding from sampled events would cost more than it saves.
"""

from __future__ import annotations

from itertools import pairwise
from typing import Any, Protocol

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.syntax.json_form import expression_to_json
from pubsub_cluster.sigma_rules.detection.detector import Answer
from pubsub_cluster.sigma_rules.detection.event_form import Event
from pubsub_cluster.sigma_rules.detection.rules import RuleBook


class EngineLike(Protocol):
    """What is needed of `pubsub_cluster.Engine`."""

    def subscribe(self, expression: Any) -> dict[str, Any]:
        """Make a subscription."""

    def rebuild(self) -> int:
        """Build a layout."""

    def publish(self, batch: Any) -> Any:
        """Match a batch."""


class EngineMatcher:
    """Matches events of a run; see `pubsub_cluster.sigma_rules.detection.detector.Matcher`.

    Parameters
    ----------
    engine : EngineLike
        New, without subscriptions.
    book : RuleBook
        A rule that the engine refuses is moved to its refused ones.
    """

    def __init__(self, engine: EngineLike, book: RuleBook) -> None:
        self._engine = engine
        self._position: dict[int, int] = {}
        position = 0
        while position < len(book.rules):
            try:
                made = engine.subscribe(expression_to_json(book.expressions[position]))
            except PubSubError as error:
                book.without(position, error)
                continue
            self._position[int(made["handle"])] = position
            position += 1
        engine.rebuild()

    def __call__(self, events: list[Event]) -> Answer:
        """Return the matches of each event."""
        found = self._engine.publish(events)
        offsets, positions = found.offsets.tolist(), self._position
        handles = found.handles.tolist()
        matches = [[positions[handle] for handle in handles[first:stop]] for first, stop in pairwise(offsets)]
        return Answer(matches, found.refused)
