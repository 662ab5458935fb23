"""Matching with the compiled kernels, over a layout that is rebuilt when the policy says so."""

from __future__ import annotations

import logging
import time

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import LimitError, PubSubError
from pubsub_cluster.embedded.interpreter import MatchedRows
from pubsub_cluster.embedded.policy import RebuildPolicy
from pubsub_cluster.embedded.table import SubscriptionTable
from pubsub_cluster.embedded.visible import VisibleEngine
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.payload_sample import PayloadSample
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION

log = logging.getLogger("pubsub_cluster.engine")


class Index:
    """Does the work of a cluster's worker and tuner, in turn. Not thread-safe.

    Attributes
    ----------
    generation : int
        Layouts built so far.
    """

    def __init__(self, table: SubscriptionTable, sample: PayloadSample) -> None:
        self.generation = 0
        self._table = table
        self._sample = sample
        self._policy = RebuildPolicy()
        self._open_catalogue()

    def _open_catalogue(self) -> None:
        table = self._table
        self._matcher = VisibleEngine(table.reader, table.schema, table.limits)
        self._single = self._matcher.single_event_matcher(EMPTY_GENERATION)
        self._attached, self._is_new = EMPTY_GENERATION, True
        self._removed_count = table.registry.removed_count
        self._counts, self._version = table.registry.catalogue.counts(), table.registry.version
        self._reader: CatalogueReader | None = table.reader

    def discard(self) -> None:
        """Make the next call start again from the table, as after a compaction."""
        self._reader = None

    def rebuild(self, partition_count: int = 1) -> None:
        """Index all subscriptions."""
        reader = self._table.reader
        if self._reader is not reader:
            self._open_catalogue()
        started_s, registry = time.thread_time(), self._table.registry
        counts, generation = registry.catalogue.counts(), self.generation + 1
        try:
            events = self._sample.decoded(reader, counts)
            layout = build_layout(reader, counts, registry.version, events, generation, partition_count)
            self._matcher.attach_layout(generation, layout, counts)
        finally:  # a failed build is not repeated at once either
            build_s = time.thread_time() - started_s
            self._policy.built(registry.version, self._sample.taken_count, registry.live_count, build_s)
            self._is_new = False
        previous, self._attached, self.generation = self._attached, generation, generation
        self._single = self._matcher.single_event_matcher(generation)
        self._matcher.drop_layout(previous)
        self._removed_count = registry.removed_count
        log.debug("indexed %d subscriptions in %.3f s", registry.live_count, build_s)

    def match(self, payload: Payload, now_us: int) -> MatchedRows:
        """Match a checked payload; raises `LimitError` for too many matches."""
        self._refresh()
        try:
            return self._match(payload, now_us)
        except LimitError:
            if self._removed_count == self._table.registry.removed_count:
                raise
        self.rebuild()  # removed rows of the layout counted towards the limit
        return self._match(payload, now_us)

    def match_document(self, format: str, document: bytes, now_us: int) -> I8:
        """Match one event; raises `EventError` or `LimitError`. The rows are valid until the next call."""
        table = self._table
        if self._version != table.registry.version or self._reader is not table.reader:
            self._refresh()
        event = self._matcher.read_one(document, format, self._counts)
        try:
            rows = self._single.match(event, self._counts, self._version, now_us)
        except LimitError:
            if self._removed_count == table.registry.removed_count:
                raise
        else:
            if len(rows) > self._matcher.matches_max:
                raise too_many_matches(len(rows), self._matcher.matches_max)
            return rows
        self.rebuild()  # as in `match`
        return self.match_document(format, document, now_us)

    def match_document_timed(self, format: str, document: bytes, now_us: int, calls: int) -> I8:
        """As `match_document`, and report the time to the policy as that of so many calls."""
        self._refresh()
        started_s, self._single.delta_ns = time.thread_time(), 0
        rows = self.match_document(format, document, now_us)
        total_s = time.thread_time() - started_s
        self._policy.measured(1, total_s, min(self._single.delta_ns / 1e9, total_s), calls)
        return rows

    def _match(self, payload: Payload, now_us: int) -> MatchedRows:
        started_s = time.thread_time()
        (offsets, rows, delta_us), refused = self._matcher.match_payload(
            payload, self._attached, self._counts, self._version, now_us
        )
        total_s = time.thread_time() - started_s
        self._policy.measured(len(offsets) - 1, total_s, min(delta_us / 1e6, total_s))
        return MatchedRows(offsets, rows, refused)

    def _refresh(self) -> None:
        """Follow the changes of the table, and rebuild if that is due."""
        table = self._table
        if (
            self._is_new
            or self._reader is not table.reader
            or self._policy.asks_for_build(table.registry.version, self._sample.taken_count)
        ):
            try:
                self.rebuild()
            except (PubSubError, MemoryError) as error:
                log.warning("the index was not rebuilt, so matching may be slow: %r", error)
                if self._reader is not table.reader:
                    raise
        self._counts, self._version = table.registry.catalogue.counts(), table.registry.version
