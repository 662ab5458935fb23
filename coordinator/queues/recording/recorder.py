"""Turns matched publications into records, and follows each record until its commit.

A publication becomes one record, because a database row for each notification would need thousands of
statements for one batch. Logging only the events, and matching them again after a crash, would need old
versions of the catalogue.

A record is first decided and built, which changes nothing, because a full queue may still refuse it. It is
then staged and written, and consumers see it only after the commit. Start with `Recorder.keep`.
"""

import contextlib
import copy
import secrets
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import accumulate
from typing import NamedTuple

from pubsub_cluster.alerts.decision import NO_DECISION
from pubsub_cluster.base.errors import BusyError, StoreError
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.coordinator.queues.backlog.chunks import chunk_of
from pubsub_cluster.coordinator.queues.backlog.digest_room import Refused
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.stored import (
    RecordHeader,
    StoredMember,
)
from pubsub_cluster.coordinator.queues.consuming.consumers import Consumers
from pubsub_cluster.coordinator.queues.consuming.sender import DurableSender
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState, Change, DeduplicationPlan
from pubsub_cluster.coordinator.queues.deduplication.planning import Unfit, plan_publication
from pubsub_cluster.coordinator.queues.deduplication.split_keys import JOINED_KEYS
from pubsub_cluster.coordinator.queues.deduplication.sweep import Sweep
from pubsub_cluster.coordinator.queues.deduplication.timers import Timers
from pubsub_cluster.coordinator.queues.recording.large_batches.budget import Budget
from pubsub_cluster.coordinator.queues.recording.large_batches.deduplication import LargeBatchDeduplication
from pubsub_cluster.coordinator.queues.recording.large_batches.record import LargeBatchRecord
from pubsub_cluster.coordinator.queues.recording.large_batches.writer import LargeBatchWriter
from pubsub_cluster.coordinator.queues.routing.intake import (
    PLACES_PER_MATCH,
    Matched,
    QueueIntake,
    Routed,
    check_record_size,
    is_large_batch,
)
from pubsub_cluster.coordinator.queues.store import outbox_format
from pubsub_cluster.coordinator.queues.store.chunk_cache import ChunkCache
from pubsub_cluster.coordinator.queues.store.outbox_format import StoredRecord
from pubsub_cluster.coordinator.queues.store.outbox_store import (
    Job,
    OutboxStore,
)
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.steps import Condition, Steps, awaited
from pubsub_cluster.protocol.blocks import Block

OUTSTANDING_MAX = 4_096
OUTSTANDING_SIZE_BYTES_MAX = 64 << 20
AT_ONCE_SIZE_BYTES_MAX = 4 << 20  # a larger record is written in steps, so that others need not wait for it
DECISIONS_MAX = 3  # then a publication is stored as a large batch, which waits for the writes before it
BUSY_RETRY_AFTER_S = 0.02
JOINT_SIZE_BYTES_MAX = 256 << 10
REFUSED_BATCHES_KEPT = 16
_NO_ROWS = chunk_of(Block("", "", 0, {}, []))  # for a record that only changes what queues remember


class _Built(NamedTuple):
    """What identifies a large batch, its notifications by queue, and its size."""

    content: object
    counts: list[tuple[int, int]]
    size_bytes: int


