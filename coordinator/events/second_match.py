"""Matches the publications of a tenant that has `watch` once more, after their events have gained `previous`.

What an event gains depends on all that its tenant has published before, and on which of these events were
valid. So the first match only validates. The second runs in the tenant's task queue, where the order is known
and nothing else can change the watched values before the publication is recorded.
"""

import copy
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from msgspec.structs import replace

from pubsub_cluster.coordinator.events.batch_headers import BatchShape
from pubsub_cluster.coordinator.events.batches import BatchService, Spans, plan_of
from pubsub_cluster.coordinator.events.open_batch import OpenBatch
from pubsub_cluster.coordinator.events.publish_queue import Publication, joined_rows, tenant_fields
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.watched import STEP_EVENTS, read_watched
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.scheduling.worker_pool import Work
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.protocol.batch.previous import documents_with_previous, format_with_previous
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.workers.messages import Events, Sharing

type _Previous = Sequence[Mapping[str, Any]]  # by event


@dataclass(kw_only=True, eq=False, repr=False)
class SecondMatch:
    """Adds `previous` to validated publications, and has the workers match them."""

    resources: Resources
    registry: Registry
    scheduler: Scheduler
    batches: BatchService
    alert_state: AlertState
    carry_out: CarryOut

    def run(
        self, first: OpenBatch, group: Sequence[Publication], spans: Spans
    ) -> Steps[tuple[OpenBatch, Matched] | None]:
        """Return the batch that counts for some publications of `first`, and what was read of their events.

        Return None if they must go one by one. Raises a worker's error, or `StoreError`.
        """
        yield self.alert_state.staged_have_ended(group[0].tenant)  # what it builds on must not be taken back
        matched = self.batches.for_queues(first, group, spans)
        unseen = self.alert_state.unseen_origins(matched)
        is_resent = any(one.is_repeat for one in group) or (unseen is not None and len(unseen) < len(group))
        if is_resent and len(group) > 1:
            return None
        matched = matched._replace(watched=(yield from read_watched(self.alert_state, matched, is_resent)))
        previous, refused = matched.watched.previous, first.refused_between(spans[0][0], spans[-1][1])
        if len(group) == len(first.group) and first.version == self.registry.version and not any(previous):
            return first, matched
        second = yield from self._match(first, group, spans, previous)
        # An event that is valid must not be refused for what it has gained, as at the limit of its values.
        if spoilt := second.refused.keys() - refused.keys():
            previous = [{} if at in spoilt else one for at, one in enumerate(previous)]
            second = yield from self._match(first, group, spans, previous)
        second.refused, first.second_version = second.refused | refused, second.version
        return second, matched

    def _match(
        self, first: OpenBatch, group: Sequence[Publication], spans: Spans, previous: _Previous
    ) -> Steps[OpenBatch]:
        filled, base = [], spans[0][0]
        for one, (start, stop) in zip(group, spans, strict=True):
            own = previous[start - base : stop - base]
            filled.append((yield from _filled(one, own, first.refused_between(start, stop))))
        header, buffers = joined_rows(filled)
        catalogue, version, count = self.registry.catalogue, self.registry.version, len(previous)
        events, counts = Events(header | tenant_fields(filled), list(map(bytes, buffers))), catalogue.counts()
        work = Work(events, count, plan_of(filled, catalogue), False, group[0].key[1], Sharing.CLUSTER)
        number, instructions = self.scheduler.batch_accepted(
            (counts, version, first.now_us), work, time.monotonic()
        )
        generation, reader = self.scheduler.current, self.resources.catalogue_reader
        second = OpenBatch(
            filled, count, generation, version, counts, first.now_us, None, reader, is_second=True
        )
        self.batches.open[number] = second
        self.carry_out(instructions)
        yield lambda: number not in self.batches.open
        if second.error is not None:
            raise copy.copy(second.error)  # this frame holds the original, which would make a cycle
        return second


def _filled(
    publication: Publication, previous: _Previous, refused: Mapping[int, object]
) -> Steps[Publication]:
    header, documents = publication.form.batch, list[bytes]()
    for first in range(0, len(previous), STEP_EVENTS):
        if first:
            yield None
        own = previous[first : first + STEP_EVENTS]
        documents += documents_with_previous(header, publication.buffers, first, own, refused)
    payload = payload_from_documents(format_with_previous(header), documents)
    form = BatchShape(payload.header)
    return replace(publication, form=form, frames=payload.buffers, size_bytes=payload.size_bytes)
