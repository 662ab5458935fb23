"""Handles the `publish` request, from its arrival through matching and delivery to its reply.

A request that is too big to be coalesced is scheduled at once, or refused as busy (backpressure). Small
requests wait in `PublishQueue` until a worker has capacity, so coalescing grows with the load and adds no
delay in an idle cluster. `Linger` may keep them there for a few milliseconds more, so that they share a
commit.

A retry of a finished request gets the cached reply. `submit` accepts a request, `_place` hands it to the
workers, and `done` takes their matches. `_deliver` has the rest of its way, in order.
"""

import contextlib
import logging
import math
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import groupby
from typing import NamedTuple

import msgspec
import orjson

from pubsub_cluster.base.errors import BusyError, ClusterError, PoisonBatchError, PubSubError, StoreError
from pubsub_cluster.base.tenants import Scope, tenant_key
from pubsub_cluster.coordinator.access.batch_errors import hide_other_owners
from pubsub_cluster.coordinator.access.quotas import PublishQuotas
from pubsub_cluster.coordinator.activity.ledger import STEP_MATCHES, Ledger
from pubsub_cluster.coordinator.events.batches import BatchService, Spans, plan_of, replies_of
from pubsub_cluster.coordinator.events.intake import Intake
from pubsub_cluster.coordinator.events.linger import HELD_MAX, Linger
from pubsub_cluster.coordinator.events.open_batch import Answered, OpenBatch
from pubsub_cluster.coordinator.events.poison_batches import save_poison_batch
from pubsub_cluster.coordinator.events.publish_queue import Publication, PublishQueue
from pubsub_cluster.coordinator.events.publisher_order import PublisherOrder
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.events.second_match import SecondMatch
from pubsub_cluster.coordinator.queues.deduplication.planning import Unfit
from pubsub_cluster.coordinator.queues.service import DurableService
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.runner import ENTRY_SIZE_BYTES, Runner, TaskQueue, reported
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.scheduling.worker_pool import Work
from pubsub_cluster.coordinator.steps import Condition, Steps, guarded
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.reply_cache import Key, Reply, ReplyCache, Waiting, defect
from pubsub_cluster.protocol.messages import PublishRequest
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.workers.messages import OneEvent, Sharing, Source

SHARED_SCAN_BYTES_MIN = 32 << 10  # below this, waiting for another shard takes longer than scanning
COUNTED_MATCHES_MAX = 1 << 20  # even counting more takes steps
SHARED_S = 5.0  # how long the cluster counts as shared after the publisher has changed
IN_USE_S = 0.01  # how long the cluster counts as busy after a publication
QUIET_S = 600.0  # after so long without a publication, nothing is prepared for the next
_End = Callable[[Publication, Reply | PubSubError], None]

log = logging.getLogger("pubsub_cluster.coordinator")


class _Delivery(NamedTuple):
    """A matched publication, its events in the batch, and what takes the outcome."""

    publication: Publication
    reply: Reply
    span: tuple[int, int]
    on_end: _End

    def tenant(self) -> str | None:
        """Return its tenant, or None if its reply is all that is left to do."""
        publication = self.publication
        is_over = self.reply.error is not None or (publication.is_repeat and not publication.is_watched)
        return None if is_over else publication.tenant

    def end(self, outcome: Reply | PubSubError) -> None:
        """Answer the publication."""
        self.on_end(self.publication, outcome)


