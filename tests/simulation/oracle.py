"""Watches the requests, tasks, commits and replies of a run, and checks the invariants of safety.

A batch *counts* when its record is committed, or else at its first good reply. Each publisher has keys of its
own, so the order between publishers does not matter.
"""

import logging
import math
import re
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import NamedTuple

from pubsub_cluster.alerts.transitions import is_legal
from pubsub_cluster.base.errors import ClusterError, QuotaError
from pubsub_cluster.base.tenants import tenant_of
from pubsub_cluster.client.queue_items import items_of
from pubsub_cluster.coordinator.events.clear_when import ClearWhenService
from pubsub_cluster.coordinator.queues.backlog.chunks import decode_chunk
from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.stored import Checkpoint, MergeRecords
from pubsub_cluster.coordinator.queues.deduplication.alert_state import AlertState
from pubsub_cluster.coordinator.queues.deduplication.origins import origins_of
from pubsub_cluster.coordinator.queues.recording.recorder import Recorder
from pubsub_cluster.coordinator.queues.store.outbox_store import (
    AddChunks,
    AddQueue,
    OutboxStore,
    StoredRecord,
)
from pubsub_cluster.coordinator.queues.store.state.jobs import EndLargeBatch, Trim, Update
from pubsub_cluster.language.gaps import has_kind
from pubsub_cluster.language.predicate import ValueKind
from pubsub_cluster.language.reference import naive
from pubsub_cluster.protocol.multipart import parse_replies
from pubsub_cluster.storage.change_groups import decode_changes
from pubsub_cluster.workers.tasks import payload_of
from tests.simulation.accounting import Accounting
from tests.simulation.history import Moment
from tests.simulation.model import Catalogue
from tests.simulation.notification import Notification
from tests.simulation.quotas import Quotas
from tests.simulation.records import rows_of
from tests.simulation.violation import Violation, require


class Attempt(NamedTuple):
    """A request as one run of the coordinator has taken it, with the version of the rules that it sees."""

    run_id: int
    arrived_s: float
    turn_s: float
    version: int

    @property
    def moment(self):
        return Moment(self.run_id, self.arrived_s)


@dataclass(eq=False)
class Batch:
    id: str
    tenant: str
    events: list = field(repr=False)
    earlier: object = field(repr=False)  # its publisher's previous batch
    attempts: list = field(default_factory=list)
    arrival: Attempt | None = None  # while it is unanswered
    counted: Attempt | None = None
    is_remembered: bool = False  # keyed queues must recognise it even after a crash
    has_chunks: bool = False  # written since its arrival
    answered_s: float = math.inf

    @property
    def is_admitted(self):
        """Whether it has gone to a worker since its arrival, and is unanswered."""
        return bool(self.arrival and self.attempts) and self.attempts[-1].moment == self.arrival.moment


