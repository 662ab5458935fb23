"""Starts child processes, exchanges messages with them and detects their exit.

A child's socket identity includes its pid, so messages from a dead predecessor can be ignored. Exits are
detected through descriptors in the same poller as the sockets.
"""

import errno
import logging
from collections.abc import Container, Iterator
from typing import Protocol

import zmq

from pubsub_cluster.coordinator.transport.sockets import LAST, NOT_LAST, readable, receive
from pubsub_cluster.system.child_process import Child
from pubsub_cluster.system.cpus import CpuClaims
from pubsub_cluster.system.entry_points import (
    EXPRESSION_COMPILER_MODULE,
    RETAINER_MODULE,
    TUNER_MODULE,
    WEBHOOKS_MODULE,
    WORKER_MODULE,
)
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.log_setup import event
from pubsub_cluster.tuner import messages as tuner_wire
from pubsub_cluster.workers import messages as worker_wire
from pubsub_cluster.workers.retained import messages as retainer_wire

MESSAGES_PER_TURN = 64
SPAWN_AGAIN_S = 1.0
log = logging.getLogger("pubsub_cluster.coordinator")

TUNER = None  # stands for the tuner where a worker index is expected
RETAINER = -1  # and for the process that retains events
COMPILER = -2  # and for the one that compiles expensive expressions
WEBHOOKS = -3  # and for the one that sends webhooks
WORKER_NICENESS = 5
"""Workers run below the single-threaded coordinator, which would otherwise get too little CPU for
subscription changes when matching saturates all cores."""
WEBHOOKS_NICENESS = 0  # time spent waiting for a CPU counts against its requests' timeouts
TUNER_NICENESS = 7  # below the workers, but still progresses on a saturated machine


class ChildHandler(Protocol):
    """Handles the messages and the death of one child process."""

    def heard(self, body: bytes) -> None: ...

    def died(self) -> None: ...


