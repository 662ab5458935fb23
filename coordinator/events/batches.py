"""The batches in flight: their place in the slab, their replies and their notifications.

A worker writes the body of each reply (`shm.buffers.results`), so that only its header is made here.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import Container, Mapping
from functools import partial
from typing import Any

import msgspec
import orjson

from pubsub_cluster.base.errors import BusyError, LimitError, PubSubError
from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.base.tenants import DEFAULT_TENANT, prefix_of, unqualified
from pubsub_cluster.coordinator.access.batch_errors import hide_other_owners
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.delivery.dispatcher import Dispatcher
from pubsub_cluster.coordinator.delivery.durable.endings import Endings
from pubsub_cluster.coordinator.delivery.durable.intake import Matched
from pubsub_cluster.coordinator.delivery.durable.service import DurableService
from pubsub_cluster.coordinator.delivery.multicast.groups import GroupManager
from pubsub_cluster.coordinator.events.clear_when import ClearWhenService, PublishedConditions
from pubsub_cluster.coordinator.events.event_keys import BatchKeys
from pubsub_cluster.coordinator.events.open_batch import Answered, OpenBatch
from pubsub_cluster.coordinator.events.publish_queue import (
    BUSY_RETRY_AFTER_S,
    Publication,
    joined,
    tenant_fields,
)
from pubsub_cluster.coordinator.notifications.notifications import Merged
from pubsub_cluster.coordinator.steps import NeedsStepsError, Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply, defect
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX, Answer
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.shm.buffers import results
from pubsub_cluster.shm.buffers.slab import BatchSlab
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.system.fault_points import fault_point

LIVE_MATCHES_MAX = 1 << 17  # in one step; each step sends every listener a push of its own
COUNTED_MATCHES_MAX = 1 << 20  # even counting more takes steps
GROUP_S_MAX = 0.02  # then the other publications of a group wait for another turn
_BODY_KINDS = {
    (Answer.NONE, False): results.NO_BODY,
    (Answer.NONE, True): results.NO_BODY,
    (Answer.COUNTS, False): results.COUNTS,
    (Answer.COUNTS, True): results.COUNTS,
    (Answer.HANDLES, False): results.HANDLES,
    (Answer.HANDLES, True): results.HANDLES_AND_IDS,
}
_MEMBERS = b'"event_count":%d,"generation":%d,"version":%d,"match_count":%d,"refused":%b'
log = logging.getLogger("pubsub_cluster.coordinator")


def plan_of(group: list[Publication], catalogue: CatalogueWriter) -> bytes:
    """Return the plan that tells a worker which reply each publication wants."""
    plan = b""
    for publication in group:
        tenant, owner_idx = publication.tenant, results.ALL_OWNERS
        if publication.owner is not None:
            known = catalogue.owner_number(publication.owner)
            owner_idx = results.NO_OWNER if known is None else known
        plan += results.PLAN_ENTRY.pack(
            publication.form.event_count,
            _BODY_KINDS[publication.answer, publication.ids],
            0 if tenant == DEFAULT_TENANT else len(prefix_of(tenant)),
            owner_idx,
        )
    return plan


class BatchService:
    """Places batches, and turns their results into replies and notifications."""

    def __init__(
        self,
        config: ClusterConfig,
        slab: BatchSlab,
        delivery: Dispatcher,
        durable: DurableService,
        groups: GroupManager,
        clock: Clock,
        clear_when: ClearWhenService,
    ) -> None:
        self._config = config
        self._slab = slab
        self._delivery, self._durable = delivery, durable
        self._groups, self._clear_when = groups, clear_when
        self.clock = clock
        self.open: dict[int, OpenBatch] = {}

    def now_us(self) -> int:
        """Return the time, microseconds since the epoch; it never runs backwards."""
        return self.clock.at(None)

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

    def release(self, batch: OpenBatch) -> None:
        """Free a batch's chunk, if it has one."""
        if batch.chunk_idx is not None:
            self._slab.release(batch.chunk_idx)

    def answer(self, batch: OpenBatch, waiting: Container[str]) -> tuple[Answered, list[int]]:
        """Notify owners of a batch's result; an exception fails only this batch.

        Returns the replies, and which of them must first go through `notify_in_steps`: those of storms, and
        those of the `waiting` tenants.
        """
        try:
            answered, later = _replies(batch), []
            is_heard = self._delivery.unmatched or self._delivery.active or self._durable.active
            if is_heard or batch.match_count > COUNTED_MATCHES_MAX:
                later = self._notify_all(batch, answered, waiting)
                self._delivery.multicast.flush()
        except Exception as error:
            log.exception("batch %s could not be answered", batch.group[0].key)
            failure = defect("the batch could not be answered", error)
            return [(publication, failure) for publication in batch.group], []
        return answered, later

    def _notify_all(self, batch: OpenBatch, answered: Answered, waiting: Container[str]) -> list[int]:
        later, behind, end_s = [], set[str](), time.monotonic() + GROUP_S_MAX
        for at, span in enumerate(batch.spans()):
            publication, reply = answered[at]
            if publication.is_repeat or publication.is_dry_run or reply.error is not None:
                continue
            tenant = publication.tenant
            try:
                is_long = batch.match_count > COUNTED_MATCHES_MAX or (at and time.monotonic() > end_s)
                if is_long or tenant in waiting or tenant in behind:
                    raise NeedsStepsError
                answered[at] = publication, self._notify(batch, publication, reply, span)
            except NeedsStepsError:
                later.append(at)
                behind.add(tenant)
        return later

    def _notify(
        self, batch: OpenBatch, publication: Publication, reply: Reply, span: tuple[int, int]
    ) -> Reply:
        """Notify owners; return the reply, or an error if storing failed. Raises `NeedsStepsError`."""
        merged = batch.matches(*span)
        if len(merged.rows) > LIVE_MATCHES_MAX and self._delivery.active:
            raise NeedsStepsError
        if self._durable.active:  # first, because a refused batch must notify nobody
            matched = self._matched(batch, publication, merged, span)
            try:
                record = self._durable.keep(matched)
            except NeedsStepsError:
                batch.begun[publication.key] = matched
                raise
            except Exception as error:
                return _not_stored(publication, error)
            reply = msgspec.structs.replace(reply, waits_for=record) if record else reply
        if self._delivery.unmatched:
            self._notify_unmatched(publication, merged, list(batch.refused_between(*span)))
        if self._delivery.active:
            self._notify_live(batch, publication, merged)
        return reply

    def notify_in_steps(
        self, batch: OpenBatch, publication: Publication, reply: Reply, span: tuple[int, int]
    ) -> Steps[Reply]:
        """Notify the owners of a publication that `answer` has left, and return its reply."""
        merged, room_bytes = batch.matches(*span), None
        matched = batch.begun[publication.key] = self._matched(batch, publication, merged, span)
        assert matched.endings is not None
        try:
            while True:  # it may only have been waiting for its turn, or for tests of `clear_when`
                yield from matched.endings.ask()
                with contextlib.suppress(NeedsStepsError):
                    reply = self._notify(batch, publication, reply, span)
                    self._delivery.multicast.flush()
                    return reply
                if not matched.endings.has_questions:
                    break
            yield from self._durable.keep_in_steps(matched)
        except Exception as error:
            return _not_stored(publication, error)
        self._notify_unmatched(publication, merged, list(batch.refused_between(*span)))
        for some in merged.slices(LIVE_MATCHES_MAX) if self._delivery.active else ():
            room_bytes = self._notify_live(batch, publication, some, room_bytes)
            self._delivery.multicast.flush()
            yield None
        return reply

    def _notify_live(
        self, batch: OpenBatch, publication: Publication, merged: Merged, room_bytes: int | None = None
    ) -> int | None:
        (_, publisher, batch_id), events = publication.key, (publication.form.batch, publication.buffers)
        try:
            return self._delivery.notify(
                merged,
                batch.catalogue,
                batch.counts.owners,
                publisher,
                batch_id,
                partial(events_as_json, *events),
                partial(self._groups.of_events, *events),
                room_bytes,
            )
        except Exception:
            log.exception("could not send notifications for batch %s from %s", batch_id, publisher)
            self._delivery.dropped += 1
            return room_bytes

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

    def _matched(
        self, batch: OpenBatch, publication: Publication, merged: Merged, span: tuple[int, int]
    ) -> Matched:
        if (begun := batch.begun.get(publication.key)) is not None:
            return begun
        (_, publisher, batch_id), events = publication.key, (publication.form.batch, publication.buffers)
        moment = batch.catalogue, batch.counts, batch.version, batch.now_us
        return Matched(
            publisher,
            batch_id,
            publication.fingerprint,
            batch.now_us,
            merged,
            batch.catalogue,
            batch.counts.owners,
            partial(events_as_json, *events),
            INT64_MAX if _has_time_columns(publication.form.batch) else batch.version,
            BatchKeys(*events, batch.refused_between(*span)),
            publication.size_bytes,
            Endings(PublishedConditions(self._clear_when, publication, *moment)),
        )


