"""Serves the coordinator from the interpreter while a thread compiles the kernels that the cache lacks.

A thread, unlike a child process, also works where the cache cannot be written. Workers that start together
compile different kernels and load each other's.
"""

from __future__ import annotations

import logging
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field

import zmq

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.index.layout import LayoutView, attach_layout
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogues
from pubsub_cluster.workers.compilation.progress import cache_note
from pubsub_cluster.workers.interpreter import TaskInterpreter
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.matching.engine import EMPTY_GENERATION
from pubsub_cluster.workers.results import ResultPages, ResultWriter

KERNEL_COUNT = 50
"""How many kernels `TaskMatcher.warm_up` loads, for the progress bar. A test keeps it right."""
POLL_MS = 50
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
        Messages that need the kernels. Once a task is among them, later tasks follow it to keep their order.
    """

    socket: zmq.Socket[bytes]
    send: Callable[[wire.FromWorker], None]
    interpreter: TaskInterpreter
    catalogues: Catalogues
    pages: ResultPages
    counters: CounterWriter
    layouts: dict[int, tuple[wire.AttachLayout, LayoutView]] = field(default_factory=dict)
    postponed: list[wire.ToWorker] = field(default_factory=list)

    def serve_during(self, warm_up: Callable[[], None]) -> bool:
        """Run `warm_up` in a thread, and serve until it ends. Return False after a shutdown."""
        usual_interval_s = sys.getswitchinterval()
        sys.setswitchinterval(SWITCH_INTERVAL_S)
        note, report_at_s = cache_note(_cache.STORE), 0.0
        compiled = _compile_in_thread(warm_up)
        while not compiled.done():
            if time.monotonic() >= report_at_s:
                report_at_s = time.monotonic() + REPORT_INTERVAL_S
                self.send(wire.Compiling(_compiler.loaded_count(), KERNEL_COUNT, self._is_awaited, note))
            if self.socket.poll(POLL_MS) and not self._handle(wire.receive(self.socket)):
                return False
        sys.setswitchinterval(usual_interval_s)
        compiled.result()
        return True

    @property
    def _is_awaited(self) -> bool:
        return any(isinstance(message, wire.Task) for message in self.postponed)

    def _handle(self, message: wire.ToWorker) -> bool:
        match message:
            case wire.Task():
                self.counters.begin(message.task_id)
                if self._is_awaited or not self._answer(message):
                    self.postponed.append(message)
                self.counters.begin(0)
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

    def _answer(self, task: wire.Task) -> bool:
        """Answer a task; return False if it has to wait for the kernels."""
        catalogue = self.catalogues.of(task.generation)
        try:
            if (matched := self.interpreter.match(task, catalogue)) is None:
                return False
            writer = ResultWriter(catalogue.reader, is_compiled=False)
            size_bytes, more = self.pages.write_first(task, writer, matched.offsets, matched.rows)
        except PubSubError as error:
            self.send(wire.TaskFailed(task.task_id, error.to_dict()))
            return True
        except Exception:
            log.exception("task %d failed in the interpreter, and waits for the kernels", task.task_id)
            return False
        self.send(wire.Page(task.task_id, size_bytes, more, matched.refused))
        if task.matches_events:
            self.counters.add("tasks", 1)
            self.counters.add("events", len(matched.offsets) - 1)
        return True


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
