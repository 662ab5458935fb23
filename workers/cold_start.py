"""Serves the coordinator from the interpreter while a thread compiles the kernels that the cache lacks.

A thread, unlike a child process, also works where the cache cannot be written. Workers that start together
compile different kernels and load each other's. A long task is parked and goes on in slices, between the
tasks of others.
"""

import logging
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

import zmq

from pubsub_cluster.base.deadline import OutOfTime, TimeSlice
from pubsub_cluster.base.errors import ClusterError, PubSubError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.index.layout import LayoutView, attach_layout
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogues
from pubsub_cluster.workers.compilation.progress import cache_note
from pubsub_cluster.workers.interpreter import TaskInterpreter
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION
from pubsub_cluster.workers.matching.plain import COMPILING_S, Steps
from pubsub_cluster.workers.results import ResultPages, ResultWriter
from pubsub_cluster.workers.tasks import Matched

KERNEL_COUNT = 54
"""How many kernels `TaskMatcher.warm_up` loads, for the progress bar. A test keeps it right."""
POLL_MS = 50
SLICE_S = 0.05
STEP_S_MAX = 2.0
"""CPU time of one step of a task, in which others wait. A task with a longer one is left to the kernels."""
REPORT_INTERVAL_S = 0.5
SWITCH_INTERVAL_S = 0.000_2
"""A task gives up the interpreter lock dozens of times, and by default waits 5 ms to get it back."""
log = logging.getLogger("pubsub_cluster.worker")


@dataclass(kw_only=True, eq=False, repr=False)
class ColdStart:
    """A worker's loop until it has its kernels. `WorkerLoop` then takes over the following state.

    Attributes
    ----------
    layouts : dict of int to (AttachLayout, LayoutView)
        The mapped generations. They are reported as attached, so that builds and compactions go on.
    postponed : list of ToWorker
        Messages that need the kernels.
    unfinished : dict of int to Steps or None
        By parked task, in the order of their turns; None for one that waits for the kernels.
    """

    socket: zmq.Socket[bytes]
    send: Callable[[wire.FromWorker], None]
    interpreter: TaskInterpreter
    catalogues: Catalogues
    pages: ResultPages
    counters: CounterWriter
    batch_deadline_s: float
    layouts: dict[int, tuple[wire.AttachLayout, LayoutView]] = field(default_factory=dict)
    postponed: list[wire.ToWorker] = field(default_factory=list)
    unfinished: dict[int, Steps[Matched] | None] = field(default_factory=dict)
    _finished: dict[int, Matched | PubSubError] = field(default_factory=dict)  # parked, and reported as ready

    def serve_during(self, warm_up: Callable[[], None]) -> bool:
        """Run `warm_up` in a thread, and serve until it ends. Return False after a shutdown."""
        usual_interval_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        note, folder, report_at_s = cache_note(_cache.STORE), str(_cache.STORE.writable or ""), 0.0
        compiled = _compile_in_thread(warm_up)
        while not compiled.done():
            if time.monotonic() >= report_at_s:
                report_at_s = time.monotonic() + REPORT_INTERVAL_S
                is_awaited = None in self.unfinished.values()
                self.send(wire.Compiling(_compiler.loaded_count(), KERNEL_COUNT, is_awaited, note, folder))
            turn = next((task_id for task_id, steps in self.unfinished.items() if steps), None)
            if self.socket.poll(POLL_MS if turn is None else 0):
                if not self._handle(wire.receive(self.socket)):
                    return False
            elif turn is not None and self._advance(turn):
                self.send(wire.TaskReady(turn))
        sys.setswitchinterval(usual_interval_s)
        compiled.result()
        return True

    def _handle(self, message: wire.ToWorker) -> bool:
        match message:
            case wire.Task():
                self._take(message)
            case wire.Continue(task_id):
                self.send(wire.Page(task_id, *self.pages.write_next(task_id)))
            case wire.SchemaExtended(schema):
                self.interpreter.schema = Schema.from_json(schema)
                self.postponed.append(message)
            case wire.AttachLayout():
                self._map_layout(message)
            case wire.DropLayout(generation) if generation == EMPTY_GENERATION:
                self.postponed.append(message)  # the warm-up uses it
            case wire.DropLayout(generation):
                self.layouts.pop(generation, None)
                self.catalogues.drop(generation)
            case wire.Shutdown():
                return False
        return True

    def _map_layout(self, message: wire.AttachLayout) -> None:
        generation = message.generation
        try:
            layout = attach_layout(message.segment)
            self.catalogues.attach(generation, message.catalogue_segment)
        except Exception as error:  # keep serving the generations already attached
            log.exception("generation %d cannot be mapped", generation)
            self.send(wire.LayoutRefused(generation, wire.error_body(error)))
        else:
            self.layouts[generation] = message, layout
            self.send(wire.LayoutAttached(generation))

    def _take(self, task: wire.Task) -> None:
        task_id = task.task_id
        if task_id not in self._finished:
            self.unfinished[task_id] = self.interpreter.steps(task, self.catalogues.of(task.generation))
            if not self._advance(task_id):
                if task.sharing is not wire.Sharing.BATCH:
                    self.send(wire.TaskParked(task_id))
                    return
                del self.unfinished[task_id]  # the coordinator retries its publications one by one
                self._finished[task_id] = ClusterError("a coalesced batch is slow")
        try:
            self._answer(task, self._finished.pop(task_id))
        except Exception as error:  # fail the batch, not the worker
            if not isinstance(error, PubSubError):
                log.exception("task %d failed", task_id)
            self.send(wire.TaskFailed(task_id, wire.error_body(error)))

    def _advance(self, task_id: int) -> bool:
        """Give an unfinished task a slice of time; return whether that has finished it."""
        steps, end_s = self.unfinished.pop(task_id), time.thread_time() + SLICE_S
        self.counters.begin(task_id)
        try:
            with TimeSlice(min(STEP_S_MAX, self.batch_deadline_s / 4)):  # the compiler takes half of the CPU
                while steps and time.thread_time() < end_s:
                    steps = steps if next(steps) <= COMPILING_S else None
        except StopIteration as end:
            self._finished[task_id] = end.value
        except PubSubError as error:
            self._finished[task_id] = error
        except Exception as error:
            if not isinstance(error, OutOfTime):
                log.exception("task %d failed in the interpreter, and waits for the kernels", task_id)
            steps = None
        self.counters.begin(0)
        if task_id not in self._finished:
            self.unfinished[task_id] = steps
        return task_id in self._finished

    def _answer(self, task: wire.Task, matched: Matched | PubSubError) -> None:
        if isinstance(matched, PubSubError):
            raise matched
        writer = ResultWriter(self.catalogues.of(task.generation).reader, is_compiled=False)
        size_bytes, more = self.pages.write_first(
            task, writer, matched.offsets, matched.rows, matched.trailer
        )
        self.send(wire.Page(task.task_id, size_bytes, more, matched.refused))
        if task.matches_events:
            self.counters.add("tasks", 1)
            self.counters.add("events", len(matched.offsets) - 1)


def _compile_in_thread(warm_up: Callable[[], None]) -> Future[None]:
    """Start a daemon thread. That of an executor would delay the worker's exit after a failure."""
    compiled: Future[None] = Future()

    def run() -> None:
        try:
            with _compiler.progress_hidden():  # the coordinator shows one bar for all workers
                warm_up()
        except BaseException as error:
            compiled.set_exception(error)
        else:
            compiled.set_result(None)

    threading.Thread(target=run, name="kernels", daemon=True).start()
    return compiled