@dataclass(kw_only=True, eq=False, repr=False)
class Recorder:
    """The records that are being built or written.

    Attributes
    ----------
    refused : Counter of str
        Publications refused by full queues, by tenant.
    withdrawing : set of str
        The tenants whose large batch is being committed, and may then withdraw many notifications.
    """

    store: OutboxStore
    outbox: Outbox
    intake: QueueIntake
    alert_state: AlertState
    cache: ChunkCache
    timers: Timers
    sweep: Sweep | None
    consumers: Consumers
    sender: DurableSender
    runner: Runner
    run: Callable[[Job], Steps[None]]  # carries out a job of the store, and raises its error
    turn_s: Callable[[], float]
    on_small_record: Callable[[float], None]  # a checkpoint may share its commit
    on_backlog: Callable[[Queue], None]

    def __post_init__(self) -> None:
        self._large_batches: dict[str, Budget] = {}  # by tenant
        self._refused_large_batches: dict[str, deque[_Built]] = {}  # the latest few of each tenant
        self._when_shown: dict[
            int, Callable[[StoreError | None], None]
        ] = {}  # by the record of a large batch
        self._when_kept: dict[int, Callable[[StoreError | None], None]] = {}  # by any other record
        self._outstanding: dict[int, int] = {}  # sizes of uncommitted records
        self._outstanding_bytes = 0
        self._failure: StoreError | None = None  # while later records have yet to fail with it
        self.refused: Counter[str] = Counter()
        self.withdrawing: set[str] = set()

    @property
    def is_writing(self) -> bool:
        """Whether any record waits for its commit."""
        return bool(self._outstanding)

    def keep(self, matched: Matched) -> Steps[int | Unfit]:
        """Decide and store a publication's notifications; return the record its reply must wait for, or 0.

        It must run in its tenant's task queue. A small record leaves the task queue before its commit, so
        that the next can share that. A large batch is committed when this returns.

        Several `Matched.members` share one decision and one record. If they get `Unfit` or an error, nothing
        has changed, and each must be kept by itself.

        Raises
        ------
        BusyError
            A refusing queue or the write queue is full.
        LimitError
            The record is too large.
        StoreError
            A large batch, or an earlier record, could not be written.
        """
        if not self.outbox.queues.of_tenant(tenant_of(matched.publisher)):
            return 0
        if matched.members:
            return (yield from self._keep_group(matched))
        small = yield from self._build_small(matched)
        if isinstance(small, Unfit):
            yield from self.keep_large_batch(matched)
            return 0
        return self._store_small(matched, *small)

    def _keep_group(self, matched: Matched) -> Steps[int | Unfit]:
        if self.store.health.write_error:  # a publication that needs no write must still succeed
            return Unfit.GROUP
        if any([self.outbox.queues_with(*one[:3]) for one in matched.members]):  # one of them is resent
            return Unfit.GROUP
        small = yield from self._build_small(matched)
        if isinstance(small, Unfit) or small[0].left_out:
            return Unfit.GROUP
        if any([self.outbox.queues[share.queue].definition is None for share in small[0].shares]):
            return Unfit.GROUP  # a push to a durable receiver is of one record, and names one publication
        return self._store_small(matched, *small)

    def keep_planned(self, matched: Matched, routed: Routed, plan: DeduplicationPlan) -> Steps[None]:
        """Store what timers report, and wait for the commit; raises as `keep` does."""
        yield from awaited(partial(self.when_kept, self._store_small(matched, routed, plan)))

    def when_kept(self, record: int, done: Callable[[StoreError | None], None]) -> None:
        """Call `done` once a record that was staged in this step is committed, or has failed."""
        self._when_kept[record] = done

    def earlier_have_ended(self) -> Condition:
        """Return the condition that the records staged so far are committed, or have failed."""
        last = next(reversed(self._outstanding), 0)
        return lambda: last not in self._outstanding

    def _store_small(self, matched: Matched, routed: Routed, plan: DeduplicationPlan | None) -> int:
        if self._failure is not None and (plan is not None or routed.chunks):
            # Even if it changes nothing: its publisher's last batch may be taken back, but not yet refused.
            raise copy.copy(self._failure)
        if not routed.chunks:
            if plan is None:
                return 0
            has_figures = plan.decision is not NO_DECISION or plan.figures or plan.lateness.figures
            if not (has_figures or self.alert_state.needs_record(plan)):
                self.alert_state.origins.pass_over(plan.origins + plan.passed)
                return 0
        if matched.members and not routed.members:
            routed = routed._replace(members=[StoredMember(*one[:3], []) for one in matched.members])
        number = self.store_routed(*matched[:3], routed, plan)
        for share in routed.left_out:
            self.outbox.not_stored(self.outbox.queues[share.queue], share.count)
        return number

    def _join_split_keys(self, matched: Matched) -> Steps[None]:
        """Give each of a publication's keys one hash, in records of their own; see `split_keys`."""
        if self.alert_state.is_empty:
            return
        moves = yield from self.alert_state.split_keys(matched)
        for first in range(0, len(moves), JOINED_KEYS):
            yield self.earlier_have_ended()  # what it builds on must not be taken back
            if plan := (yield from self.alert_state.plan_joining(moves[first : first + JOINED_KEYS])):
                assert self.timers.rules is not None
                empty = self.timers.rules.publication(tenant_of(matched.publisher), [], matched.matched_at)
                yield from self.keep_planned(empty, Routed([], []), plan)

    def _build_small(self, matched: Matched) -> Steps[tuple[Routed, DeduplicationPlan | None] | Unfit]:
        """Decide and build a publication as a whole, which changes nothing."""
        alert_state, intake = self.alert_state, self.intake
        if self.outbox.queues.filtering_count(tenant_of(matched.publisher)):
            yield from alert_state.learn(matched.catalogue, (matched.runs or matched.matches).rows)
        yield from self._join_split_keys(matched)
        if self.sweep is not None:
            yield from self.sweep.follow_injected(tenant_of(matched.publisher))
        yield from self.timers.follow_injected(matched)
        if is_large_batch(intake.takers(matched, filters=False), matched.matches.rows, PLACES_PER_MATCH):
            return Unfit.LARGE_BATCH
        origins = alert_state.unseen_origins(matched)
        if origins is not None and len(origins) < len(matched.members):
            return Unfit.GROUP
        report_due = partial(self.timers.report_keys, tenant_of(matched.publisher))
        for _ in range(DECISIONS_MAX):  # a failed write takes back the state that a plan has built on
            failure_count, plan = alert_state.table.failure_count, None
            if origins:
                takers = intake.takers(matched, filters=True)
                planned = yield from plan_publication(alert_state, matched, origins, takers, report_due)
                if isinstance(planned, Unfit):
                    return planned
                if alert_state.table.failure_count != failure_count:
                    continue
                plan = planned
            routed = (yield from intake.route(matched, plan and plan.reports)) or Routed([], [])
            if sum([one.text_bytes for one in routed.chunks]) > AT_ONCE_SIZE_BYTES_MAX:
                return Unfit.LARGE_BATCH
            if plan is None or alert_state.table.failure_count == failure_count:
                return routed, plan
        return Unfit.LARGE_BATCH

    def store_routed(
        self,
        publisher: str,
        batch_id: str,
        fingerprint: int,
        routed: Routed,
        plan: DeduplicationPlan | None = None,
    ) -> int:
        """Stage and write built notifications; return and raise as `keep` does."""
        nonce, built = _new_nonce(), routed.chunks or [_NO_ROWS]
        for chunk in routed.chunks:
            chunk.nonce = nonce
        chunks = list(map(outbox_format.encode, built))
        sizes, ends = list(map(len, chunks)), list(accumulate([one.row_count for one in built]))
        size_bytes = sum(sizes)
        check_record_size(size_bytes)
        self._check_write_queue(size_bytes)
        header = RecordHeader(
            0,
            publisher,
            batch_id,
            fingerprint,
            routed.shares,
            ends,
            sizes,
            time.time(),
            members=routed.members,
        )
        header, now_s = self.outbox.without_known(header), time.monotonic()
        change = plan and self.alert_state.change_of(plan, header.shares, routed.report_offsets, now_s)
        if not (header.shares or (plan and self.alert_state.needs_record(plan))):
            if plan is not None and change is not None:
                self.alert_state.count(change)
                self.alert_state.origins.pass_over(plan.origins + plan.passed)
            return 0
        withdrawals = change.update.withdrawals if change else ()
        withdrawn = Counter(one.queue for one in withdrawals) if withdrawals else {}
        counts = [(one.queue, one.count) for one in header.shares]
        if not routed.may_overfill:
            self._check_room(counts, size_bytes, withdrawn, is_group=bool(routed.members))
        if change is not None:
            change.update.nonce = nonce
        number = self._write(header, chunks, change, now_s)
        for at, stored in enumerate(chunks if header.shares else ()):
            self.cache.put((number, at), stored)
        return number

    def _write(self, header: RecordHeader, chunks: list[bytes], change: Change | None, now_s: float) -> int:
        self.store.check_room()
        header = self.outbox.stage(header, now_s)
        if change is not None:
            self.alert_state.stage(header.number, tenant_of(header.publisher), change)
        self.store.put(StoredRecord(header, chunks, change and change.update))
        size_bytes = sum(header.chunk_sizes)
        if header.shares and size_bytes <= JOINT_SIZE_BYTES_MAX:
            self.on_small_record(self.turn_s())  # at once, before the thread can take the record alone
        if change is not None:
            size_bytes += change.update.size_bytes
        self._outstanding[header.number] = size_bytes
        self._outstanding_bytes += size_bytes
        return header.number

    def _check_write_queue(self, size_bytes: int) -> None:
        if len(self._outstanding) >= OUTSTANDING_MAX or (
            self._outstanding and self._outstanding_bytes + size_bytes > OUTSTANDING_SIZE_BYTES_MAX
        ):
            raise BusyError(
                "the outbox write queue is full",
                seen=len(self._outstanding),
                limit=OUTSTANDING_MAX,
                remedy="Retry after `retry_after_s`.",
                retry_after_s=BUSY_RETRY_AFTER_S,
            )

    def _check_room(
        self,
        counts: Iterable[tuple[int, int]],
        size_bytes: int,
        withdrawn: Mapping[int, int],
        is_group: bool = False,
    ) -> None:
        outbox = self.outbox
        for number, added in counts:
            if (queue := outbox.queues[number]).refuses:
                count = added - withdrawn.get(number, 0)
                if is_group:  # its members are tried alone, and only their refusals count
                    if queue.held_count + added > outbox.bounds.count_max(queue):
                        raise BusyError("the group does not fit")  # an empty queue takes any one batch
                    outbox.usage.check_room(outbox.bounds, outbox.queues, queue, added, size_bytes)
                    continue
                try:
                    outbox.usage.check_room(outbox.bounds, outbox.queues, queue, count, size_bytes)
                except BusyError:
                    if queue.definition is not None:
                        consumed = self.consumers.of(queue)
                        consumed.refused += 1
                        consumed.last_refused = Refused(count, size_bytes, self.turn_s())
                        if consumed.take_found_empty():  # a digest may now have something for its webhook
                            self.on_backlog(queue)
                    self.refused[queue.tenant] += 1
                    outbox.overflowing.add(queue)
                    raise

    # ---- large batches -------------------------------------------------------------------------

    def keep_large_batch(self, matched: Matched) -> Steps[None]:
        """Do `keep` for a publication of any size, and wait for the commit."""
        tenant = tenant_of(matched.publisher)
        yield from self.timers.report_before(matched)
        budget = self._large_batches[tenant] = Budget(
            self.outbox.bounds.routing_bytes_max,
            lambda: sum(one.size_bytes for one in self._large_batches.values()),
        )
        writer = LargeBatchWriter(self.outbox.reserve_number(), _new_nonce(), self.run, self.cache)
        try:
            yield self.earlier_have_ended()  # what it builds on must not be taken back
            yield from self._write_large_batch(matched, budget, writer)
        except Exception:
            self._end_large_batch(tenant)
            yield from self._discard(writer)
            raise
        self._end_large_batch(tenant)
        yield from self._discard(writer)

    def _write_large_batch(self, matched: Matched, budget: Budget, writer: LargeBatchWriter) -> Steps[None]:
        outbox, dedup = self.outbox, LargeBatchDeduplication(matched, self.intake, self.alert_state, budget)
        record = LargeBatchRecord(matched, self.intake, dedup, budget)
        yield from record.plan()
        tenant, content = tenant_of(matched.publisher), (matched[:3], record.counts, outbox.queues.revision)
        # Check now, or a batch that waits for room would be written with each retry. Only an earlier attempt
        # knows the size with events and texts, and whether a resent batch has the same matches as before.
        refused = self._refused_large_batches.setdefault(tenant, deque(maxlen=REFUSED_BATCHES_KEPT))
        if earlier := next((one for one in refused if one.content == content), None):
            self._check_room(earlier.counts, earlier.size_bytes, dedup.withdrawn)
            refused.remove(earlier)
        known = outbox.queues_with(*matched[:3])
        counts = [one for one in (+record.counts).items() if one[0] not in known]
        self._check_room(counts, record.size_bytes_min, dedup.withdrawn)
        yield from record.build(writer.add)
        yield from writer.flush() if writer.ends else writer.add(copy.copy(_NO_ROWS))
        header = RecordHeader(
            writer.number, *matched[:3], record.shares, writer.ends, writer.sizes, time.time()
        )
        header, now_s = outbox.without_known(header), time.monotonic()
        yield from dedup.complete(header.shares, record.report_offsets)
        if is_stored := bool(header.shares or dedup.updates or dedup.ranks or matched.watched.records):
            counts = [(one.queue, one.count) for one in header.shares]
            refused.append(_Built(content, counts, writer.size_bytes))
            self._check_room(counts, writer.size_bytes, dedup.withdrawn)
            refused.pop()
            if dedup.updates:
                self.withdrawing.add(tenant)
                yield from writer.add_alerts(dedup.updates, self.alert_state.table.written_ahead)
            yield from self._commit_large_batch(
                StoredRecord(header, [writer.first], dedup.last_update(writer.nonce)), now_s
            )
            writer.committed()
        yield from dedup.apply(writer.nonce if is_stored else None)
        outbox.apply_bounds(outbox.queues[share.queue] for share in header.shares)
        for share in record.left_out:
            outbox.not_stored(outbox.queues[share.queue], share.count)

    def _commit_large_batch(self, record: StoredRecord, now_s: float) -> Steps[None]:
        self.store.check_room()
        number = self.outbox.stage(record.header, now_s).number
        if record.alerts is not None:
            self.alert_state.stage(number, tenant_of(record.header.publisher), Change(record.alerts))
        self.store.put(record)
        self._outstanding[number] = 0
        yield from awaited(partial(self._when_shown.__setitem__, number))

    def _discard(self, writer: LargeBatchWriter) -> Steps[None]:
        if not (yield from writer.discard()):  # its tenant must not wait for the disk to recover
            with contextlib.suppress(BusyError):  # after thousands, the next start deletes the rest
                self.runner.check_room(task_queue := TaskQueue("sweep", name="chunks"))
                self.runner.start(task_queue, writer.discard_later())

    def _end_large_batch(self, tenant: str) -> None:
        self.withdrawing.discard(tenant)
        del self._large_batches[tenant]

    # ---- commits -------------------------------------------------------------------------------

    def on_record(self, number: int, error: StoreError | None) -> None:
        """Show a committed record to its queues, or take back one that has failed."""
        self._outstanding_bytes -= self._outstanding.pop(number)
        if error is None:
            now_s = time.monotonic()
            if number in self._when_shown:
                grown = self.outbox.show(number)
                self.alert_state.committed(number)
            else:
                grown = self.outbox.committed(number, lambda: self.alert_state.committed(number))
            for queue, count in grown:
                if queue.definition is None:
                    self.sender.wake(queue)
                    continue
                consumed = self.consumers.of(queue)
                consumed.queued.add(count, now_s)
                consumed.leases.ages.note_successors()
                if 0 < consumed.last_refused.added_count <= count:
                    consumed.last_refused = Refused()
                self.consumers.wake(queue)
                if consumed.take_found_empty() or queue.waiting_count - queue.dead_count <= count:
                    self.on_backlog(queue)
        else:
            self._failure = error if self._outstanding else None
            self.alert_state.failed()
            self.outbox.failed(number)
            self.cache.forget(number)
            if not self._outstanding:
                self.store.resume()
        if (done := self._when_shown.pop(number, None) or self._when_kept.pop(number, None)) is not None:
            done(error)


def _new_nonce() -> int:
    return 1 << 62 | secrets.randbits(62)
