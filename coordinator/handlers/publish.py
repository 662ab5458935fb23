"""The `publish` request.

Large batches are scheduled immediately or refused as busy (backpressure). Small ones wait in `PublishQueue`
until a worker has capacity, so coalescing grows with load and adds no delay when idle.

Reading order: `submit`, `place_waiting`, `done`.
"""

from __future__ import annotations

import math
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass

import msgspec

from pubsub_cluster.coordinator.access.quotas import PublishQuotas
from pubsub_cluster.coordinator.activity.recorder import ActivityRecorder
from pubsub_cluster.coordinator.delivery.dispatcher import Dispatcher
from pubsub_cluster.coordinator.delivery.multicast.sender import Multicast
from pubsub_cluster.coordinator.events.batches import Answered, BatchService, OpenBatch
from pubsub_cluster.coordinator.events.fingerprint import fingerprint
from pubsub_cluster.coordinator.events.poison_batches import save_poison_batch
from pubsub_cluster.coordinator.events.publish_queue import Publication, PublishQueue
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.subscriptions.registry import Registry
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.refusal_log import RefusalLog
from pubsub_cluster.coordinator.transport.reply_cache import Reply, ReplyCache, Waiting, defect
from pubsub_cluster.language.errors import BusyError, PoisonBatchError, PubSubError, StoreError
from pubsub_cluster.language.tenants import Scope, qualified
from pubsub_cluster.protocol.batch.recent import RecentEvents
from pubsub_cluster.protocol.messages import Buffer, PublishRequest
from pubsub_cluster.system.histogram import LatencyHistogram
from pubsub_cluster.workers.messages import Sharing

SHARED_S = 5.0  # how long the cluster counts as shared after the publisher has changed
IN_USE_S = 0.01  # how long the cluster counts as busy after a publication