@dataclass(kw_only=True, eq=False, repr=False)
class PublishHandler:
    """Publish requests, from their arrival to their replies."""

    resources: Resources
    frontend: Frontend
    reply_cache: ReplyCache
    batches: BatchService
    durable: DurableService
    second_match: SecondMatch
    runner: Runner
    scheduler: Scheduler
    registry: Registry
    retained: RetainedService
    quotas: PublishQuotas
    ledger: Ledger
    carry_out: CarryOut
    release_chunk: Callable[[OpenBatch, float], None]  # of a matched batch; the tuner may sample it first
    report_latency: Callable[[float, float], None]  # of a matched batch, with the current time

    def __post_init__(self) -> None:
        limits = self.resources.config.limits
        self._intake = Intake(limits, self.batches.clock)
        self.publish_queue = PublishQueue(limits.batch_size_bytes_max)
        self.linger = Linger()
        self._unanswered: dict[Key, Publication] = {}
        self._unsent: list[tuple[bytes, str, Reply]] = []
        self._order = PublisherOrder(lambda key: self.reply_cache.has_succeeded(key))
        self._awaiting_commit: dict[int, Answered] = {}
        self._accepted_s = self._shared_until_s = -math.inf
        self._last_publisher = ""

    @property
    def idle(self) -> bool:
        """True when every accepted publication is answered."""
        return not self._unanswered

    def accepted_are_answered(self, tenant: str | None) -> Condition:
        """Return the condition that the publications accepted so far, of one tenant or all, have ended."""
        unanswered = self._unanswered
        left = [(key, one.received_s) for key, one in unanswered.items() if tenant in (None, one.tenant)]

        def have_ended() -> bool:
            # A retry has the same key, but is matched against the present rules.
            while left and ((one := unanswered.get(left[-1][0])) is None or one.received_s != left[-1][1]):
                left.pop()
            return not left

        return have_ended

    def queue_depths(self) -> dict[str, int]:
        """Return how many publications wait for a worker, and for the commit of durable notifications."""
        committing = sum(map(len, self._awaiting_commit.values()))
        return {"publications": len(self.publish_queue), "durable_commits": committing}

    def is_in_use(self, now_s: float) -> bool:
        """Return whether a publication is in flight or was accepted recently."""
        return bool(self.batches.open or self._awaiting_commit) or now_s - self._accepted_s < IN_USE_S

    def has_unanswered_except(self, tenants: set[str]) -> bool:
        """Return whether any other tenant waits for the reply to a publication."""
        return any(one.tenant not in tenants for one in self._unanswered.values())

    def has_publishers(self, now_s: float) -> bool:
        """Return whether a publication may well arrive soon."""
        return now_s - self._accepted_s < QUIET_S

    def has_long_work(self, tenant: str) -> bool:
        """Return whether a request of this tenant is taking longer so that others need not wait."""
        parked = (self.batches.open[number].group[0].tenant for number in self.scheduler.slow_batches)
        return tenant in self.runner.tenants() or tenant in parked

    def submit(self, identity: bytes, request: PublishRequest, now_s: float, scope: Scope) -> Reply | None:
        """Accept a request; return a finished retry's cached reply, or None if the reply comes later.

        Raises
        ------
        ProtocolError, LimitError, BusyError
            It is refused; nothing is kept.
        """
        reply_cache, tenant = self.reply_cache, scope.tenant
        publication = self._intake.read(request, scope, now_s)
        key = publication.key
        # A retry gets the same reply only if all of this is the same.
        asked = publication.fingerprint, publication.answer, publication.ids, publication.owner
        known = reply_cache.begin(key, identity, request.request, asked)
        if known is not None:
            self._order.repeated(key, request.header.after)
            return None if known is Waiting.IN_PROGRESS else known
        try:
            if reply_cache.was_answered(key):  # its events were delivered and retained then
                publication.is_repeat, publication.valid_until = True, None
                self._order.repeated(key, request.header.after)
            if self.runner:
                self.runner.check_room(TaskQueue("delivery", tenant))
            self.quotas.check(tenant, publication.form.event_count, now_s)
            if publication.valid_until is not None:
                self.retained.admit()
            is_delivered = not (publication.is_repeat or publication.is_dry_run)
            queues = self.durable.outbox.queues
            if queues.filtering_count(tenant):
                publication.is_watched = tenant in self.durable.alert_state.watching.sharers
                if is_delivered and request.header.ordered:
                    self._order.add(publication, request.header.after)
            if publication.small:
                self.publish_queue.add(publication)
                if request.header.on_beat is not None and queues.of_tenant(tenant):
                    self.linger.sent(publication, request.header.on_beat)
                else:
                    self.linger.arrived(publication)
            else:
                # Its publisher's small batches count before it, so they must not see newer rules.
                while publication in self._order and self.publish_queue.has(key[1]):
                    self.batches.check_turn(key[1])
                    self._place_or_refuse(self.publish_queue.take_own(key[1]), now_s, key[1])
                self.batches.check_turn(key[1])
                self._place([publication], now_s, key[1])
        except Exception:
            reply_cache.finish(key, Reply({}), keep=False)  # not in progress any more
            self._order.end(publication, None)
            raise
        self._unanswered[key] = publication
        self.ledger.accepted += 1
        if request.header.unopened is not None:
            self.ledger.unopened.add(tenant, request.header.unopened, now_s)
        self.quotas.charge(tenant, publication.form.event_count, now_s)
        self._accepted_s = now_s
        return None

    def hurry(self, tenant: str) -> None:
        """Let a tenant's publications go without waiting for the rest of their beat or for a commit."""
        self.linger.release(tenant)
        for publication in self._may_be_held():
            if publication.tenant == tenant:
                publication.held_until_s = -math.inf

    def _may_be_held(self) -> list[Publication]:
        return list(self.publish_queue) if len(self.publish_queue) <= HELD_MAX else []

    def place_waiting(self, now_s: float) -> None:
        """Schedule queued publications while there is capacity, and deliver those whose turn has come."""
        if self.publish_queue or self.linger.is_holding:
            self._place_queued(now_s)
        if self._order.start_due() or self._unsent:
            self.send_replies()

    def _place_queued(self, now_s: float) -> None:
        waiting, scheduler = self.publish_queue, self.scheduler
        held = self.linger.held_publishers(self._may_be_held(), now_s)
        while waiting and self.resources.slab.free_count and scheduler.has_room(waiting.is_short):
            if scheduler.slow_batches:  # their publishers wait for them, or they would take every chunk
                slow = {self.batches.open[number].group[0].key[1] for number in scheduler.slow_batches}
                group = waiting.take_except(slow | held)
            else:
                group = waiting.take_except(held) if held else waiting.take()
            if not group:
                break
            self._place_or_refuse(group, now_s)

    def _place_or_refuse(self, group: list[Publication], now_s: float, task_queue: str | None = None) -> None:
        try:
            self._place(group, now_s, task_queue)
        except PubSubError as error:
            self._answer([(publication, Reply({}, error=error)) for publication in group])
        except Exception as error:
            reply = defect("the batch could not be scheduled", error)
            self._answer([(publication, reply) for publication in group])

    def _place(self, group: list[Publication], now_s: float, task_queue: str | None = None) -> None:
        scheduler, batches, first = self.scheduler, self.batches, group[0]
        catalogue, version = self.registry.catalogue, self.registry.version
        counts, plan = catalogue.counts(), plan_of(group, catalogue)
        source: Source
        chaining = batches.chaining_of(group)
        if chaining is not None and not scheduler.pool_manager.pool.has_kernels:
            chaining = None
        is_one_event = len(group) == 1 and first.form.is_one_row and task_queue is None
        # Slow tasks run in forks, whose number only the chunks limit.
        if is_one_event and not scheduler.slow_batches:
            source = OneEvent(first.form.format, bytes(first.buffers[1]), tenant_key(first.tenant))
            chunk_idx, event_count, shares_scan = None, 1, False
        else:
            source = chunk_idx = batches.place(group)
            event_count = sum([publication.form.event_count for publication in group])
            is_large = sum([publication.size_bytes for publication in group]) >= SHARED_SCAN_BYTES_MIN
            shares_scan = is_large and event_count > 1 and first.form.format != "columns" and chaining is None
        now_us = batches.clock.at(first.at)
        sharing = self._sharing(group, now_s)
        work = Work(source, event_count, plan, len(group) > 1, task_queue, sharing, shares_scan, chaining)
        batch_no, instructions = scheduler.batch_accepted((counts, version, now_us), work, now_s)
        reader = self.resources.catalogue_reader
        batch = OpenBatch(group, event_count, scheduler.current, version, counts, now_us, chunk_idx, reader)
        batches.open[batch_no], batch.chaining = batch, chaining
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

    def done(self, batch_no: int, result: bytes) -> None:
        """Finish a matched batch: notify, reply, then release or sample its chunk."""
        batch = self.batches.open.pop(batch_no)
        batch.take(result)
        first = batch.group[0]
        if batch.is_second:
            return
        try:
            answered = replies_of(batch)
        except Exception as error:
            log.exception("batch %s could not be answered", batch.group[0].key)
            failure = defect("the batch could not be answered", error)
            answered = [(publication, failure) for publication in batch.group]
        if first.is_dry_run and not first.is_watched:
            self._answer(answered)
            self.retained.closed(batch_no)
            self.batches.release(batch)
            return
        if first.is_watched:  # the tuner must sample the events with their `previous`
            self.batches.release(batch)
            batch.chunk_idx = None
        if self.batches.has_audience or first.is_watched or batch.match_count > COUNTED_MATCHES_MAX:
            batch.undelivered_count = len(answered)
            deliveries = [
                _Delivery(*answered[at], span, partial(self._end, batch_no, batch, answered, at))
                for at, span in enumerate(batch.spans())
            ]
            for tenant, own in groupby(deliveries, _Delivery.tenant):
                self._start_deliveries(batch, tenant, list(own))
        else:
            self._answer(answered)
            self._record(batch_no, batch, answered)
        self.send_replies()
        now_s = time.monotonic()
        if not batch.undelivered_count or batch.group[-1] in self._order:  # a large batch's delay is its own
            self.report_latency(now_s - batch.group[0].received_s, now_s)
        if not first.is_watched:
            self.release_chunk(batch, now_s)  # deliveries read the publications, and other tenants need it

    def _start_deliveries(self, batch: OpenBatch, tenant: str | None, deliveries: list[_Delivery]) -> None:
        """Put publications in their tenant's task queue, each after its publisher's earlier ones."""
        if tenant is None:
            for one in deliveries:
                one.end(one.reply)
            return
        task_queue, result_bytes = TaskQueue("delivery", tenant), len(batch.result) // len(batch.group)
        if len(deliveries) > 1 and self.batches.can_share_record(batch):
            with contextlib.suppress(BusyError):  # each is refused below
                self.runner.check_room(task_queue)
                if self._order.enter_task_queue(group := [one.publication for one in deliveries]):
                    size_bytes = sum([one.size_bytes + result_bytes + ENTRY_SIZE_BYTES for one in group])
                    self.runner.start(task_queue, self._take_turn(batch, task_queue, deliveries), size_bytes)
                    return
        for one in deliveries:
            size_bytes = one.publication.size_bytes + result_bytes
            start = partial(self.runner.start, task_queue, self._in_order(batch, [one]), size_bytes, one.end)
            try:
                self.runner.check_room(task_queue)
                if self._order and not self._order.enter_task_queue([one.publication]):
                    self._order.hold(one.publication, start, size_bytes)
                    continue
            except BusyError as error:
                one.end(error)
                continue
            start()

    def _take_turn(self, batch: OpenBatch, task_queue: TaskQueue, deliveries: list[_Delivery]) -> Steps[None]:
        """Deliver publications together or else one by one, so that none is refused for another."""
        try:
            if (yield from self._in_order(batch, deliveries)):
                return
        except Exception as error:
            reported(error, task_queue)
        for one in deliveries:
            try:
                yield from self._in_order(batch, [one])
            except Exception as error:
                one.end(reported(error, task_queue))
            yield None

    def _in_order(self, batch: OpenBatch, deliveries: list[_Delivery]) -> Steps[bool]:
        """Return `_deliver`, which is abandoned if a batch that these come after is refused."""
        steps = self._deliver(batch, deliveries)
        if ordered := [one.publication for one in deliveries if one.publication in self._order]:
            for publication in ordered:
                self._order.begin(publication, batch.version)
            # The commit of the one before may still fail.
            steps = guarded(steps, lambda: next(filter(None, map(self._order.refusal, ordered)), None))
        return (yield from steps)

    def _deliver(self, batch: OpenBatch, deliveries: list[_Delivery]) -> Steps[bool]:
        """Take one tenant's publications from their matches to their replies. Small ones take one step.

        Return False if they cannot share a record; nothing has changed then.
        """
        first = None
        if deliveries[0].publication.is_watched:
            if (again := (yield from self.second_match.run(batch, *_parts_of(deliveries)))) is None:
                return False
            batch, first = again
            deliveries = _with_replies_of(batch, deliveries)
            if batch.group[0].is_dry_run or batch.group[0].is_repeat:
                deliveries[0].end(deliveries[0].reply)
                return True
        group, spans = _parts_of(deliveries)
        if batch.listed_count > STEP_MATCHES and not batch.is_counted:
            yield from self.ledger.count_in_steps(batch)
        # The queues decide and record before listeners hear, because a refused batch must notify nobody.
        record = yield from self.batches.record(batch, group, spans, first)
        if isinstance(record, Unfit):
            return False
        yield from self.batches.notify_listeners(batch, group, spans, may_pause=not record)
        # Only the replies wait for the commit, so that the tenant's next publications can share it.
        if record:
            self.durable.recorder.when_kept(record, partial(self._reply_after_commit, record))
        for one in deliveries:
            one.end(msgspec.structs.replace(one.reply, waits_for=record) if record else one.reply)
        if first is not None:
            self.ledger.add(batch, [one[:2] for one in deliveries], now_s := time.monotonic())
            with contextlib.suppress(
                PubSubError
            ):  # it has no chunk, and may not fit one as the tuner's sample
                self.release_chunk(batch, now_s)
        return True

    def _end(
        self,
        batch_no: int,
        batch: OpenBatch,
        answered: Answered,
        at: int,
        publication: Publication,
        outcome: Reply | PubSubError,
    ) -> None:
        answered[at] = publication, outcome if isinstance(outcome, Reply) else _refusal(publication, outcome)
        self._answer([answered[at]])
        batch.undelivered_count -= 1
        if not batch.undelivered_count:
            self._record(batch_no, batch, answered)

    def _record(self, batch_no: int, batch: OpenBatch, answered: Answered) -> None:
        self.send_replies()  # first: the ledger may take a while
        if self.retained.active:
            good = [publication for publication, reply in answered if reply.error is None]
            self.retained.done(batch_no, (batch.second_version or batch.version, batch.now_us), good)
        if not batch.group[0].is_watched:
            self.ledger.add(batch, answered, time.monotonic())

    def refused(self, batch_no: int, error: PubSubError) -> None:
        """Send the publisher an error, and save the batch if it is poison."""
        batch = self.batches.open[batch_no]
        publication, *others = self._close(batch_no)  # only a second match refuses a group
        if isinstance(error, PoisonBatchError) and not others:
            save_poison_batch(self.resources, batch_no, publication)
        batch.error = error
        if not batch.is_second:
            self._answer([(publication, _refusal(publication, error))])

    def divided(self, batch_no: int) -> None:
        """Retry the members of a failed group individually."""
        self.publish_queue.put_back(self._close(batch_no))

    def _close(self, batch_no: int) -> list[Publication]:
        batch = self.batches.open.pop(batch_no)
        self.retained.closed(batch_no)
        self.batches.release(batch)
        return batch.group

    def _reply_after_commit(self, record: int, error: StoreError | None) -> None:
        failure = None if error is None else Reply({}, error=error)
        waiting = self._awaiting_commit.pop(record)
        self.linger.committed(record, [one for one, _ in waiting], self._may_be_held(), time.monotonic())
        self._answer(
            [(one, failure or msgspec.structs.replace(reply, waits_for=0)) for one, reply in waiting]
        )

    def _answer(self, answered: Answered) -> None:
        """Cache the replies that wait for no commit, and leave them for `send_replies`."""
        ledger, now_s = self.ledger, time.monotonic()
        has_turns = bool(self._order)
        for publication, reply in answered:
            if has_turns:
                self._order.end(publication, reply)
            if reply.waits_for:
                self._awaiting_commit.setdefault(reply.waits_for, []).append((publication, reply))
                self.linger.committing(publication.tenant, reply.waits_for)
                continue
            keep = True
            if reply.error is not None:
                ledger.refused += 1
                ledger.refusals.add("batches", reply.error.code, reply.error.condition)
                self.resources.count.add("batches_failed", type(reply.error) is ClusterError)
                # A retry may cure any other error. This one would only kill more workers.
                keep = isinstance(reply.error, PoisonBatchError)
                if "after" in reply.error.fields:  # refused for another's fault, and soon sent again
                    self.quotas.refund(publication.tenant, publication.form.event_count)
            ledger.latencies_s.append(now_s - publication.received_s)
            identity, request = self.reply_cache.finish(publication.key, reply, keep)
            del self._unanswered[publication.key]
            beat = self.linger.beat(publication.tenant, now_s) if publication.wants_beat else None
            # Not in the cache: the time until the beat would be wrong for a retry.
            self._unsent.append((identity, request, _with_field(reply, b"beat", beat)))
            for identity, request in self.reply_cache.earlier_senders(publication.key):
                self._unsent.append((identity, request, reply))

    def send_replies(self) -> None:
        """Send the replies that are ready, after their notifications. A connection's share a message."""
        self.batches.flush()  # listeners do not wait for a commit
        if self._unsent:
            unsent, self._unsent = self._unsent, []
            self.frontend.send_all(unsent)


def _parts_of(deliveries: list[_Delivery]) -> tuple[list[Publication], Spans]:
    return [one.publication for one in deliveries], [one.span for one in deliveries]


def _with_replies_of(second: OpenBatch, deliveries: list[_Delivery]) -> list[_Delivery]:
    """Return deliveries as their second match has made them; raise the error of a reply that is too large."""
    answered = replies_of(second)
    for _, reply in answered:
        if reply.error is not None:
            raise reply.error
    spans = second.spans()
    return [_Delivery(*own, next(spans), one.on_end) for own, one in zip(answered, deliveries, strict=True)]


def _with_field(reply: Reply, name: bytes, value: object) -> Reply:
    if value is None or reply.error is not None:
        return reply
    return msgspec.structs.replace(reply, members=b'%b,"%b":%b' % (reply.members, name, orjson.dumps(value)))


def _refusal(publication: Publication, error: PubSubError) -> Reply:
    if publication.owner is not None:
        hide_other_owners(error, publication.owner)
    return Reply({}, error=error)
