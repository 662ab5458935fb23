"""The life cycle of a batch, from the publisher's frames to the reply.

A batch is validated, copied into a slab chunk and bound to the current catalogue version and time. When every
shard has returned its pages, they are merged into replies and notifications. A batch holds one publication or
several coalesced ones (`coordinator.events.publish_queue`).
"""

from __future__ import annotations

import itertools
import logging
import time
from collections.abc import Sequence
from functools import partial
from typing import Any, TypeAlias

import msgspec
import numpy as np

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.dispatcher import Dispatcher
from pubsub_cluster.coordinator.delivery.multicast.groups import GroupManager
from pubsub_cluster.coordinator.events.batch_headers import BatchShapeCache
from pubsub_cluster.coordinator.events.publish_queue import (
    BUSY_RETRY_AFTER_S,
    Publication,
    joined,
    tenant_fields,
)
from pubsub_cluster.coordinator.notifications.match_counters import MatchCounters
from pubsub_cluster.coordinator.notifications.shard_merge import (
    Merged,
    Parts,
    ShardPage,
    as_bytes,
    match_counts,
    merge_pages,
)
from pubsub_cluster.coordinator.storage.clock import Clock, check_timestamp
from pubsub_cluster.coordinator.transport.reply_cache import Reply, check_reply_size, defect
from pubsub_cluster.language.errors import BusyError, LimitError, ProtocolError, PubSubError
from pubsub_cluster.language.tenants import prefix_of, qualified, unqualified
from pubsub_cluster.language.values import check_name
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.protocol.messages import Answer, Buffer, PublishRequest
from pubsub_cluster.shm.buffers.slab import BatchSlab
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.system.fault_points import fault_point

ANSWERS: dict[Any, Answer] = {answer.value: answer for answer in Answer}
log = logging.getLogger("pubsub_cluster.coordinator")


class OpenBatch(msgspec.Struct):
    """A batch in flight: one publication or several coalesced ones.

    Attributes
    ----------
    group : list of Publication
        Their events follow one another in the batch.
    event_count : int
        Total number of events.
    pages : dict of int to list of ShardPage
        By shard.
    refused : dict of int to dict
        Errors of refused events.
    catalogue : CatalogueReader
        Catalogue of the batch's epoch, to which its result rows refer.
    match_count : int
        Rows received so far; after the merge, the number of distinct matches.
    merged : Merged or None
        The result, once every shard has replied.
    """

    group: list[Publication]
    event_count: int
    generation: int
    version: int
    counts: CatalogueCounts
    now_us: int
    chunk_idx: int
    catalogue: CatalogueReader
    pages: dict[int, list[ShardPage]] = {}
    refused: dict[int, dict[str, Any]] = {}
    match_count: int = 0
    merged: Merged | None = None


Answered: TypeAlias = list[tuple[Publication, Reply]]


