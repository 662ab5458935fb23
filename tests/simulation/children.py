"""The coordinator's child processes, as objects that speak the real protocols."""

import math
from collections import deque
from types import SimpleNamespace

import zmq

from pubsub_cluster.base.errors import ClusterError, PubSubError
from pubsub_cluster.coordinator.subscriptions import compiler_process
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.shm.buffers.counters import CounterWriter
from pubsub_cluster.shm.buffers.result_slots import ResultSlots
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.tuner import process as tuner_process
from pubsub_cluster.workers import interpreter
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogues
from pubsub_cluster.workers.results import ResultPages, ResultWriter
from pubsub_cluster.workers.retained import messages as retainer_wire
from pubsub_cluster.workers.retained import process as retainer_process

MESSAGE_S = 100e-6


def killed_fork():
    return ClusterError("the process for a slow batch failed", seen=-9, status=-9)


class WorkerFaults:
    """What happens to the tasks of all workers.

    A task's fate is ``"answer"``; ``"slow"`` or ``"park"``, which take about `slow_s` in the worker or in a
    fork; ``"fail"``, for a fork that is killed; ``"die"``, for the worker's death; or an error to fail with.

    Attributes
    ----------
    next_fates : deque
        Those of the next tasks. After them, `rates` has the share of each fate.
    is_paused : bool
        Workers read no message, but are not taken for frozen.
    on_task : callable
        Gets each task and its payload's reader when a worker takes it, and may return its fate.
    """

    def __init__(self, clock):
        self._clock = clock
        self.task_s, self.slow_s = 300e-6, 0.5
        self.next_fates = deque()
        self.rates = {}
        self.is_paused = False
        self.on_task = lambda task, slab: None

    def next_fate(self):
        if self.next_fates:
            return self.next_fates.popleft()
        return next((fate for fate, rate in self.rates.items() if self._clock.chance(rate)), "answer")


def install(patch):
    """Lift the interpreter's limits, and keep the real loops from making sockets, threads and processes."""
    for module, name in (
        (interpreter, "MATCHES_MAX"),
        (tuner_process, "MEASURE_FROM_CLAUSES"),
        (tuner_process, "MEASURED_FROM_CLAUSES"),
    ):
        patch.setattr(module, name, math.inf)
    socket = SimpleNamespace(setsockopt=lambda *_: None, connect=lambda _: None)
    context = SimpleNamespace(socket=lambda _: socket)
    stub = SimpleNamespace(
        Context=lambda: context, DEALER=zmq.DEALER, LINGER=zmq.LINGER, IDENTITY=zmq.IDENTITY
    )
    patch.setattr(tuner_process, "zmq", stub)
    patch.setattr(retainer_process, "zmq", stub)
    patch.setattr(tuner_process, "run_at_low_priority", lambda work: work())
    patch.setattr(tuner_process, "release_memory", lambda: None)
    patch.setattr(tuner_process, "is_worth_preparing", lambda *_: False)  # only kernels read that


class Child:
    """Handles its messages one at a time. This base says nothing, as the webhook process does."""

    is_paused = False

    def __init__(self, clock, pid, send):
        self.clock, self.pid, self._send = clock, pid, send
        self.inbox = deque()
        self.is_alive, self.is_busy = True, False

    def send(self, body):
        if self.is_alive:
            self._send(body)

    def wake(self):
        if self.inbox and not (self.is_busy or self.is_paused):
            self.work(MESSAGE_S, self.handle, *self.inbox.popleft())

    def work(self, seconds, call, *arguments):
        """Be busy for about so long, and then make the call."""

        def finish():
            self.is_busy = False
            if self.is_alive:
                call(*arguments)

        self.is_busy = True
        self.clock.after(self.clock.about(seconds), finish)

    def kill(self):
        self.is_alive = False

    terminate = kill

    def start(self):
        """Greet the coordinator."""

    def handle(self, body):
        """Take a message."""

    def heartbeat(self):
        """Show a sign of life."""


def _result_of(steps):
    try:
        while True:
            next(steps)
    except StopIteration as end:
        return end.value