@dataclass(kw_only=True, eq=False, repr=False)
class PublishHandler:
    """Publish requests, from their arrival to their replies."""

    resources: Resources
    frontend: Frontend
    reply_cache: ReplyCache
    refusals: RefusalLog
    batches: BatchService
    scheduler: Scheduler
    registry: Registry
    retained: RetainedService
    delivery: Dispatcher
    multicast: Multicast
    quotas: PublishQuotas
    activity: ActivityRecorder
    carry_out: CarryOut
    release_chunk: Callable[[OpenBatch], None]  # of a matched batch; the tuner may sample it first
    report_latency: Callable[[float, float], None]  # of a matched batch, with the current time

    def __post_init__(self) -> None:
        self.latency = LatencyHistogram()
        self.publish_queue = PublishQueue(self.resources.config.limits.batch_size_bytes_max)
        self._awaiting_commit: dict[int, tuple[Publication, Reply]] = {}
        self.recent: dict[str, RecentEvents] = defaultdict(RecentEvents)  # by tenant
        self._accepted_s = self._shared_until_s = -math.inf
        self._last_publisher = ""

    @property
    def idle(self) -> bool:
        """True when every accepted publication is answered."""
        return not self.batches.open and not len(self.publish_queue) and not self._awaiting_commit

    def queue_depths(self) -> dict[str, int]:
        """Return how many publications wait for a worker, and for the commit of durable notifications."""
        return {"publications": len(self.publish_queue), "durable_commits": len(self._awaiting_commit)}

    def is_in_use(self, now_s: float) -> bool:
        """Return whether a publication is in flight or was accepted recently."""
        return bool(self.batches.open) or now_s - self._accepted_s < IN_USE_S

    def submit(self, identity: bytes, request: PublishRequest, now_s: float, scope: Scope) -> Reply | None:
        """Accept a request; return a finished retry's cached reply, or None if the reply comes later.

        Raises
        ------
        ProtocolError, LimitError, BusyError
            It is refused; nothing is kept.
        """
        reply_cache, tenant = self.reply_cache, scope.tenant
        key = self.batches.key(request, tenant)
        publication = self.batches.read(key, request)
        publication.owner = qualified(tenant, scope.owner)
        publication.fingerprint = fingerprint(publication)
        # A retry gets the same reply only if all of this is the same.
        asked = publication.fingerprint, publication.answer, publication.ids, publication.owner
        known = reply_cache.begin(key, identity, request.request, asked)
        if isinstance(known, Reply):
            return known
        if known is Waiting.IN_PROGRESS:
            return None
        try:
            publication.received_s = now_s
            if reply_cache.was_answered(key):  # its events were delivered and retained then
                publication.is_repeat, publication.valid_until = True, None
            self.quotas.check(tenant, publication.form.event_count, now_s)
            if publication.valid_until is not None:
                self.retained.admit()
            if publication.small:
                self.publish_queue.add(publication)
            else:
                self.batches.check_turn(key[1])
                self._place([publication], now_s, key[1])
        except Exception:
            reply_cache.finish(key, Reply({}), keep=False)  # not in progress any more
            raise
        self.resources.count.add("batches_accepted", 1)
        self.quotas.charge(tenant, publication.form.event_count, now_s)
        self._accepted_s = now_s
        return None

    def place_waiting(self, now_s: float) -> None:
        """Schedule queued publications while there is capacity; reply with an error on failure."""
        while len(self.publish_queue) and self.batches.has_chunk and self.scheduler.has_room:
            # Publishers with a slow batch wait for it, or they would take every chunk.
            slow = {self.batches.open[number].group[0].key[1] for number in self.scheduler.slow_batches}
            group = self.publish_queue.take_except(slow) if slow else self.publish_queue.take()
            if not group:
                return
            try:
                self._place(group, now_s)
            except PubSubError as error:
                self._answer([(publication, Reply({}, error=error)) for publication in group])
            except Exception as error:
                reply = defect("the batch could not be scheduled", error)
                self._answer([(publication, reply) for publication in group])

    def _place(self, group: list[Publication], now_s: float, line: str | None = None) -> None:
        scheduler, version = self.scheduler, self.registry.version
        catalogue = self.registry.catalogue
        counts = catalogue.counts()
        for publication in group:
            if publication.owner is not None:
                publication.owner_idx = catalogue.owner_number(publication.owner)
        chunk_idx = self.batches.place(group)
        generation, now_us = scheduler.current, self.batches.time_of(group)
        moment = (counts, version, now_us)
        batch_no, instructions = scheduler.batch_accepted(
            moment, chunk_idx, now_s, len(group) > 1, line, self._sharing(group, now_s)
        )
        event_count = sum([publication.form.event_count for publication in group])
        reader = self.resources.catalogue_reader
        self.batches.open[batch_no] = OpenBatch(
            group, event_count, generation, version, counts, now_us, chunk_idx, reader
        )
        if self.retained.active:
            self.retained.placed(batch_no, group)
        self.carry_out(instructions)

    def _sharing(self, group: list[Publication], now_s: float) -> Sharing:
        publisher = group[0].key[1]
        is_mixed = len(group) > 1 and any(publication.key[1] != publisher for publication in group)
        if is_mixed or self._last_publisher not in (publisher, ""):
            self._shared_until_s = now_s + SHARED_S
        self._last_publisher = publisher
        if is_mixed:
            return Sharing.BATCH
        return Sharing.CLUSTER if now_s < self._shared_until_s else Sharing.NOBODY

    def done(self, batch_no: int) -> None:
        """Finish a fully matched batch: merge, notify, reply, then release or sample its chunk."""
        batch, answered = self.batches.done(batch_no)
        if batch.group[0].is_dry_run:
            self.retained.closed(batch_no)
            self.resources.slab.release(batch.chunk_idx)
            self._answer(answered)
            return
        count = self.resources.count
        count.add("events_matched", batch.event_count - len(batch.refused))
        count.add("matches", batch.match_count)
        if batch.refused:
            count.add("events_refused", len(batch.refused))
            for error in batch.refused.values():
                self.refusals.add("events", error["code"], error["condition"])
        self.multicast.flush()
        delivery = self.delivery
        if delivery.sent or delivery.dropped:
            count.set("notifications_sent", delivery.sent)
            count.set("notifications_dropped", delivery.dropped)
        self._answer(answered)
        now_s = time.monotonic()
        self.report_latency(now_s - batch.group[0].received_s, now_s)
        if self.retained.active:
            good = [publication for publication, reply in answered if reply.error is None]
            self.retained.done(batch_no, (batch.version, batch.now_us), good)
        for publication, reply in answered:
            if reply.error is None and (recent := self.recent[publication.tenant]).is_due:
                recent.add(publication.form.batch, publication.buffers, len(self.recent))
        self.activity.add(batch, answered)
        self.release_chunk(batch)

    def refused(self, batch_no: int, error: PubSubError) -> None:
        """Send the publisher an error, and save the batch if it is poison."""
        if isinstance(error, PoisonBatchError):
            save_poison_batch(self.resources, self.batches, batch_no)
        batch = self.batches.close(batch_no)
        self.retained.closed(batch_no)
        self.resources.slab.release(batch.chunk_idx)
        self._answer([(publication, Reply({}, error=error)) for publication in batch.group])

    def divided(self, batch_no: int) -> None:
        """Retry the members of a failed group individually."""
        batch = self.batches.close(batch_no)
        self.retained.closed(batch_no)
        self.resources.slab.release(batch.chunk_idx)
        self.publish_queue.put_back(batch.group)

    def kept(self, record: int, error: StoreError | None) -> None:
        """Send the reply that was waiting for an outbox commit."""
        if record not in self._awaiting_commit:  # the batch failed later and already has its reply
            return
        publication, reply = self._awaiting_commit.pop(record)
        reply = msgspec.structs.replace(reply, waits_for=0) if error is None else Reply({}, error=error)
        self._answer([(publication, reply)])

    def _answer(self, answered: Answered) -> None:
        reply_cache, count = self.reply_cache, self.resources.count
        answers: list[tuple[bytes, list[Buffer]]] = []
        refused_count = held_count = 0
        now_s = time.monotonic()
        for publication, reply in answered:
            if reply.waits_for:
                self._awaiting_commit[reply.waits_for] = publication, reply
                held_count += 1
                continue
            if reply.error is not None:
                refused_count += 1
                self.refusals.add("batches", reply.error.code, reply.error.condition)
            self.latency.add(now_s - publication.received_s)
            keep = not isinstance(reply.error, BusyError | StoreError)
            identity, request = reply_cache.finish(publication.key, reply, keep)
            answers.append((identity, reply.frames(request)))
        count.add("batches_answered", len(answered) - refused_count - held_count)
        if refused_count:
            count.add("batches_refused", refused_count)
        self.frontend.send_all(answers)
