"""Runs the checks of the feeds on the tuner's samples."""

from collections.abc import Iterable, Mapping
from typing import Any

from pubsub_cluster.health.feeds.messages import CheckFeeds, FeedFaults
from pubsub_cluster.health.feeds.numeric_text import NumericText
from pubsub_cluster.health.feeds.rules import Rules
from pubsub_cluster.health.feeds.unrelated_events import UnrelatedEvents
from pubsub_cluster.shm.catalogue import CatalogueReader


class FeedChecks:
    """Each check takes notes on the events, and looks at the rules only when the coordinator asks."""

    def __init__(self) -> None:
        self._checks: dict[str, NumericText | UnrelatedEvents] = {
            "numeric_text": NumericText(is_readable=True),
            "unreadable_text": NumericText(is_readable=False),
            "unrelated_events": UnrelatedEvents(),
        }
        self._rules: Rules | None = None

    @property
    def has_doubts(self) -> bool:
        """Whether a look at the rules could find a fault."""
        return any(check.has_doubts for check in self._checks.values())

    def observe(self, events: Iterable[tuple[int, Mapping[str, tuple[Any, ...]]]], now_s: float) -> None:
        """Take some events, each with its tenant key."""
        listed = list(events)
        for check in self._checks.values():
            check.observe(listed, now_s)

    def drop(self, segment: str) -> None:
        """Let go of a catalogue, if it is the one being searched."""
        if self._rules is not None and self._rules.catalogue.name == segment:
            self._rules = None

    def find(self, catalogue: CatalogueReader, request: CheckFeeds, now_s: float) -> FeedFaults:
        """Continue the searches, and return what is known."""
        if self._rules is None or self._rules.catalogue is not catalogue:  # a compaction renumbers rows
            self._rules = Rules(catalogue)
            for check in self._checks.values():
                check.forget_rows()
        self._rules.follow(request)
        results = {kind: check.find(self._rules, now_s) for kind, check in self._checks.items()}
        found = {kind: sorted(own) for kind, (own, _) in results.items() if own}
        return FeedFaults(found, all(is_complete for _, is_complete in results.values()))