class Backend:
    """Manages child processes, keyed by worker index, `TUNER`, `RETAINER`, `COMPILER` or `WEBHOOKS`.

    Parameters
    ----------
    endpoint : str
    cpus : list of int
        CPUs to pin workers to, one each. A worker that finds none free is not pinned.
    """

    def __init__(self, endpoint: str, cpus: list[int]) -> None:
        self._endpoint = endpoint
        self._cpus = CpuClaims(cpus)
        self._context = zmq.Context()
        self.socket: zmq.Socket[bytes] = self._context.socket(zmq.ROUTER)
        self.socket.setsockopt(zmq.ROUTER_MANDATORY, 1)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.bind(endpoint)
        self._poller = zmq.Poller()
        self._poller.register(self.socket, zmq.POLLIN)
        self._watched: set[zmq.Socket[bytes] | int] = set()
        self._children: dict[int | None, Child] = {}
        self._child_of: dict[bytes, int | None] = {}  # by the identity on the socket
        self._identities: dict[int | None, bytes] = {}
        self._due: dict[int | None, float] = {}
        self._low_priority: set[int | None] = set()  # workers to start at low priority
        self._places: dict[int | None, int] = {}
        self._handlers: dict[int | None, ChildHandler] = {}
        self._arguments: dict[int | None, list[str]] = {}
        self.pinned: dict[int, int | None] = {}

    # ---- processes -----------------------------------------------------------------------------

    def attach(self, child: int, handler: ChildHandler, arguments: list[str] | None = None) -> None:
        """Route a child's messages and death to a dedicated handler; `arguments` replace ``--endpoint``."""
        self._handlers[child] = handler
        if arguments is not None:
            self._arguments[child] = arguments

    def spawn(self, child: int | None, at_s: float, low_priority: bool = False, place: int = 0) -> None:
        """Start this child at a monotonic time (at the next `spawn_due` after it).

        `low_priority` starts a worker at low priority; `place` is its position in the pool.
        """
        self._due[child], self._places[child] = at_s, place
        self._low_priority.add(child) if low_priority else self._low_priority.discard(child)

    def spawn_due(self, now_s: float) -> Iterator[int]:
        """Start the children that are due; yield the workers among them."""
        for child, at_s in list(self._due.items()):
            if at_s > now_s:
                continue
            del self._due[child]
            arguments = self._arguments.get(child, ["--endpoint", self._endpoint])
            is_worker, low_priority = child is not None and child >= 0, child in self._low_priority
            if is_worker and child is not None:
                arguments += ["--worker", str(child)]
                arguments += ["--gently"] if low_priority else []
            try:
                if is_worker and (cpu := self._cpus.claim(self._places[child])) is not None:
                    arguments += ["--cpu", str(cpu)]
                niceness = {TUNER: TUNER_NICENESS, WEBHOOKS: WEBHOOKS_NICENESS}.get(child, WORKER_NICENESS)
                started = Child(_module(child), arguments, niceness, low_priority)
            except OSError as error:  # out of resources: retry later
                log.error(
                    "%s cannot be started: %s; check the process, file and memory limits. Retrying in %g s",
                    _name(child), error.strerror, SPAWN_AGAIN_S,
                )  # fmt: skip
                self._due[child] = now_s + SPAWN_AGAIN_S
                continue
            extra = event("process_started", child=_name(child), child_pid=started.pid)
            log.info("started %s (pid %d)", _name(child), started.pid, extra=extra)
            self._children[child] = started
            self._identities[child] = _identity(child, started)
            self._child_of[self._identities[child]] = child
            self._poller.register(started.exit_fd, zmq.POLLIN)
            if is_worker and child is not None:
                yield child

    def kill(self, child: int | None) -> None:
        """Kill a child; its death is reported like any other."""
        if child in self._children:
            self._children[child].kill()

    def terminate(self, child: int) -> None:
        """Ask a running child to exit, with SIGTERM."""
        self._children[child].terminate()

    def forget(self, child: int) -> None:
        """Cancel a pending start and drop the child's state."""
        self._due.pop(child, None)
        self._places.pop(child, None)
        self._cpus.keep_only(set(self._places.values()))
        self._low_priority.discard(child)
        self.pinned.pop(child, None)

    def pid(self, child: int | None) -> int | None:
        """Return the pid of a running child."""
        found = self._children.get(child)
        return found.pid if found else None

    def pids(self) -> dict[str, int]:
        """Return the pids of all running children by their names."""
        return {_name(child): process.pid for child, process in self._children.items()}

    def ended(self, ready: Container[object]) -> list[int | None]:
        """Collect children whose `exit_fd` is among `ready`; return them."""
        found = [child for child, process in self._children.items() if process.exit_fd in ready]
        for child in found:
            process = self._children.pop(child)
            del self._child_of[self._identities.pop(child)]
            self._poller.unregister(process.exit_fd)
            status = process.reap()
            level = logging.WARNING if status else logging.INFO
            extra = event("process_exited", child=_name(child), child_pid=process.pid, status=status)
            log.log(level, "%s (pid %d) ended with status %d", _name(child), process.pid, status, extra=extra)
            if child in self._handlers:
                self._handlers[child].died()
        return [child for child in found if child not in self._handlers]

    # ---- messages ------------------------------------------------------------------------------

    def watch(self, others: list[zmq.Socket[bytes] | int]) -> None:
        """Add sockets or file descriptors to those that `poll` waits for."""
        for other in others:
            if other not in self._watched:
                self._watched.add(other)
                self._poller.register(other, zmq.POLLIN)

    def poll(self, timeout_ms: int, now_s: float) -> dict[object, int]:
        """Wait for a child, for anything watched, or until a child is due; return what is ready."""
        for at_s in self._due.values():
            timeout_ms = max(0, min(timeout_ms, int((at_s - now_s) * 1_000)))
        return dict(self._poller.poll(timeout_ms))

    def unwatch(self, sockets: list[zmq.Socket[bytes]]) -> None:
        """Stop polling sockets until they are passed to `watch` again, so that they can be closed."""
        for socket in self._watched.intersection(sockets):
            self._watched.remove(socket)
            self._poller.unregister(socket)

    def receive(self) -> Iterator[tuple[int | None, bytes]]:
        """Yield up to `MESSAGES_PER_TURN` messages with their live senders, once `socket` is ready."""
        for _ in range(MESSAGES_PER_TURN):
            identity, frames, _ = receive(self.socket)
            if identity in self._child_of and len(frames) == 1:
                child = self._child_of[identity]
                if child in self._handlers:
                    self._handlers[child].heard(bytes(frames[0]))
                else:
                    yield child, bytes(frames[0])
            if not readable(self.socket):
                return

    def send_worker(self, worker_idx: int, message: worker_wire.ToWorker) -> None:
        """Send to a worker; one that is gone is about to be reported dead."""
        self.send(worker_idx, *worker_wire.frames_of(message))

    def send_tuner(self, message: tuner_wire.ToTuner) -> None:
        """Send to the tuner; if it is gone that is about to be reported."""
        self.send(TUNER, tuner_wire.encode(message))

    def close(self) -> None:
        """Ask every child to exit, and kill those that do not."""
        for child in list(self._children):
            if child is None:
                self.send_tuner(tuner_wire.TunerShutdown())
            elif child in (COMPILER, WEBHOOKS):
                self.kill(child)  # it has no state
            elif child == RETAINER:
                self.send(child, retainer_wire.encode(retainer_wire.RetainerShutdown()))
            else:
                self.send_worker(child, worker_wire.Shutdown())
        for process in self._children.values():
            process.end()
        self._children.clear()
        self._cpus.keep_only(set())
        self.socket.close(linger=0)
        self._context.term()

    @fault_point("child.send")
    def send(self, child: int | None, body: bytes, *large: bytes) -> None:
        """Send to a child, without copying the `large` frames; if it is gone that is about to be reported."""
        if child not in self._children:
            return
        try:
            self.socket.send(self._identities[child], NOT_LAST)
            self.socket.send(body, NOT_LAST if large else LAST)
            if large:
                self.socket.send_multipart(large, LAST, copy=False)
        except zmq.ZMQError as error:
            # Not connected yet, or just died; a hello or an exit will follow.
            if error.errno not in (errno.EHOSTUNREACH, errno.EAGAIN):
                raise


def _module(child: int | None) -> str:
    modules = {
        TUNER: TUNER_MODULE,
        RETAINER: RETAINER_MODULE,
        COMPILER: EXPRESSION_COMPILER_MODULE,
        WEBHOOKS: WEBHOOKS_MODULE,
    }
    return modules.get(child, WORKER_MODULE)


def _identity(child: int | None, process: Child) -> bytes:
    kind = {TUNER: "t", RETAINER: "r", COMPILER: "c"}.get(child, f"w{child}")
    return f"{kind}.{process.pid}".encode()


def _name(child: int | None) -> str:
    names = {TUNER: "tuner", RETAINER: "retainer", COMPILER: "compiler", WEBHOOKS: "webhooks"}
    return names.get(child, f"worker {child}")
