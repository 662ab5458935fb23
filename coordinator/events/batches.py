"""Places batches in the slab for the workers, and turns their results into replies and notifications.

The work for each match should stay out of the coordinator's single thread where it can. So a task has a
*plan* that says which reply each publication wants, and the worker writes the body of each reply
(`shm.buffers.results`). Only the reply's header is made here.
"""

import logging
import time
from collections.abc import Callable, Sequence
from functools import partial

import orjson

from pubsub_cluster.base.errors import BusyError, LimitError
from pubsub_cluster.base.tenants import DEFAULT_TENANT, prefix_of, unqualified
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.events.clear_when import ClearWhenService, PublishedConditions
from pubsub_cluster.coordinator.events.event_keys import BatchKeys
from pubsub_cluster.coordinator.events.open_batch import Answered, OpenBatch
from pubsub_cluster.coordinator.events.publish_queue import (
    BUSY_RETRY_AFTER_S,
    Publication,
    joined,
    joined_rows,
    tenant_fields,
)
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.multicast.groups import GroupManager
from pubsub_cluster.coordinator.listeners.notifications import Merged
from pubsub_cluster.coordinator.queues.deduplication.planning import Unfit
from pubsub_cluster.coordinator.queues.routing.endings import Endings
from pubsub_cluster.coordinator.queues.routing.intake import Matched, Member
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.stored_events import stored_events
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX, Answer
from pubsub_cluster.registry.clock import Clock
from pubsub_cluster.shm.buffers import results
from pubsub_cluster.shm.buffers.slab import BatchSlab
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.workers.messages import Chaining

