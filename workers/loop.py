"""The worker's event loop, which handles the coordinator's messages in order and writes the result slots.

A slow batch must not hold up the batches of other publishers. So a task that outlasts its time slice is
*parked*: a fork matches it again (`slow_task`), while the loop serves other tasks. Longer chores, such as
preparing a new generation, are done in slices between messages.

The loop sends the heartbeats itself, because a thread would keep sending them during an endless loop.
"""

import gc
import logging
import os
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec
import numpy as np
import zmq

from pubsub_cluster.base.arrays import U1
from pubsub_cluster.base.deadline import LargeBatch, OutOfTime, TimeSlice
from pubsub_cluster.base.errors import ClusterError, PubSubError, error_from_dict
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.buffers.result_slots import ResultSlots
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.index.layout import LayoutView, attach_layout
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.memory import forget_pages, keep_memory, release_memory
from pubsub_cluster.system.process import run_at_low_priority
from pubsub_cluster.system.shared_memory import anonymous_file
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogue, Catalogues
from pubsub_cluster.workers.clear_when import SlowCondition
from pubsub_cluster.workers.cold_start import ColdStart
from pubsub_cluster.workers.cost_reports import CostReports
from pubsub_cluster.workers.deadline_cause import DeadlineCause
from pubsub_cluster.workers.interpreter import TaskInterpreter
from pubsub_cluster.workers.kernels._compiler import runs_from_cache
from pubsub_cluster.workers.results import ResultPages
from pubsub_cluster.workers.slow_task import Output, SlowTask, as_large_batch
from pubsub_cluster.workers.strings.relevance import skipped
from pubsub_cluster.workers.swap import SLICE_ROWS, SwapWork
from pubsub_cluster.workers.tasks import Matched, TaskMatcher
from pubsub_cluster.workers.upkeep import PROGRESS_INTERVAL_S, WorkerObserver, observer, upkeep

LOOKUPS_REPORTED_MAX = 256
COUNT_INTERVAL_S = 0.01
HEARTBEAT_S = 1.0
SLICE_S, SHARED_SLICE_S = 0.5, 0.02
"""Time in pattern tests after which a task is parked: with one publisher, and with several."""
SHARED_MATCHES_MAX = 1 << 20
"""With several publishers, a task is also parked at so many matches."""
_FORK_OUTPUT = msgspec.msgpack.Decoder(dict[str, Any] | tuple[memoryview, list[Any]])
_SIZE_BYTES = 8
log = logging.getLogger("pubsub_cluster.worker")