def _not_stored(publication: Publication, error: Exception) -> Reply:
    if isinstance(error, PubSubError):
        if publication.owner is not None:
            hide_other_owners(error, publication.owner)
        return Reply({}, error=error)
    _, publisher, batch_id = publication.key
    log.error("could not store notifications for batch %s from %s", batch_id, publisher, exc_info=error)
    return defect("notifications could not be stored", error)


def _has_time_columns(header: Mapping[str, Any]) -> bool:
    """Return whether some values are stored as microseconds, so that the events cannot be matched again."""
    return "times" in header or any("time" in column for column in header.get("columns", ()))


def _replies(batch: OpenBatch) -> Answered:
    result, group = batch.result, batch.group
    directory = results.directory_of(result, len(group))
    batch.match_count = directory[0]
    answered: Answered = []
    at, first = 1, 0
    for publication in group:
        start, match_count, id_bytes = directory[at : at + results.DIRECTORY_WORDS]
        at += results.DIRECTORY_WORDS
        event_count = publication.form.event_count
        refused = b"{}"
        if batch.refused:
            errors = batch.refused_between(first, first + event_count)
            refused = orjson.dumps(errors, option=orjson.OPT_NON_STR_KEYS)
        first += event_count
        sizes: tuple[int, ...] = 8 * event_count + 8, 8 * match_count
        if publication.answer is not Answer.HANDLES:
            sizes = (8 * event_count,) if publication.answer is Answer.COUNTS else ()
        elif publication.ids:
            sizes += 8 * match_count + 8, id_bytes
        if start == results.TOO_LARGE:
            answered.append((publication, Reply({}, error=_too_large(max(sizes), id_bytes))))
            continue
        members = _MEMBERS % (event_count, batch.generation, batch.version, match_count, refused)
        size_bytes = sum(sizes) + 7 & ~7
        # The reply cache counts only the body, and a view keeps the whole result alive.
        body = (memoryview(result) if 2 * size_bytes > len(result) else result)[start : start + size_bytes]
        answered.append((publication, Reply({}, (body,), members=members, sizes=sizes)))
    return answered


def _too_large(size_bytes: int, id_bytes: int) -> LimitError:
    return LimitError(
        "too many bytes in the reply",
        seen=size_bytes,
        limit=REPLY_FRAME_SIZE_BYTES_MAX,
        remedy=f"Publish fewer events at a time{', or without ids' if size_bytes == id_bytes else ''}.",
        limit_name="reply_size_bytes_max",
    )
