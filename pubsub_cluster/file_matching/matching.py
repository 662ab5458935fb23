"""Lets `Detector` match events with the embedded engine, and decides when the engine builds its index.

A good index depends on the events, so subscriptions are indexed with a sample of the first block, and from
then on as in any engine. Sigma rules need no sample. They differ mainly in the equalities that select their
log source, so they are indexed before the first event.
"""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.file_matching.detector import Answer
from pubsub_cluster.file_matching.event_form import Event
from pubsub_cluster.file_matching.rules import RuleBook
from pubsub_cluster.language.syntax.json_form import expression_to_json
from pubsub_cluster.language.syntax.written import confirm

if TYPE_CHECKING:
    from pubsub_cluster.embedded import Engine


class EngineMatcher:
    """Matches events of a run; see `pubsub_cluster.file_matching.detector.Matcher`.

    Parameters
    ----------
    engine : Engine
        New, without subscriptions.
    book : RuleBook
        A rule that the engine refuses is moved to its refused ones.
    """

    def __init__(self, engine: Engine, book: RuleBook) -> None:
        self._engine = engine
        self._position: dict[int, int] = {}
        position, tags_times = 0, bool(book.schema.attributes)
        while position < len(book.rules):
            try:
                # The linter has seen each rule as it was written.
                made = engine.subscribe(confirm(expression_to_json(book.expressions[position]), tags_times))
            except PubSubError as error:
                book.without(position, error)
                continue
            self._position[int(made["handle"])] = position
            position += 1
        if book.is_sigma:
            engine.rebuild()

    def __call__(self, events: list[Event]) -> Answer:
        """Return the matches of each event."""
        found = self._engine.publish(events, strict=False)
        assert found.offsets is not None and found.handles is not None
        offsets, positions = found.offsets.tolist(), self._position
        handles = found.handles.tolist()
        matches = [[positions[handle] for handle in handles[first:stop]] for first, stop in pairwise(offsets)]
        return Answer(matches, found.refused)