class Worker(Child):
    """Matches with the interpreter, which ignores layouts and shards."""

    def __init__(self, clock, pid, send, worker_idx, faults):
        super().__init__(clock, pid, lambda message: send(wire.encode(message)))
        self._worker_idx, self._faults = worker_idx, faults
        self._parked = {}  # the fates, by task

    def start(self):
        self.send(wire.Hello(self._worker_idx, self.pid))

    def wake(self):
        if not self._faults.is_paused:
            super().wake()

    def heartbeat(self):
        self.send(wire.Heartbeat())

    def handle(self, body, *large):
        match message := wire.decode_to_worker(body):
            case wire.Task():
                if large:
                    message.source.results.extend(large)
                self._begin(message)
            case wire.Continue(task_id):
                self.send(wire.Page(task_id, *self._pages.write_next(task_id)))
            case wire.Setup():
                self._interpreter = interpreter.TaskInterpreter(message)
                self._catalogues = Catalogues(message.catalogue_segment)
                self._pages = ResultPages(ResultSlots.attach(message.results_segment))
                self._counters = CounterWriter.attach(message.counters_segment, message.counter_slot)
                self.send(wire.Ready())
            case wire.SchemaExtended(schema):
                self._interpreter.schema = Schema.from_json(schema)
            case wire.AttachLayout(generation):
                try:
                    self._catalogues.attach(generation, message.catalogue_segment)
                except PubSubError as error:
                    self.send(wire.LayoutRefused(generation, error.to_dict()))
                else:
                    self.send(wire.LayoutAttached(generation))
            case wire.DropLayout(generation):
                self._catalogues.drop(generation)
            case wire.IndexAhead():
                self.send(wire.Indexed())
            case wire.CatchUp():
                self.heartbeat()
            case wire.Shutdown():
                self.kill()

    def _begin(self, task):
        faults = self._faults
        self._counters.begin(task.task_id)
        fate = self._parked.pop(task.task_id, None)
        fate = fate or faults.on_task(task, self._interpreter._slab) or faults.next_fate()
        self.work(faults.slow_s if fate == "slow" else faults.task_s, self._finish, task, fate)

    def _finish(self, task, fate):
        if fate == "die":
            self.kill()
            return
        if isinstance(fate, PubSubError):
            self.send(wire.TaskFailed(task.task_id, fate.to_dict()))
        elif fate not in ("park", "fail"):
            self._answer(task)
        elif task.sharing is wire.Sharing.BATCH:
            self.send(wire.TaskFailed(task.task_id, ClusterError("a coalesced batch is slow").to_dict()))
        else:
            self._parked[task.task_id] = "answer" if fate == "park" else killed_fork()
            self.send(wire.TaskParked(task.task_id))
            self.clock.after(self.clock.about(self._faults.slow_s), self.send, wire.TaskReady(task.task_id))
        self._counters.begin(0)

    def _answer(self, task):
        catalogue = self._catalogues.of(task.generation)
        try:
            matched = _result_of(self._interpreter.steps(task, catalogue))
            writer = ResultWriter(catalogue.reader, is_compiled=False)
            page = self._pages.write_first(task, writer, matched.offsets, matched.rows, matched.trailer)
        except PubSubError as error:
            self.send(wire.TaskFailed(task.task_id, error.to_dict()))
            return
        self.send(wire.Page(task.task_id, *page, matched.refused))
        if task.matches_events:
            self._counters.add("tasks", 1)
            self._counters.add("events", len(matched.offsets) - 1)


class Compiler(Child):
    def start(self):
        self.send(compiler_process.READY)

    def handle(self, body):
        self.send(compiler_process.answer(body))


class Tuner(Child):
    """The real tuner's handlers, without measurements of the machine."""

    def start(self):
        self._loop = tuner_process.TunerLoop("")
        self._loop._socket = self
        self.send(tuner_wire.encode(tuner_wire.TunerHello(self.pid)))

    def handle(self, body):
        if isinstance(message := tuner_wire.decode_to_tuner(body), tuner_wire.FormGroups):
            self._loop._form_groups(message)
        else:
            self._loop._handle(message)

    def heartbeat(self):
        self.send(tuner_wire.encode(tuner_wire.TunerHeartbeat()))


class Retainer(Child):
    def start(self):
        self._loop = retainer_process.RetainerLoop("")
        self._loop._socket = self
        self.send(retainer_wire.encode(retainer_wire.RetainerHello(self.pid)))

    def handle(self, body):
        self._loop._take(retainer_wire.decode_to_retainer(body))
        while self._loop._queries:
            self._loop._runner.has_kernels = True  # loaded on first use, and not in a thread
            self._loop._work()

    def heartbeat(self):
        self._loop._heartbeat()