LIVE_MATCHES_MAX = 1 << 17  # in one step; each step sends every listener a push of its own
CHAINED_KEYS_MAX = 8  # the workers read each of a tenant's keys
_BODY_KINDS = {
    (Answer.NONE, False): results.NO_BODY,
    (Answer.NONE, True): results.NO_BODY,
    (Answer.COUNTS, False): results.COUNTS,
    (Answer.COUNTS, True): results.COUNTS,
    (Answer.HANDLES, False): results.HANDLES,
    (Answer.HANDLES, True): results.HANDLES_AND_IDS,
}
_MEMBERS = b'"event_count":%d,"generation":%d,"version":%d,"match_count":%d,"refused":%b'
type Spans = Sequence[tuple[int, int]]  # the first and the stop event of some publications in their batch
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
        schema_now: Callable[[], Schema],
    ) -> None:
        self._schema_now = schema_now
        self._config = config
        self._slab = slab
        self._delivery, self._durable = delivery, durable
        self._groups, self._clear_when, self.unrouted_count = groups, clear_when, 0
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
            No chunk is left, or one is and this publisher has a batch in flight.
        """
        if not self._slab.free_count:
            raise self._busy("every chunk of the batch slab is in use")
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

    @property
    def has_audience(self) -> bool:
        """Whether there is any queue or listener."""
        return bool(self._delivery.unmatched or self._delivery.active or self._durable.active)

    def chaining_of(self, group: Sequence[Publication]) -> Chaining | None:
        """Return which runs to ask for, if these publications are likely to be about crowded keys."""
        queues, state, first = self._durable.outbox.queues, self._durable.alert_state, group[0]
        tenants = {one.tenant for one in group if queues.filtering_count(one.tenant)}
        if not tenants or first.is_dry_run or first.is_watched:
            return None
        event_count, plain = sum([one.form.event_count for one in group]), state.policies.tenants_with_new
        if not any([state.crowding.is_likely(one, event_count) for one in tenants - plain]):
            return None
        sources = [one for tenant in sorted(tenants) for one in state.policies.sources.get(tenant, ())]
        keys = list({one.key: None for one in sources if one.key is not None})
        if not 0 < len(keys) <= CHAINED_KEYS_MAX:
            return None
        is_quiet = all([one.answer is Answer.NONE and one.owner is None for one in group])
        is_unheard = is_quiet and not self._delivery.is_heard(first.tenant)
        is_brief = is_unheard and all([one.filters for one in queues.taking_all(first.tenant)])
        return Chaining(keys, is_brief and all([one.tenant == first.tenant for one in group]))

    def can_share_record(self, batch: OpenBatch) -> bool:
        """Return whether one `record` is worth trying for several of a batch's publications."""
        is_small = batch.listed_count <= LIVE_MATCHES_MAX and not batch.group[0].form.is_dense
        return is_small and len(batch.group) > 1 and self._durable.active

    def record(
        self, batch: OpenBatch, group: Sequence[Publication], spans: Spans, first: Matched | None
    ) -> Steps[int | Unfit]:
        """Do `Recorder.keep` for consecutive publications of one tenant.

        If they are watched, `first` is what their `SecondMatch` has read.
        """
        if self.clock.is_injected:
            yield from self._durable.follow_injected(batch.now_us)
        # A resent event may gain another `previous`, so a queue would not recognise its notifications.
        if not self._durable.active or (first is not None and first.watched.is_resent):
            return 0
        matched = self.for_queues(batch, group, spans)
        if first is not None:
            matched = matched._replace(
                keys_of=first.keys_of, positions_of=first.positions_of, watched=first.watched
            )
        if batch.is_brief:
            matched = self._durable.recorder.intake.with_plain_matches(matched)
        unrouted_count = self._unrouted_count(matched, group)
        record = yield from self._durable.recorder.keep(matched)
        self.unrouted_count += 0 if isinstance(record, Unfit) else unrouted_count
        return record

    def notify_listeners(
        self, batch: OpenBatch, group: Sequence[Publication], spans: Spans, may_pause: bool
    ) -> Steps[None]:
        """Push the matches of some publications, and their events without any, to those who listen."""
        # Those who began to listen after a brief batch was accepted are not owed its matches.
        if batch.is_brief or not (self._delivery.unmatched or self._delivery.active):
            return
        for publication, span in zip(group, spans, strict=True):
            merged, room_bytes = batch.matches(*span), None
            if self._delivery.unmatched:
                self._notify_unmatched(publication, merged, list(batch.refused_between(*span)))
            if not self._delivery.active:
                continue
            if not may_pause or len(merged.rows) <= LIVE_MATCHES_MAX:
                self._notify_live(batch, publication, merged)
                continue
            for some in merged.slices(LIVE_MATCHES_MAX):
                room_bytes = self._notify_live(batch, publication, some, room_bytes)
                self.flush()
                yield None

    def _unrouted_count(self, matched: Matched, group: Sequence[Publication]) -> int:
        """Return how many matches reach nobody. Listeners and the publisher count as somebody."""
        if self._delivery.active or any(one.answer is Answer.HANDLES for one in group):
            return 0
        return self._durable.recorder.intake.unrouted_count(matched)

    def flush(self) -> None:
        """Send the multicast records that `notify_listeners` has collected."""
        self._delivery.multicast.flush()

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

    def for_queues(self, batch: OpenBatch, group: Sequence[Publication], spans: Spans) -> Matched:
        """Return consecutive publications of one tenant as the queues take them."""
        events, first, size_bytes = joined_rows(group), spans[0][0], sum([one.size_bytes for one in group])
        members = [
            Member(one.key[1], one.key[2], one.fingerprint, start - first)
            for one, (start, _) in zip(group, spans, strict=True)
        ]
        runs = batch.runs and batch.runs.between(first, spans[-1][1])
        moment = batch.catalogue, batch.counts, batch.version, batch.now_us, runs.shapes if runs else None
        conditions = PublishedConditions(
            self._clear_when, members[0].publisher, Payload(*events, {}), size_bytes, *moment
        )
        keys = BatchKeys(*events, batch.refused_between(first, spans[-1][1]))
        return Matched(
            *members[0][:3],
            batch.now_us,
            batch.matches(first, spans[-1][1]),
            batch.catalogue,
            batch.counts.owners,
            partial(stored_events, *events),
            batch.version,
            keys,
            size_bytes,
            Endings(conditions),
            members if len(members) > 1 else (),
            keys.positions,
            self._schema_now(),
            keys.values,
            runs=runs,
            match_count_max=self._config.limits.matches_per_batch_max,
        )


def replies_of(batch: OpenBatch) -> Answered:
    """Return the reply to each publication of a matched batch, and set its `match_count`."""
    result, group = batch.result, batch.group
    directory = results.directory_of(result, len(group))
    batch.match_count = directory[0]
    if batch.is_brief:
        directory[2 :: results.DIRECTORY_WORDS] = counts = batch.match_counts()
        batch.match_count = sum(counts)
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