def _sized(head: object) -> Output:
    """Return the start of a fork's output: a size, and what `_FORK_OUTPUT` reads."""
    encoded = msgspec.msgpack.encode(head)
    return [len(encoded).to_bytes(_SIZE_BYTES), encoded]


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
        self._parked: dict[int, SlowTask] = {}
        self._finished: dict[int, SlowTask] = {}
        self._large_batch_lock = anonymous_file("large-batch-lock")
        self._swap = SwapWork()
        self._ahead: wire.IndexAhead | None = None
        self._costs = CostReports()
        self._running = True
        self._count_at_s = 0.0
        self._counted_ns = 0
        self._heartbeat_s, self._heartbeat_at_s = HEARTBEAT_S, 0.0
        self._has_freed = False

    def run(self) -> int:
        """Serve until shutdown."""
        keep_memory()
        self._send(wire.Hello(self._worker_idx, os.getpid(), self._pinned_cpu))
        while self._running:
            if self._parked and not self._wait_with_parked():
                continue
            try:
                message = wire.receive(self._socket, zmq.NOBLOCK if self._parked or self._has_work else 0)
            except zmq.Again:  # no message is waiting
                self._heartbeat()
                self._unmap(self._swap.idle(self._forget_pages))
                self._report_costs()
            else:
                self._handle(message)
            for attached in self._swap.work():
                self._send(attached)
            if self._ahead is not None:
                self._index_ahead(self._ahead)
        for slow in (self._parked | self._finished).values():
            slow.kill()
        self._large_batch_lock.close()
        self._context.destroy(linger=0)
        return 0

    @property
    def _has_work(self) -> bool:
        """Whether there are slices to run while no message waits."""
        return self._swap.is_pending or self._costs.is_pending or self._ahead is not None

    def _wait_with_parked(self) -> bool:
        """Wait for a message or a parked task's output; return False if there was only output."""
        poller = zmq.Poller()
        poller.register(self._socket, zmq.POLLIN)
        for slow in self._parked.values():
            poller.register(slow.descriptor, zmq.POLLIN)
        ready = dict(poller.poll(0 if self._has_work else int(self._heartbeat_s * 1_000)))
        for task_id, slow in list(self._parked.items()):
            if slow.descriptor in ready and slow.read():
                self._finished[task_id] = self._parked.pop(task_id)
                self._send(wire.TaskReady(task_id))
        return not ready or self._socket in ready

    def _heartbeat(self) -> None:
        """Send a heartbeat, throttled during other work, and release freed memory when idle."""
        now_s, is_idle = time.monotonic(), not self._has_work
        if is_idle or now_s >= self._heartbeat_at_s:
            self._heartbeat_at_s = now_s + self._heartbeat_s
            self._send(wire.Heartbeat())
            if self._counted_ns:  # configured
                self._count_busy()
                self._costs.start_if_due(self._matcher, now_s, is_idle)
        if self._has_freed and is_idle:  # there was nothing to do for a second
            self._has_freed = False
            release_memory()

    @fault_point("worker.message")
    def _handle(self, message: wire.ToWorker) -> None:
        if type(message) is wire.Task:
            self._observer.begin(message.task_id)
            self._answer(message)
            self._observer.begin(0)
            return
        match message:
            case wire.Continue(task_id):
                self._send(wire.Page(task_id, *self._pages.write_next(task_id)))
            case wire.CatchUp():
                self._catch_up(message)
            case wire.IndexAhead():
                self._ahead = message
            case wire.Setup():
                self._configure(message)
            case wire.SchemaExtended(schema):
                self._matcher.engine.schema = Schema.from_json(schema)
            case wire.AttachLayout():
                with upkeep():
                    self._map_layout(message)
            case wire.DropLayout(generation):
                self._unmap(self._swap.retire(generation))
            case wire.Shutdown():
                self._running = False

    def _map_layout(self, message: wire.AttachLayout, mapped: LayoutView | None = None) -> None:
        matcher, generation = self._matcher, message.generation
        try:
            layout = attach_layout(message.segment) if mapped is None else mapped
            mine = np.frombuffer(message.partition_mine, np.uint8)
            counts = CatalogueCounts(*message.base_counts)
            catalogue = matcher.catalogues.attach(generation, message.catalogue_segment)
            matcher.engine.attach_layout(generation, layout, counts, mine, catalogue)
            lookups = matcher.engine.lookups(generation)[:LOOKUPS_REPORTED_MAX]
            shard = self._setup.shard_idx, self._setup.shard_count
            attached = wire.LayoutAttached(generation, lookups)
            self._swap.add(attached, matcher.engine, shard, message.catalogue_segment)
        except Exception as error:  # keep serving the generations already attached
            log.exception("generation %d cannot be mapped", generation)
            matcher.drop(generation)
            self._send(wire.LayoutRefused(generation, wire.error_body(error)))

    def _forget_pages(self, generation: int) -> Iterator[None]:
        if (layout := self._matcher.engine.layout(generation)) is not None:  # None: it could not be mapped
            yield from forget_pages(layout.info)
        if (catalogue := self._matcher.catalogues.unshared(generation)) is not None:
            yield from forget_pages(catalogue.reader.columns.handle)

    def _unmap(self, generations: list[int]) -> None:
        for generation in generations:
            with upkeep():
                self._costs.before_drop(self._matcher, generation)
                self._matcher.drop(generation)
                self._has_freed = True

    @fault_point("worker.configure")
    def _configure(self, setup: wire.Setup) -> None:
        self._setup = setup
        # A parked task is subject to `task_timeout_s`, which may be as short as the deadline.
        self._heartbeat_s = min(HEARTBEAT_S, max(setup.batch_deadline_s / 4, PROGRESS_INTERVAL_S))
        self._pages = ResultPages(ResultSlots.attach(setup.results_segment))
        self._counters = CounterWriter.attach(setup.counters_segment, setup.counter_slot)
        self._counters.begin(0)  # a predecessor may have died in upkeep
        cold = self._load_kernels(Catalogues(setup.catalogue_segment))
        if not self._running:
            return
        self._observer = WorkerObserver(self._counters.begin, self._send)
        observer.set(self._observer)
        gc.freeze()  # scanning Numba's long-lived objects would stall a batch for 0.1 s
        release_memory()
        self._counted_ns = time.process_time_ns()
        self._send(wire.Ready())
        if cold is not None:
            self._take_over(cold)

    def _load_kernels(self, catalogues: Catalogues) -> ColdStart | None:
        """Create the matcher. If kernels had to be compiled for it, return what has served meanwhile."""

        def warm_up() -> None:
            self._matcher = TaskMatcher(self._setup, self._send, catalogues)
            self._matcher.warm_up()

        def run[T](work: Callable[[], T]) -> T:
            return run_at_low_priority(work) if self._is_low_priority else work()

        if self._setup.engine != "layout":  # it is chosen to be measured, so nothing stands in for it
            return run(warm_up)
        if run(partial(runs_from_cache, warm_up)):
            return None
        cold = ColdStart(
            socket=self._socket,
            send=self._send,
            interpreter=TaskInterpreter(self._setup),
            catalogues=catalogues,
            pages=self._pages,
            counters=self._counters,
            batch_deadline_s=self._setup.batch_deadline_s,
        )
        # Not at low priority: a starved thread would hold the interpreter lock that tasks need.
        self._running = cold.serve_during(warm_up)
        return cold

    def _take_over(self, cold: ColdStart) -> None:
        for attach, layout in cold.layouts.values():
            with upkeep():
                self._map_layout(attach, layout)
            for attached in self._swap.work():  # at once: the coordinator may already drop it
                self._send(attached)
        for message in cold.postponed:
            self._handle(message)
        for task_id in cold.unfinished:  # the coordinator sends it again, for the kernels
            self._send(wire.TaskReady(task_id))

    def _catch_up(self, message: wire.CatchUp) -> None:
        shard = self._setup.shard_idx, self._setup.shard_count
        self._matcher.engine.catch_up(message.generation, message.row_count, shard, message.version)
        self._count_busy()
        self._send(wire.Heartbeat())  # these messages can keep `recv` from ever timing out

    def _index_ahead(self, ahead: wire.IndexAhead) -> None:
        """Index one slice, and answer after the last."""
        engine, setup = self._matcher.engine, self._setup
        counts = self._matcher.counts._replace(rows=ahead.row_count)
        is_needed = setup.engine == "layout" and engine.layout(ahead.generation) is not None
        if not is_needed or engine.prepare(
            ahead.generation, counts, setup.shard_idx, setup.shard_count, ahead.version, SLICE_ROWS
        ):
            self._ahead = None
            self._send(wire.Indexed())

    def _answer(self, task: wire.Task) -> None:
        task_id, counters = task.task_id, self._counters
        try:
            catalogue = self._matcher.catalogues.of(task.generation)
            if (slow := self._finished.pop(task_id, None)) is not None:
                matched, result = self._collect(slow)
                size_bytes, more = self._pages.begin(task, result)
            elif (found := self._match_or_park(task, catalogue)) is not None:
                matched = found
                size_bytes, more = self._pages.write_first(
                    task, catalogue.results, found.offsets, found.rows, found.trailer
                )
            else:
                self._send(wire.TaskParked(task_id))
                return
        except Exception as error:  # fail the batch, not the worker
            if not isinstance(error, PubSubError):
                log.exception("task %d failed", task_id)
            self._send(wire.TaskFailed(task_id, wire.error_body(error)))
            return
        if matched.fallback_count and self._setup.shard_idx == 0:  # every shard has the same events
            counters.add("fallback_events", matched.fallback_count)
        self._send(wire.Page(task_id, size_bytes, more, matched.refused, matched.base_us, matched.delta_us))
        if task.matches_events:
            counters.add("tasks", 1)
            counters.add("events", len(matched.offsets) - 1)
        if (now_s := time.monotonic()) >= self._count_at_s:
            self._count_busy()
            self._costs.start_if_due(self._matcher, now_s, is_idle=False)
            self._report_costs()  # a worker that is never idle reports too

    def _match_or_park(self, task: wire.Task, catalogue: Catalogue) -> Matched | None:
        is_alone = task.sharing is wire.Sharing.NOBODY
        try:
            with TimeSlice(SLICE_S) if is_alone else TimeSlice(SHARED_SLICE_S, SHARED_MATCHES_MAX):
                return self._matcher.match(task, catalogue)
        except OutOfTime as step:
            if task.sharing is wire.Sharing.BATCH:  # the coordinator retries its publications one by one
                raise ClusterError("a coalesced batch is slow") from None
            self._matcher.prepare_for_fork(task)
            work = partial(self._match_in_fork, task, catalogue, isinstance(step, LargeBatch))
            if isinstance(step, LargeBatch):
                work = partial(as_large_batch, work, self._large_batch_lock.fileno(), SLICE_S)
            deadline_s = self._setup.batch_deadline_s
            cause = (
                SlowCondition(deadline_s)
                if type(task.source) is wire.ClearTests
                else DeadlineCause(self._matcher, task, str(step), deadline_s)
            )
            self._parked[task.task_id] = SlowTask(work, cause, deadline_s)
            return None
        finally:
            self._costs.unreported = task
            self._swap.note_batch(catalogue.name, self._matcher.counts, task.version)

    def _match_in_fork(self, task: wire.Task, catalogue: Catalogue, is_large_batch: bool) -> Output:
        """Match without using the socket or the counters; `_collect` reads the output."""
        if task.matches_events:
            skipped.set(self._matcher.patterns(task).is_unused)
        try:
            found = self._matcher.match(task, catalogue, may_send=False, is_large_batch=is_large_batch)
        except PubSubError as error:
            return _sized(error.to_dict())
        offsets, rows, *rest, trailer = msgspec.structs.astuple(found)
        result = catalogue.results.whole(offsets, rows, task.plan)
        return [*_sized([offsets.tobytes(), rest]), result.data, trailer]

    def _collect(self, slow: SlowTask) -> tuple[Matched, U1]:
        """Return what a fork has found, without the rows, and its finished result. Nothing is copied."""
        output = slow.result()
        start = _SIZE_BYTES + int.from_bytes(output[:_SIZE_BYTES])
        found = _FORK_OUTPUT.decode(output[_SIZE_BYTES:start])
        if isinstance(found, dict):
            raise error_from_dict(found)
        offsets, rest = found
        matched = Matched(np.frombuffer(offsets, np.int64), np.zeros(0, np.int32), *rest)
        return matched, np.frombuffer(output, np.uint8, offset=start)

    def _report_costs(self) -> None:
        if (report := self._costs.step()) is not None:
            self._send(report)

    def _count_busy(self) -> None:
        """Update the CPU time counter. Reading the clock takes microseconds, so callers throttle this."""
        self._count_at_s = time.monotonic() + COUNT_INTERVAL_S
        busy_ns = time.process_time_ns()
        self._counters.add("busy_us", (busy_ns - self._counted_ns) // 1_000)
        self._counted_ns = busy_ns

    @fault_point("worker.send")
    def _send(self, message: wire.FromWorker) -> None:
        self._socket.send(wire.encode(message))