class Oracle(logging.Handler):
    """The coordinator would catch a hook's exception, so it is kept in `failures`."""

    def __init__(self, cluster, history, chance, evicts_replies, trace):
        super().__init__()
        self._cluster, self._clock, self._evicts_replies, self.trace = (
            cluster,
            cluster.clock,
            evicts_replies,
            trace,
        )
        self._history, self.catalogue, self.quotas = history, Catalogue(), Quotas(chance, self, history)
        self.followers = {}  # by tenant: what gets the id and the rows of each of its committed batches
        self.queues, self.batches = {}, {}  # by name, and by id
        self.gone = set()  # owners who have left
        self.failures = []
        self.seen = Counter()  # requests, and situations that a run should reach
        self.refusals = []  # of batches: the run, and the reason
        self.commit_count = 0  # of both stores
        self.are_tests_reliable = True
        self.confirmed_version = 0
        self._names = {}  # of queues, by number
        self._chunks = defaultdict(dict)  # written ahead, by record
        self._publishes, self._receives, self._acks = {}, {}, {}  # by request
        self._leases, self._built, self._large_batches = set(), set(), set()
        self._accounting = Accounting(cluster, self.queues)
        self.decisions = SimpleNamespace(on_change=lambda: None)  # `pause` can wait for the next
        self._large_batch_tenants = {}  # by nonce
        self.ended_large_batches = set()  # their nonces; the rows that they have replaced are deleted
        network, disk = cluster.network, cluster.disk
        network.on_request, network.on_reply = self._kept(self._on_request), self._kept(self._on_reply)
        disk.on_outbox_commit, disk.on_log_commit = self._kept(self._on_jobs), self._kept(self._on_changes)
        cluster.workers.on_task = self._kept(self._on_task)
        disk.on_read = lambda _: self.seen.update(["read of state"])
        cluster.patch.setattr(OutboxStore, "_delete", history.one_checkpoint()(OutboxStore._delete))
        self._watch_rules()
        self._watch_decisions(cluster.patch)
        self._watch_leases(cluster.patch)
        self._watch_failed_tests(cluster.patch)
        self._watch_large_batches(cluster.patch)

    def _kept(self, hook):
        def kept(*arguments):
            try:
                hook(*arguments)
            except Exception as error:
                self.failures.append(error)

        return kept

    def _watch_decisions(self, patch):
        """Each decision, also a timer's or a large batch's, passes `figures_of` before it is stored."""
        figures_of = AlertState.figures_of

        def check(after):
            for stored, sequence, note in zip(after.states(), after.sequence, after.note, strict=True):
                require(
                    is_legal(stored, sequence > 0, bool(note)), "stored alerts are legal", stored, sequence
                )

        def checked(_, decision, *rest):
            self._kept(check)(decision.after)
            self.decisions.on_change()
            return figures_of(decision, *rest)

        patch.setattr(AlertState, "figures_of", checked)

    def _watch_leases(self, patch):
        begin = Leases._begin

        def watched(leases, lease):
            queue = self.queues.get(self._names.get(leases.queue.number))
            if queue is not None and queue.replaces:
                self._kept(queue.lease_begun)(lease.owners)
            begin(leases, lease)

        patch.setattr(Leases, "_begin", watched)

    def _watch_large_batches(self, patch):
        """A large batch's updates do not name its tenant."""
        write_large_batch = Recorder._write_large_batch

        def watched(recorder, matched, budget, writer):
            self._large_batch_tenants[writer.nonce] = tenant_of(matched.publisher)
            return write_large_batch(recorder, matched, budget, writer)

        patch.setattr(Recorder, "_write_large_batch", watched)

    def _watch_rules(self):
        atom_test = naive._atom_test

        def watched_atom_test(*arguments):
            def watched(values):
                if self._clock.is_in_turn:
                    self.failures.append(Violation("no rule runs in the poll loop", values))
                return test(values)

            test = atom_test(*arguments)
            # The coordinator may look whether an event has a value or a number, which no rule can make slow.
            atom = arguments[0]
            return test if atom.operator == "exists" or atom == has_kind("v", ValueKind.NUMBER) else watched

        self._cluster.patch.setattr(naive, "_atom_test", watched_atom_test)

    def _watch_failed_tests(self, patch, run=ClearWhenService.run):
        def watched(*arguments):
            try:
                return (yield from run(*arguments))
            except ClusterError:
                self._history.failed_test_s = self._clock.now_s
                raise

        patch.setattr(ClearWhenService, "run", watched)

    def emit(self, record):
        self.trace("log", record.getMessage())
        if record.exc_info:
            self.failures.append(Violation("no exception is logged", self.format(record)))

    @property
    def run_id(self):
        return self._history.run_id

    def queues_of(self, tenant):
        return [one for one in self.queues.values() if one.tenant == tenant]

    def _on_request(self, identity, request):
        self.trace("request", request.header)
        self.seen[request.op] += 1
        now = Attempt(self.run_id, self._clock.now_s, self._history.turn_s, self.confirmed_version)
        if request.op == "publish":
            if (batch := self.batches.get(request.header.batch_id)) is not None:
                self._publishes[request.request] = batch
                if batch.arrival is None or batch.arrival.run_id != self.run_id:
                    batch.arrival, batch.has_chunks = now, False
                    self.quotas.arrived(batch)
        elif request.op == "receive":
            queue, lease_s = self.queues.get(request.header["name"]), request.header["lease_s"]
            self._receives.setdefault((self.run_id, request.request), (queue, now, lease_s))
            if queue is not None and (receipts := request.header.get("ack")):
                queue.deliveries.settling("ack", receipts)
                self._acks[request.request] = queue, receipts
        elif "action" in request.header:
            self.seen[f"{request.op} {request.header['action']}"] += 1
            if request.op in ("settle", "queue") and request.header.get("name") in self.queues:
                self._on_queue_request(request, self.queues[request.header["name"]])

    def _on_queue_request(self, request, queue):
        header = request.header
        if request.op == "settle":
            queue.deliveries.settling(**header)
            if header["action"] == "ack":
                self._acks[request.request] = queue, header["receipts"]
        elif header["action"] == "discard":
            queue.discard(header["owner"], header["through"])

    def _on_task(self, task, slab):
        names = set(re.findall(rb'"batch":"([^"]+)"', bytes(payload_of(task, slab)[1][-1])))
        self.trace("task", type(task.source).__name__, task.version, sorted(names))
        for name in names:
            batch = self.batches[name.decode()]
            if batch.arrival is not None:  # otherwise another shard has failed it
                if not batch.is_admitted:
                    self.quotas.admitted(batch)
                batch.attempts.append(batch.arrival._replace(version=task.version))

    def _on_changes(self, rows):
        self.commit_count += 1
        for row in rows:
            for change in decode_changes(row.body, self._cluster.data_dir):
                self.trace("change", change)
                self.catalogue.apply(change)
                self.quotas.check_rules()

    def _on_reply(self, identity, frames):
        for reply in parse_replies(frames):
            header = reply.header
            self.trace("reply", header)
            error = header.get("error") or {}
            require("This is a bug" not in str(error), "no request meets a defect", error)
            if reply.request in self._acks and not error:
                queue, receipts = self._acks[reply.request]
                queue.deliveries.acknowledged(receipts)
            if (batch := self._publishes.get(reply.request)) is not None:
                self._on_published(batch, header, error)
            elif "results" in header and "version" in header:
                self.confirmed_version = max(self.confirmed_version, header["version"])
            elif header.get("receipts"):
                queue, asked, lease_s = self._receives[self.run_id, reply.request]
                lease = header["receipts"][0].rpartition("-")[0]
                if queue is not None and lease in self._leases:
                    self.seen["lease sent again"] += 1
                    queue.deliveries.sent_again(items_of(reply), lease_s)
                elif queue is not None:
                    self._leases.add(lease)
                    queue.note_unstored(self.batches.values())
                    queue.leased(items_of(reply), asked, lease_s, self.are_tests_reliable)

    def _on_published(self, batch, header, error):
        if error.get("condition") == "the cluster is stopping":
            return  # it may answer a resend, while the batch itself goes on
        if error.get("limit_name") == "backlog_max":
            self.seen["full queue"] += 1
            self.refusals.append((self.run_id, "full queue"))
            for queue in self.queues_of(batch.tenant):
                queue.deliveries.may_lack_room |= f"`{queue.name}`" in error["condition"]
            if batch.has_chunks:
                # Only building it shows whether a batch from before the start has the same matches again.
                built = batch.id, self.run_id, batch.attempts[-1].version
                is_resent = batch.counted is not None and batch.counted.run_id < self.run_id
                require(
                    is_resent and built not in self._built,
                    "a refused large batch writes nothing",
                    batch,
                    error,
                )
                self._built.add(built)
        elif error.get("code") == QuotaError.code:
            self.quotas.refused(batch.tenant, error["limit_name"], error["limit"])
        elif error.get("code") == "store_failed":
            self.seen["failed write"] += 1
            self.refusals.append((self.run_id, "failed write"))
        elif not error:
            require(not header["refused"], "valid events are accepted", header)
            batch.answered_s = min(batch.answered_s, self._clock.now_s)
            if batch.counted is None:
                self._count(batch, {}, changes_alerts=False)
        batch.arrival, batch.has_chunks = None, False

    def has_large_batch_besides(self, tenant, ended):
        """Return whether any large batch of a tenant but these has written alerts."""
        return tenant in map(self._large_batch_tenants.get, self._large_batches - ended)

    def _on_jobs(self, jobs):
        self.commit_count += 1
        self.trace("commit", [type(job).__name__ for job in jobs])
        for job in jobs:
            if isinstance(job, AddQueue):
                self._names[job.queue.number] = job.queue.name
            elif isinstance(job, AddChunks) and job.chunks:
                self.seen["large batch"] += 1
                self._chunks[job.record].update(enumerate(job.chunks, job.first))
                if (batch := self.batches.get(decode_chunk(job.chunks[0]).batch_id)) is not None:
                    batch.has_chunks = True
            elif isinstance(job, MergeRecords):
                self.seen["merge"] += 1
            elif isinstance(job, Checkpoint):
                self._history.checkpoint_committed()
                self.seen.update(name for name in ("journal", "narrowed") if getattr(job, name))
            elif isinstance(job, Update):
                self._large_batches.add(job.nonce)
            elif isinstance(job, EndLargeBatch) and job.is_done:
                self.ended_large_batches.add(job.nonce)
            elif isinstance(job, StoredRecord):
                self._on_record(job)
        self._accounting.check(has_changed_alerts=any(isinstance(job, (StoredRecord, Trim)) for job in jobs))

    def _on_record(self, record):
        update, members = record.alerts, record.header.publications()
        chunks = self._chunks.pop(record.header.number, {}) | dict(enumerate(record.chunks))
        self.seen["shared record"] += len(members) > 1
        has_update = update is not None and bool(update.keys or update.nonce in self._large_batches)
        rows = rows_of(record.header, chunks, self._names)
        for member, origin in zip(members, origins_of(record.header), strict=True):
            own = rows[member.batch_id]
            self.trace("stored", member.batch_id, {name: list(one.items()) for name, one in own.items()})
            if (batch := self.batches.get(member.batch_id)) is not None:
                self._count(batch, self._notifications(batch, own), has_update and origin in update.origins)
            elif (follow := self.followers.get(tenant_of(member.publisher))) is not None:
                follow(member.batch_id, own)
            else:
                for name in sorted(own.keys() & self.queues.keys()):
                    self.seen["kept event"] += len(own[name])
                    self.queues[name].count_timers(own[name])

    def _notifications(self, batch, rows_by_queue):
        attempt, found = batch.attempts[-1], {}
        times = self._history.span_since(attempt.arrived_s), attempt.arrived_s, attempt.arrived_s
        for name, rows in rows_by_queue.items():
            if (queue := self.queues.get(name)) is None:
                continue
            require(queue.tenant == batch.tenant, "tenants are apart", queue, batch)
            for row in rows.values():
                require(row.owner not in self.gone, "nothing waits for a leaver", queue, batch)
                require(row.event in batch.events, "events are stored as published", queue, batch, row)
            found[queue] = [
                Notification(
                    at, row.owner, row.handles, row.event, row.is_cleared, attempt.version, *times, batch
                )
                for at, row in rows.items()
            ]
        return found

    def _count(self, batch, stored, changes_alerts):
        queues, attempt, earlier = self.queues_of(batch.tenant), batch.attempts[-1], batch.earlier
        keyed = [one for one in queues if one.model]
        has_effect = changes_alerts or any(one in stored for one in keyed)
        self.trace("counts", batch.id, attempt, has_effect)
        if batch.counted is not None:
            self.seen["repeated batch"] += 1
            is_same_run = batch.counted.run_id == self.run_id
            require(
                not (has_effect and (is_same_run or batch.is_remembered)),
                "a resent batch is a duplicate",
                batch,
            )
            # Only its reply recognises a batch that its program publishes again under an id of its own.
            is_forgotten = self._evicts_replies and sum(one is batch for one in self._publishes.values()) > 1
            require(is_forgotten or not is_same_run, "a resent batch is stored once", batch)
            queues = [one for one in queues if (has_effect if one.model else one in stored)]
        elif keyed and earlier is not None:
            require(earlier.counted is not None, "a publisher's order is kept", batch, earlier)
            require(
                earlier.counted.version <= attempt.version,
                "a later batch sees no older rules",
                batch,
                earlier,
            )
        for queue in queues:
            self._checked(queue, batch, stored.get(queue, []), has_effect)()
        batch.counted = attempt if has_effect else batch.counted or attempt
        while has_effect and batch is not None and batch.counted.run_id == self.run_id:
            batch.is_remembered, batch = True, batch.earlier

    def _checked(self, queue, batch, notifications, has_effect):
        *others, last = batch.attempts
        try:
            return queue.count(batch, last, self._history.span_since(last.arrived_s), notifications)
        except Violation as violation:
            # A batch that changed nothing may have counted just before a crash, without a record or a reply.
            for attempt in others if queue.model and not has_effect else ():
                try:
                    if attempt.run_id != last.run_id:
                        return queue.count(batch, attempt, self._history.span_since(attempt.arrived_s), [])
                except Violation:
                    continue
            raise violation
