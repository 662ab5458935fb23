"""The worker's event loop: receives messages, runs `WorkerMachine`'s actions and writes result slots."""

from __future__ import annotations

import contextlib
import dataclasses
import gc
import logging
import os
import time
from collections.abc import Iterator
from functools import partial
from typing import Any, TypeAlias

import msgspec
import numpy as np
import zmq

from pubsub_cluster.language.deadline import OutOfTime, TimeSlice
from pubsub_cluster.language.errors import ClusterError, LimitError, PubSubError, error_from_dict
from pubsub_cluster.language.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD, event_tenants
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.buffers.result_slots import ResultSlots
from pubsub_cluster.shm.buffers.slab import SlabReader
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.shm.index.layout import attach_layout
from pubsub_cluster.system.entry_points import engine_plugin
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.memory import forget_pages, keep_memory, release_memory
from pubsub_cluster.system.process import run_at_low_priority
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogues
from pubsub_cluster.workers.events.batch import EventBatch
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION, MatchEngine, MatchResult
from pubsub_cluster.workers.matching.pieces import CANDIDATES_MIN, match_in_pieces
from pubsub_cluster.workers.pages import PageSpan, cut_pages
from pubsub_cluster.workers.slow_task import SlowTask
from pubsub_cluster.workers.state import (
    Action,
    Configure,
    Forget,
    IndexDelta,
    MapLayout,
    Match,
    SetSchema,
    Stop,
    UnmapLayout,
    WorkerMachine,
    WritePage,
)
from pubsub_cluster.workers.strings.relevance import PatternUse, skipped
from pubsub_cluster.workers.swap import SwapWork

LOOKUPS_REPORTED_MAX = 256
OBSERVE_INTERVAL_US = 1_000_000
COUNT_INTERVAL_US = 10_000
OBSERVED_EVENTS = 16
HEARTBEAT_S = 1.0
SLICE_S, SHARED_SLICE_S = 0.5, 0.02
"""Time in pattern tests after which a task is parked: with one publisher, and with several."""
log = logging.getLogger("pubsub_cluster.worker")

Matched: TypeAlias = tuple[MatchResult, dict[str, Any]]  # with the fields of the first page


class Answer:
    """A task's paginated matches, kept until the last page is written."""

    def __init__(self, result: MatchResult, pages: list[PageSpan], first_page: dict[str, Any]) -> None:
        self.result = result
        self.pages = pages
        self.first_page = first_page


