"""Holds what the coordinator knows of a batch between its acceptance and its replies.

A batch consists of one publication, or of several that were coalesced. It keeps the catalogue of its own
epoch, because its result names rows by number, and a compaction renumbers them. The result stays in the bytes
that the worker wrote, and the views of it that only some callers need are made on demand.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.coordinator.events.publish_queue import Publication
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.shm.buffers.match_runs import MatchRuns, arrays_in
from pubsub_cluster.shm.buffers.results import DIRECTORY_WORDS, directory_of, matches_of
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.messages import Chaining

type Answered = list[tuple[Publication, Reply]]


class OpenBatch(msgspec.Struct):
    """One publication or several coalesced ones, bound to a state of the catalogue.

    Attributes
    ----------
    group : list of Publication
        Their events follow one another in the batch.
    chunk_idx : int or None
        None for a single event that travels in its task.
    catalogue : CatalogueReader
        Catalogue of the batch's epoch, to which its result rows refer.
    refused : dict of int to dict
        Errors of refused events, by ascending index.
    result : bytes
        The worker's result (`shm.buffers.results`), once it has arrived.
    is_counted : bool
        Its matches have been added to the counters of their subscriptions.
    undelivered_count : int
        Its publications whose deliveries have not ended.
    is_second : bool
        A `SecondMatch` waits for its `result` or `error`.
    second_version : int
        Of its publications' latest second match.
    chaining : Chaining or None
        What its task asks for. If a key is repeated, its result then has `runs`.
    """

    group: list[Publication]
    event_count: int
    generation: int
    version: int
    counts: CatalogueCounts
    now_us: int
    chunk_idx: int | None
    catalogue: CatalogueReader
    refused: dict[int, dict[str, Any]] = {}
    result: bytes = b""
    match_count: int = 0
    is_counted: bool = False
    undelivered_count: int = 0
    is_second: bool = False
    error: PubSubError | None = None
    second_version: int = 0
    chaining: Chaining | None = None
    runs: MatchRuns | None = None

    def take(self, result: bytes) -> None:
        """Keep the worker's result."""
        self.result = result
        if self.chaining is not None and (arrays := arrays_in(result)):
            self.runs = MatchRuns.of_trailer(arrays)

    @property
    def is_brief(self) -> bool:
        """Whether its result has only `runs`, and `matches` has none."""
        return self.runs is not None and self.chaining is not None and self.chaining.is_brief

    @property
    def listed_count(self) -> int:
        """How many matches there are to go through one by one, or runs outside of bases."""
        runs = self.runs if self.is_brief else None
        return self.match_count if runs is None else len(runs.rows) - runs.bounds.item(len(runs.tokens))

    def match_counts(self) -> list[int]:
        """Return the matches of each publication."""
        if self.runs is None or not self.is_brief:
            return directory_of(self.result, len(self.group))[2::DIRECTORY_WORDS]
        before = [0, *self.runs.counts().cumsum().tolist()]
        return [before[stop] - before[first] for first, stop in self.spans()]

    def runs_between(self, first: int, stop: int) -> MatchRuns:
        """Return the matches of some events, also if it `is_brief`."""
        return (
            self.runs.between(first, stop) if self.runs else MatchRuns.of_matches(*self.matches(first, stop))
        )

    def spans(self) -> Iterator[tuple[int, int]]:
        """Yield the first and the stop event of each publication."""
        stop = 0
        for publication in self.group:
            first, stop = stop, stop + publication.form.event_count
            yield first, stop

    def matches(self, first: int, stop: int) -> Merged:
        """Return the matches of some events."""
        offsets, rows = matches_of(self.result, self.event_count, len(self.group))
        low, high = offsets.item(first), offsets.item(stop)
        return Merged(offsets[first : stop + 1] - low, rows[low:high])

    def refused_between(self, first: int, stop: int) -> dict[int, dict[str, Any]]:
        """Return the errors of some events, numbered from the first of them."""
        if not self.refused:
            return {}
        return {
            event - first: {**self.refused[event], "event_index": event - first}
            for event in range(first, stop)
            if event in self.refused
        }
