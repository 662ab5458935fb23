"""The kernels as `Engine` and `SharedIndex` call them: the match limit counts visible subscriptions only."""

from __future__ import annotations

import dataclasses

import numpy as np

from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import Payload
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers.delta.pairs import too_many_matches
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.matching.engine import MatchEngine, MatchResult
from pubsub_cluster.workers.matching.pieces import CANDIDATES_MIN, match_in_pieces
from pubsub_cluster.workers.matching.visibility import Visibility


class VisibleEngine(MatchEngine):
    """Matches whole payloads against one catalogue. Callers check single events against `matches_max`."""

    def __init__(self, catalogue: CatalogueReader, schema: Schema, limits: Limits) -> None:
        self.matches_max = limits.matches_per_batch_max
        roomy = dataclasses.replace(limits, matches_per_batch_max=max(self.matches_max, CANDIDATES_MIN))
        super().__init__(catalogue, schema, roomy)
        self.visibility = Visibility(catalogue)

    def read_payload(self, payload: Payload, counts: CatalogueCounts, tenant: int | None) -> EventBatch:
        """As `read`; `tenant` is the key of all events, or None if tenants need not be kept apart."""
        events = self.read(payload.header, payload.buffers, counts)
        if tenant is not None:
            events.set_tenants(np.full(events.event_count, tenant, np.int64))
        return events

    def match_payload(
        self,
        payload: Payload,
        generation: int,
        counts: CatalogueCounts,
        version: int,
        now_us: int,
        tenant: int | None = None,
    ) -> tuple[MatchResult, dict[int, EventError]]:
        """Return a checked payload's matches and refused events; raises `LimitError` for too many matches."""

        def visible(events: EventBatch) -> MatchResult:
            keep = self.visibility.filter_for(events, counts, version, now_us)
            return self.match_batch(events, generation, counts, version=version, keep=keep)

        events = self.read_payload(payload, counts, tenant)
        refused = events.refused
        try:
            found = visible(events)
        except LimitError as error:
            found = match_in_pieces(
                lambda piece, _: visible(self.read_payload(piece, counts, tenant)),
                payload,
                error,
                self.matches_max,
            )
        if len(found.rows) > self.matches_max:
            raise too_many_matches(len(found.rows), self.matches_max)
        return found, refused
