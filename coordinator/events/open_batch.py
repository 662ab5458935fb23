"""Holds what the coordinator knows of a batch between its acceptance and its replies.

A batch consists of one publication, or of several that were coalesced. It keeps the catalogue of its own
epoch, because its result names rows by number, and a compaction renumbers them. The result stays in the bytes
that the worker wrote, and the views of it that only some callers need are made on demand.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeAlias

import msgspec

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.coordinator.events.publish_queue import Publication
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.shm.buffers.results import matches_of
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader

Answered: TypeAlias = list[tuple[Publication, Reply]]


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
