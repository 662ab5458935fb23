"""Reads a batch, matches it and keeps the visible subscriptions.

The workers, `Engine`, `SharedIndex` and the Spark jobs all run these steps through `BatchRun`, so that they
apply the same limits and give the same answers.

The match limit counts visible subscriptions only. The kernels also count expired and removed rows, so a batch
that overflows them is matched again in pieces.
"""

import dataclasses
from array import array

import msgspec
import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.deadline import check_deadline, extend_slice, stop_extending_slice
from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.protocol.batch.slicing import slice_payload
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.matching.engine import MatchEngine, MatchResult
from pubsub_cluster.workers.matching.visibility import Visibility

SHRINK_FACTOR = 8
PIECE_MATCHES = 1 << 18
"""Until it is filtered, a match takes about ten times the memory of its row."""
MATCH_S = 2e-7
"""What a match of a large batch may take without counting as the time of patterns."""
CANDIDATES_MIN = 1 << 20


def kernel_limits(limits: Limits) -> Limits:
    """Return limits with room for one event's invisible matches, however low the match limit is."""
    room = max(limits.matches_per_batch_max, CANDIDATES_MIN)
    return dataclasses.replace(limits, matches_per_batch_max=room)


class BatchRun(msgspec.Struct, gc=False):
    """The matching of one checked payload: call `read`, and then `match`.

    Attributes
    ----------
    tenants : int64[n] or None
        The key of each event; None if tenants need not be kept apart.
    shard : (int, int)
        Index and count.
    catalogue : CatalogueReader or None
        The generation's, if the engine has several.
    was_split : bool
        The payload was read again in pieces, so the result of `read` is no longer valid.
    """

    engine: MatchEngine
    visibility: Visibility
    payload: Payload
    generation: int
    counts: CatalogueCounts
    version: int
    now_us: int
    tenants: I8 | None = None
    shard: tuple[int, int] = (0, 1)
    catalogue: CatalogueReader | None = None
    was_split: bool = False

    def read(self, scanned: EventBatch | None = None) -> EventBatch:
        """Return the events, which another worker may have `scanned` already."""
        return self._read(self.payload, 0, scanned)

    def match(self, events: EventBatch, matches_max: int | None) -> MatchResult:
        """Return the visible matches of each event, by handle.

        `matches_max` only ends the work on pieces early; the caller checks the result. With None, the limits
        of a batch apply to each piece instead.

        Raises
        ------
        LimitError
            The batch, or a single event, exceeds a limit.
        """
        try:
            return self._visible(self.payload, events)
        except LimitError as error:
            size = _smaller(events.event_count, error, matches_max)
        return self.match_in_pieces(events.event_count, matches_max, size)

    def match_in_pieces(self, event_count: int, matches_max: int | None, size_max: int) -> MatchResult:
        """Do `match` in pieces of up to `size_max` events, or fewer if these have very many matches."""
        self.was_split, size = True, min(size_max, SHRINK_FACTOR)
        offsets, rows = [np.zeros(1, np.int64)], array("i")
        start = total = delta_us = 0
        while start < event_count:
            if size_max < event_count:  # invisible matches have no other limit
                stop_extending_slice()
                check_deadline("the validity of a very large number of matches")
            stop = min(start + size, event_count)
            piece = slice_payload(self.payload, start, stop)
            try:
                found = self._visible(piece, self._read(piece, start))
            except LimitError as error:
                size = size_max = _smaller(size, error, matches_max)
                continue
            extend_slice(MATCH_S * len(found.rows))  # for a large batch, in its fork
            offsets.append(found.event_offsets[1:] + total)
            rows.frombytes(found.rows.astype(np.int32, copy=False).tobytes())
            size = min(size * PIECE_MATCHES // (len(found.rows) + 1) + 1, size * SHRINK_FACTOR, size_max)
            start, total, delta_us = stop, total + len(found.rows), delta_us + found.delta_us
            if matches_max is not None and total > matches_max:
                raise too_many_matches(total, matches_max)
        return MatchResult(np.concatenate(offsets), np.frombuffer(rows, np.int32), delta_us)

    def _read(self, piece: Payload, first: int, events: EventBatch | None = None) -> EventBatch:
        if events is None:
            events = self.engine.read(piece.header, piece.buffers, self.counts, self.catalogue)
        if self.tenants is not None:
            events.set_tenants(self.tenants[first : first + events.event_count])
        return events

    def _visible(self, piece: Payload, events: EventBatch) -> MatchResult:
        generation = self.engine.generation_at(self.generation, self.now_us)

        def keep(found: MatchResult) -> MatchResult:
            refused, below = {*events.refused, *piece.refused}, self.engine.ordered_below(generation)
            found = self.visibility.keep(found, self.counts, self.version, self.now_us, refused, below)
            return found if events.tenants is None else self.visibility.keep_tenants(found, events.tenants)

        return self.engine.match_batch(events, generation, self.counts, *self.shard, self.version, keep)


def _smaller(size: int, error: LimitError, matches_max: int | None) -> int:
    """Return the size of the next pieces, or raise `error` if splitting is no remedy for it."""
    may_split = matches_max is None or error.fields.get("limit_name") == "matches_per_batch_max"
    if size <= 1 or not may_split:
        raise error
    return max(1, size // SHRINK_FACTOR)


class VisibleEngine(MatchEngine):
    """Matches whole payloads against one catalogue. Callers check single events against `matches_max`."""

    def __init__(self, catalogue: CatalogueReader, schema: Schema, limits: Limits) -> None:
        super().__init__(catalogue, schema, kernel_limits(limits))
        self.matches_max = limits.matches_per_batch_max
        self.visibility = Visibility(catalogue)

    def match_payload(
        self,
        payload: Payload,
        generation: int,
        counts: CatalogueCounts,
        version: int,
        now_us: int,
        tenants: I8 | None = None,
    ) -> tuple[MatchResult, dict[int, EventError]]:
        """Return a checked payload's matches and refused events; raises `LimitError` for too many matches."""
        run = BatchRun(self, self.visibility, payload, generation, counts, version, now_us, tenants)
        events = run.read()
        refused = events.refused
        found = run.match(events, self.matches_max)
        if len(found.rows) > self.matches_max:
            raise too_many_matches(len(found.rows), self.matches_max)
        return found, refused