class BatchService:
    """Validates and places batches, merges their results and builds the replies.

    Parameters
    ----------
    config : ClusterConfig
    slab : BatchSlab
    delivery : Dispatcher
    groups : GroupManager
    matched : MatchCounters
    clock : Clock
    """

    def __init__(
        self,
        config: ClusterConfig,
        slab: BatchSlab,
        delivery: Dispatcher,
        groups: GroupManager,
        matched: MatchCounters,
        clock: Clock,
    ) -> None:
        self._config = config
        self._slab = slab
        self._delivery = delivery
        self._groups = groups
        self._matched = matched
        self._clock = clock
        self._forms = BatchShapeCache(config.limits)
        self.open: dict[int, OpenBatch] = {}

    def key(self, request: PublishRequest, tenant: str) -> tuple[str, str, str]:
        """Validate the publisher and batch id; return the reply cache key."""
        header, limits = request.header, self._config.limits
        publisher = check_name(header.publisher, what="publisher", limits=limits, error=ProtocolError)
        batch_id = check_name(header.batch_id, what="batch id", limits=limits, error=ProtocolError)
        return ("dry run" if header.dry_run else "batch", qualified(tenant, publisher), batch_id)

    def read(self, key: tuple[str, ...], request: PublishRequest) -> Publication:
        """Validate the parts of a publish request that do not depend on cluster state.

        Raises
        ------
        ProtocolError, LimitError
            A header field or a buffer is wrong.
        """
        header = request.header
        answer = ANSWERS.get(header.answer) if isinstance(header.answer, str) else None
        if answer is None:
            raise ProtocolError("unknown `answer` mode", seen=header.answer, limit=list(Answer))
        if header.at is not None:
            self._clock.check(header.at)
        form = self._forms.of(header.batch, header.sizes)
        size_bytes = form.check(request.buffers, self._config.limits)
        if header.valid_until is not None:
            check_timestamp("valid_until", header.valid_until)
        options = (answer, bool(header.ids), header.at)
        if header.dry_run:
            return Publication(key, *options, form, request.buffers, size_bytes, alone=True, is_dry_run=True)
        return Publication(key, *options, form, request.buffers, size_bytes, valid_until=header.valid_until)

    @property
    def clock_us(self) -> int:
        """The time of the last batch, microseconds since the epoch: none is accepted at an earlier one."""
        return self._clock.last_us

    @property
    def has_chunk(self) -> bool:
        """True while a batch can be placed."""
        return self._slab.free_count > 0

    def check_turn(self, publisher: str) -> None:
        """Reserve the last free chunk for publishers with no batch in flight.

        Raises
        ------
        BusyError
            One chunk is left and this publisher has a batch in flight.
        """
        if self._slab.free_count == 1 and any(
            [batch.group[0].key[1] == publisher for batch in self.open.values()]
        ):
            raise self._busy("the last free chunk of the batch slab is reserved for other publishers")

    @fault_point("slab.write")
    def place(self, group: list[Publication]) -> int:
        """Copy publications into one chunk and return its index.

        Raises
        ------
        BusyError
            No chunk is free.
        """
        form = group[0].form
        if not form.is_dense:
            chunk_idx = self._slab.place(*joined(group))
        else:
            blocks = [publication.frames[0] for publication in group]
            tenants = tenant_fields(group)
            head = form.head_with(len(group), tenants) if tenants else form.head(len(group))
            chunk_idx = self._slab.place_blocks(head, blocks, form.part_bytes)
        if chunk_idx is None:
            raise self._busy("every chunk of the batch slab is in use")
        return chunk_idx

    def _busy(self, condition: str) -> BusyError:
        return BusyError(
            condition,
            seen=self._config.slab_chunks,
            limit=self._config.slab_chunks,
            remedy="Retry after `retry_after_s`.",
            retry_after_s=BUSY_RETRY_AFTER_S,
        )

    def time_of(self, group: list[Publication]) -> int:
        """Return the acceptance time for a group placed now, in microseconds since the epoch."""
        return self._clock.at(group[0].at)

    def now_us(self) -> int:
        """Return the time, microseconds since the epoch; it never runs backwards."""
        return self._clock.at(None)

    def add_page(
        self, batch_no: int, shard_idx: int, page: ShardPage, refused: dict[int, dict[str, Any]]
    ) -> None:
        """Keep a page of a shard.

        Raises
        ------
        LimitError
            The batch exceeds the match limit.
        """
        batch = self.open[batch_no]
        limit = self._config.limits.matches_per_batch_max
        batch.match_count += len(page.rows)
        if batch.match_count > limit:
            batch.pages.clear()
            is_confined = any(publication.owner is not None for publication in batch.group)
            raise LimitError(
                "the batch produces too many matches",
                seen=None if is_confined else batch.match_count,
                limit=limit,
                remedy="Publish fewer events at a time.",
                limit_name="matches_per_batch_max",
            )
        batch.pages.setdefault(shard_idx, []).append(page)
        if refused:
            batch.refused.update(refused)

    def discard_pages(self, batch_no: int, shard_idx: int) -> None:
        """Discard a dead worker's partial results."""
        batch = self.open[batch_no]
        batch.match_count -= sum(len(page.rows) for page in batch.pages.pop(shard_idx, []))

    def done(self, batch_no: int) -> tuple[OpenBatch, Answered]:
        """Merge a batch and notify owners; return the batch and its replies.

        An unexpected exception fails only this batch.
        """
        batch = self.open.pop(batch_no)
        try:
            return batch, self._merge_and_notify(batch)
        except Exception as error:
            log.exception("batch %s could not be merged", batch.group[0].key)
            reply = defect("the batch could not be merged", error)
            return batch, [(publication, reply) for publication in batch.group]

    def _merge_and_notify(self, batch: OpenBatch) -> Answered:
        pages = [page for shard_pages in batch.pages.values() for page in shard_pages]
        batch.merged = merged = merge_pages(pages, batch.event_count, batch.catalogue)
        batch.match_count = len(merged.handles)
        if batch.match_count and not batch.group[0].is_dry_run:
            self._matched.add(merged.handles, batch.now_us)
        first = [0, *itertools.accumulate([publication.form.event_count for publication in batch.group])]
        parts = Parts(merged, first)
        return [
            (publication, self._reply(batch, publication, parts, number))
            for number, publication in enumerate(batch.group)
        ]

    def _reply(self, batch: OpenBatch, publication: Publication, parts: Parts, number: int) -> Reply:
        first = parts.first[number]
        refused = _refused_of(batch.refused, first, parts.first[number + 1]) if batch.refused else {}
        shown, place = parts, number
        if publication.owner is not None:
            own = _of_owner(parts.part(number), publication.owner_idx, batch.catalogue)
            shown, place = Parts(own, [0, publication.form.event_count]), 0
        fields = {
            "event_count": publication.form.event_count,
            "generation": batch.generation,
            "version": batch.version,
            "match_count": shown.low[place + 1] - shown.low[place],
            "refused": refused,
        }
        try:
            buffers = self._buffers(publication, shown, place, batch.catalogue)
        except LimitError as error:
            return Reply({}, error=error)
        if publication.is_repeat or publication.is_dry_run:
            return Reply(fields, buffers)
        if self._delivery.unmatched:
            self._notify_unmatched(publication, parts.part(number), [int(event) for event in refused])
        if not self._delivery.active:
            return Reply(fields, buffers)
        return self._notify(batch, publication, parts.part(number), Reply(fields, buffers))

    def close(self, batch_no: int) -> OpenBatch:
        """Remove and return a batch without replying."""
        return self.open.pop(batch_no)

    def payload(self, batch: OpenBatch) -> tuple[dict[str, Any], Sequence[Buffer]]:
        """Return the header and buffers of an open batch, as placed."""
        return self._slab.read(batch.chunk_idx)

    @staticmethod
    def _buffers(
        publication: Publication, parts: Parts, number: int, catalogue: CatalogueReader
    ) -> list[Buffer]:
        if publication.answer is Answer.NONE:
            return []
        if publication.answer is Answer.COUNTS:
            return [as_bytes(match_counts(parts.part(number)))]
        check_reply_size(
            8 * (parts.low[number + 1] - parts.low[number] + 1), "Publish fewer events at a time."
        )
        if not publication.ids:
            return parts.csr(number)
        merged = parts.part(number)
        check_reply_size(
            int(catalogue.id_sizes(merged.rows).sum()), "Publish fewer events at a time, or without ids."
        )
        offsets, text = catalogue.subscription_ids(merged.rows, len(prefix_of(publication.tenant)))
        return [as_bytes(merged.offsets), as_bytes(merged.handles), as_bytes(offsets), text]

    def _notify_unmatched(self, publication: Publication, merged: Merged, refused: list[int]) -> None:
        notifier = self._delivery.unmatched.get(publication.tenant)
        if notifier is None or not notifier.count:
            return
        _, publisher, batch_id = publication.key
        json_of = partial(events_as_json, publication.form.batch, publication.buffers)
        now_s = time.monotonic()
        try:
            notifier.notify(merged.offsets, refused, unqualified(publisher), batch_id, json_of, now_s)
        except Exception:
            log.exception("could not send the unmatched events of batch %s from %s", batch_id, publisher)

    def _notify(self, batch: OpenBatch, publication: Publication, merged: Merged, reply: Reply) -> Reply:
        """Notify owners; return the reply, or an error if durable delivery failed."""
        _, publisher, batch_id = publication.key
        try:
            record = self._delivery.notify(
                merged,
                batch.catalogue,
                batch.counts.owners,
                publisher,
                batch_id,
                lambda event_idxs: events_as_json(publication.form.batch, publication.buffers, event_idxs),
                lambda event_idxs: self._groups.of_events(
                    publication.form.batch, publication.buffers, event_idxs
                ),
                publication.fingerprint,
            )
        except PubSubError as error:
            return Reply({}, error=error)
        except Exception as error:
            log.exception("could not send notifications for batch %s from %s", batch_id, publisher)
            self._delivery.dropped += 1
            return defect("notifications could not be sent", error) if self._delivery.keeps else reply
        return msgspec.structs.replace(reply, waits_for=record) if record else reply


def _of_owner(merged: Merged, owner_idx: int | None, catalogue: CatalogueReader) -> Merged:
    """Return the matches of one owner."""
    owners = catalogue.columns.owner[merged.rows]
    kept = np.zeros(0, np.int64) if owner_idx is None else np.flatnonzero(owners == owner_idx)
    return Merged(np.searchsorted(kept, merged.offsets), merged.handles[kept], merged.rows[kept])


def _refused_of(refused: dict[int, dict[str, Any]], first: int, stop: int) -> dict[str, dict[str, Any]]:
    """Return the errors of a publication's events, keyed by their index within the publication."""
    return {
        str(event - first): {**refused[event], "event_index": event - first}
        for event in sorted(refused)
        if first <= event < stop
    }