class WorkerLoop:
    """One worker process.

    Parameters
    ----------
    endpoint : str
        Where the coordinator listens for workers.
    worker_idx : int
    pinned_cpu : int or None
    is_low_priority : bool
        Load the kernels at low CPU priority.
    """

    def __init__(
        self, endpoint: str, worker_idx: int, pinned_cpu: int | None, is_low_priority: bool = False
    ) -> None:
        self._worker_idx = worker_idx
        self._pinned_cpu = pinned_cpu
        self._is_low_priority = is_low_priority
        self._context = zmq.Context()
        self._socket = self._context.socket(zmq.DEALER)
        self._socket.setsockopt(zmq.LINGER, 0)
        self._socket.setsockopt(zmq.RCVTIMEO, int(HEARTBEAT_S * 1_000))
        self._socket.setsockopt(zmq.IDENTITY, f"w{worker_idx}.{os.getpid()}".encode())
        self._socket.connect(endpoint)
        self._machine = WorkerMachine()
        self._answers: dict[int, Answer] = {}
        self._parked: dict[int, SlowTask] = {}
        self._finished: dict[int, SlowTask] = {}
        self._swap = SwapWork()
        self._running = True
        self._observe_at_us = 0
        self._count_at_us = 0
        self._counted_ns = 0
        self._heartbeat_at_s = 0.0
        self._has_freed = False

    def run(self) -> int:
        """Serve until shutdown."""
        keep_memory()
        self._send(wire.Hello(self._worker_idx, os.getpid()))
        while self._running:
            if self._parked and not self._wait_with_parked():
                continue
            try:
                body = self._socket.recv(zmq.NOBLOCK if self._swap.is_pending or self._parked else 0)
            except zmq.Again:  # no message is waiting
                self._heartbeat()
                self._unmap(self._swap.idle(self._forget_pages))
            else:
                for action in self._machine.receive(wire.decode_to_worker(body)):
                    self._do(action)
            for attached in self._swap.work():
                self._send(attached)
        for slow in (self._parked | self._finished).values():
            slow.kill()
        self._context.destroy(linger=0)
        return 0

    def _wait_with_parked(self) -> bool:
        """Wait for a message or a parked task's output; return False if there was only output."""
        poller = zmq.Poller()
        poller.register(self._socket, zmq.POLLIN)
        for slow in self._parked.values():
            poller.register(slow.descriptor, zmq.POLLIN)
        ready = dict(poller.poll(0 if self._swap.is_pending else int(HEARTBEAT_S * 1_000)))
        for task_id, slow in list(self._parked.items()):
            if slow.descriptor in ready and slow.read():
                self._finished[task_id] = self._parked.pop(task_id)
                self._send(wire.TaskReady(task_id))
        return not ready or self._socket in ready

    def _heartbeat(self) -> None:
        """Send a heartbeat, throttled during a swap, and release freed memory when idle."""
        now_s = time.monotonic()
        if not self._swap.is_pending or now_s >= self._heartbeat_at_s:
            self._heartbeat_at_s = now_s + HEARTBEAT_S
            self._send(wire.Heartbeat())
            if self._counted_ns:  # configured
                self._count_busy(now_us())
        if self._has_freed and not self._swap.is_pending:  # there was nothing to do for a second
            self._has_freed = False
            release_memory()

    @fault_point("worker.message")
    def _do(self, action: Action) -> None:
        match action:  # the most frequent first
            case Match(task):
                self._match(task)
            case WritePage():
                self._write_page(action)
            case IndexDelta(message):
                self._catch_up(message)
            case Configure(setup):
                self._configure(setup)
            case SetSchema(schema):
                self._engine.schema = self._schema = Schema.from_json(schema)
            case MapLayout(message):
                self._map_layout(message)
            case UnmapLayout(generation):
                self._unmap(self._swap.retire(generation))
            case Forget(task_id):
                del self._answers[task_id]
            case Stop():
                self._running = False

    def _map_layout(self, message: wire.AttachLayout) -> None:
        try:
            layout = attach_layout(message.segment)
            mine = np.frombuffer(message.partition_mine, np.uint8)
            counts = CatalogueCounts(*message.base_counts)
            catalogue = self._catalogues.attach(message.generation, message.catalogue_segment)
            self._engine.attach_layout(message.generation, layout, counts, mine, catalogue)
            lookups = self._engine.lookups(message.generation)[:LOOKUPS_REPORTED_MAX]
            shard = self._setup.shard_idx, self._setup.shard_count
            attached = wire.LayoutAttached(message.generation, lookups)
            self._swap.add(attached, self._engine, shard, message.catalogue_segment)
        except Exception as error:  # keep serving the generations already attached
            log.exception("generation %d cannot be mapped", message.generation)
            self._engine.drop_layout(message.generation)
            self._catalogues.drop(message.generation)
            self._send(wire.LayoutRefused(message.generation, error_body(error)))

    def _forget_pages(self, generation: int) -> Iterator[None]:
        if (layout := self._engine.layout(generation)) is not None:  # None: it could not be mapped
            yield from forget_pages(layout.info)
        if (catalogue := self._catalogues.unshared(generation)) is not None:
            yield from forget_pages(catalogue.reader.columns.handle)

    def _unmap(self, generations: list[int]) -> None:
        for generation in generations:
            self._engine.drop_layout(generation)
            self._catalogues.drop(generation)
            self._has_freed = True

    @fault_point("worker.configure")
    def _configure(self, setup: wire.Setup) -> None:
        started_us = now_us()
        self._setup = setup
        self._limits = Limits(**setup.limits)
        self._schema = Schema.from_json(setup.schema)
        self._slab = SlabReader.attach(setup.slab_segment)
        self._slots = ResultSlots.attach(setup.results_segment)
        self._counters = CounterWriter.attach(setup.counters_segment, setup.counter_slot)
        self._catalogues = Catalogues(setup.catalogue_segment)
        run_at_low_priority(self._warm_up) if self._is_low_priority else self._warm_up()
        gc.freeze()  # scanning Numba's long-lived objects would stall a batch for 0.1 s
        release_memory()
        self._counted_ns = time.process_time_ns()
        self._send(wire.Ready((now_us() - started_us) // 1_000, self._pinned_cpu))

    def _warm_up(self) -> None:
        catalogue = self._catalogues.of(EMPTY_GENERATION)
        candidates_max = max(self._limits.matches_per_batch_max, CANDIDATES_MIN)
        limits = dataclasses.replace(self._limits, matches_per_batch_max=candidates_max)
        self._engine = _engine(catalogue.reader, self._schema, limits, self._setup.engine)
        self._engine.warm_up()
        catalogue.visibility.warm_up()

    def _catch_up(self, message: wire.CatchUp) -> None:
        shard = self._setup.shard_idx, self._setup.shard_count
        self._engine.catch_up(message.generation, message.row_count, shard, message.version)
        self._count_busy(now_us())
        self._send(wire.Heartbeat())  # these messages can keep `recv` from ever timing out

    def _match(self, task: wire.Task) -> None:
        self._counters.begin(task.task_id)  # lets the coordinator attribute a crash to this task
        self._answer(task)
        self._counters.begin(0)

    def _answer(self, task: wire.Task) -> None:
        try:
            slow = self._finished.pop(task.task_id, None)
            matched = self._match_or_park(task) if slow is None else self._collect(task, slow)
        except Exception as error:  # fail the batch, not the worker
            if not isinstance(error, PubSubError):
                log.exception("task %d failed", task.task_id)
            self._machine.failed(task.task_id)
            self._send(wire.TaskFailed(task.task_id, error_body(error)))
            return
        if matched is None:
            self._machine.failed(task.task_id)
            self._send(wire.TaskParked(task.task_id))
            return
        result, first_page = matched
        pages = cut_pages(result.event_offsets, self._slots.page_rows_max, self._slots.page_events_max)
        self._answers[task.task_id] = Answer(result, pages, first_page)
        for action in self._machine.matched(task.task_id, len(pages)):
            self._do(action)
        self._counters.add("tasks", 1)
        self._counters.add("events", len(result.event_offsets) - 1)
        if (at_us := now_us()) >= self._count_at_us:
            self._count_busy(at_us)

    def _match_or_park(self, task: wire.Task) -> Matched | None:
        try:
            with TimeSlice(SLICE_S if task.sharing is wire.Sharing.NOBODY else SHARED_SLICE_S):
                return self._matched(task, reports=True)
        except OutOfTime as step:
            if task.sharing is wire.Sharing.BATCH:  # the coordinator retries its publications one by one
                raise ClusterError("a coalesced batch is slow") from None
            work = partial(self._encoded, task)
            self._parked[task.task_id] = SlowTask(work, str(step), self._setup.batch_deadline_s)
            return None

    def _collect(self, task: wire.Task, slow: SlowTask) -> Matched:
        try:
            output = slow.result()
        except LimitError as error:
            tenants = self._catalogues.of(task.generation).visibility.tenants
            is_shared = tenants.follow(0) or TENANTS_FIELD in self._slab.read(task.chunk_idx)[0]
            if is_shared and not self._patterns(task).uses(error.seen):  # it may be another tenant's
                log.warning("refused a batch: %s", error)
                error.seen, error.remedy = None, f"The cluster's log names the cause. {error.remedy}"
            raise
        return _decoded(output)

    def _patterns(self, task: wire.Task) -> PatternUse:
        """Return the patterns of the visible subscriptions of the task's tenant."""
        catalogue, counts = self._catalogues.of(task.generation), CatalogueCounts(*task.counts)
        tenants = catalogue.visibility.tenants
        tenants.follow(counts.owners)
        is_own = np.isin(
            tenants.of(np.arange(counts.rows)), event_tenants(self._slab.read(task.chunk_idx)[0])
        )
        is_visible = catalogue.visibility.mask(counts, task.version, task.now_us)
        return PatternUse(catalogue.reader, counts, is_own & is_visible)

    def _encoded(self, task: wire.Task) -> bytes:
        """Match in a fork, which must not use the socket or the counters; the inverse is `_decoded`."""
        skipped.set(self._patterns(task).unused())
        try:
            result, first_page = self._matched(task, reports=False)
        except PubSubError as error:
            return msgspec.msgpack.encode(error.to_dict())
        rows = result.rows.astype(np.int32, copy=False)
        return msgspec.msgpack.encode([result.event_offsets.tobytes(), rows.tobytes(), first_page])

    def _matched(self, task: wire.Task, reports: bool) -> Matched:
        started_us, engine, setup = now_us(), self._engine, self._setup
        header, buffers = self._slab.read(task.chunk_idx)
        counts = CatalogueCounts(*task.counts)
        catalogue = self._catalogues.of(task.generation)
        has_tenants = catalogue.visibility.tenants.follow(counts.owners) or TENANTS_FIELD in header

        def visible(events: EventBatch, first: int = 0) -> MatchResult:
            if has_tenants:
                events.set_tenants(event_tenants(header)[first : first + events.event_count])
            shard = setup.shard_idx, setup.shard_count
            keep = catalogue.visibility.filter_for(events, counts, task.version, task.now_us)
            return engine.match_batch(events, task.generation, counts, *shard, task.version, keep)

        batch = engine.read(header, buffers, counts, catalogue.reader)
        if reports and batch.fallback_count and setup.shard_idx == 0:  # every shard reads the same events
            self._counters.add("fallback_events", batch.fallback_count)
        refused = {event_idx: error.to_dict() for event_idx, error in batch.refused.items()}
        decoded_us = now_us()
        self._swap.note_batch(catalogue.name, counts, task.version)
        try:
            result = visible(batch)
        except LimitError as error:
            reports = False  # the next read invalidates `batch`
            result = match_in_pieces(
                lambda piece, first: visible(
                    engine.read(piece.header, piece.buffers, counts, catalogue.reader), first
                ),
                Payload(header, list(buffers), {}),
                error,
                self._limits.matches_per_batch_max,
            )
        matched_us = now_us()
        if reports and matched_us >= self._observe_at_us and task.generation:
            self._observe_at_us = matched_us + OBSERVE_INTERVAL_US
            with contextlib.suppress(OutOfTime):
                self._observe(batch, task.generation)
        return result, {
            "refused": refused,
            "decode_us": decoded_us - started_us,
            "base_us": matched_us - decoded_us - result.delta_us,
            "delta_us": result.delta_us,
        }

    def _count_busy(self, at_us: int) -> None:
        """Update the CPU time counter. Reading the clock takes microseconds, so callers throttle this."""
        self._count_at_us = at_us + COUNT_INTERVAL_US
        busy_ns = time.process_time_ns()
        self._counters.add("busy_us", (busy_ns - self._counted_ns) // 1_000)
        self._counted_ns = busy_ns

    def _observe(self, batch: EventBatch, generation: int) -> None:
        """Report the work for a few events. This must precede the reply, which releases the batch's chunk."""
        seen = self._engine.observe(batch, generation, OBSERVED_EVENTS)
        self._send(wire.Observed(generation, seen.event_count, seen.work.reshape(-1).tolist()))

    def _write_page(self, action: WritePage) -> None:
        answer = self._answers[action.task_id]
        page = answer.pages[action.page_idx]
        rows = answer.result.rows[page.row_start : page.row_stop]
        self._slots.write_page(action.slot_idx, page.first_event, page.counts, rows)
        facts: dict[str, Any] = {"refused": {}, "decode_us": 0, "base_us": 0, "delta_us": 0}
        if action.page_idx == 0:
            facts = answer.first_page
        self._send(wire.Page(action.task_id, action.more, **facts))

    @fault_point("worker.send")
    def _send(self, message: wire.FromWorker) -> None:
        self._socket.send(wire.encode(message))


def _decoded(output: bytes) -> Matched:
    found = msgspec.msgpack.decode(output)
    if isinstance(found, dict):
        raise error_from_dict(found)
    offsets, rows, first_page = found
    return MatchResult(np.frombuffer(offsets, np.int64), np.frombuffer(rows, np.int32)), first_page


def _engine(catalogue: CatalogueReader, schema: Schema, limits: Limits, name: str) -> MatchEngine:
    if name == "layout":
        return MatchEngine(catalogue, schema, limits)
    engine: MatchEngine = engine_plugin().MatcherEngine(catalogue, schema, limits, name)
    return engine


def now_us() -> int:
    """Return a monotonic time in microseconds."""
    return time.perf_counter_ns() // 1_000


def error_body(error: Exception) -> dict[str, Any]:
    """Return any error as a dictionary for the wire."""
    if isinstance(error, PubSubError):
        return error.to_dict()
    remedy = "This is a defect: report it with the worker's log."
    return ClusterError("the worker failed", seen=repr(error), remedy=remedy).to_dict()
