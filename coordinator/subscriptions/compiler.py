"""Sends expensive expressions to a child process, so that compiling them holds up no other client."""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

import msgspec

from pubsub_cluster.base.errors import ClusterError, error_from_dict
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.subscriptions.compiler_process import CPU_S_MAX, READY, Job, Outcome
from pubsub_cluster.coordinator.transport.backend import COMPILER, Backend
from pubsub_cluster.coordinator.watchdog import Watched
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import Schema

FROZEN_S_MAX = 4.0  # it has no state to lose, and a client is waiting


@dataclass(slots=True)
class Compilation:
    """One expression being compiled; finished when `outcome` is set."""

    expression: bytes
    schema: Schema
    limits: Limits
    outcome: Outcome | None = None

    def form(self) -> NormalForm:
        """Return the result of a finished compilation, or raise its error."""
        assert self.outcome is not None
        if self.outcome.form is None:
            raise error_from_dict(self.outcome.error)
        return self.outcome.form


class Compiler:
    """Starts the process on first use and gives it one expression at a time, in arrival order."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._waiting: deque[Compilation] = deque()
        self._is_ready = False
        backend.attach(COMPILER, self)

    def submit(self, compilation: Compilation) -> None:
        """Queue a compilation. `ChangeQueue` submits at most one per connection."""
        self._waiting.append(compilation)
        if len(self._waiting) == 1:
            self._start_next()

    def watched(self) -> Watched:
        """Describe the process to the watchdog."""
        pid = self._backend.pid(COMPILER)
        return Watched("compiler", pid, may_sleep=not self._waiting, frozen_s_max=FROZEN_S_MAX)

    def heard(self, body: bytes) -> None:
        """Take a message from the process."""
        if body == READY:
            self._is_ready = True
        else:
            self._waiting.popleft().outcome = msgspec.msgpack.decode(body, type=Outcome)
        self._start_next()

    def died(self) -> None:
        """Fail the expression that the process was compiling; a new process takes the others."""
        self._is_ready = False
        if self._waiting:
            error = ClusterError(
                "the process that was compiling the expression ended or froze",
                limit=f"{CPU_S_MAX:g} s of CPU time",
                remedy="Try again. If that fails too, split the subscription.",
            )
            self._waiting.popleft().outcome = Outcome(error=error.to_dict())
        self._start_next()

    def _start_next(self) -> None:
        if not self._waiting:
            return
        if not self._is_ready:
            self._backend.spawn(COMPILER, 0.0)
            return
        first = self._waiting[0]
        job = Job(first.expression, msgspec.json.encode(first.schema.to_json()), first.limits)
        self._backend.send(COMPILER, msgspec.msgpack.encode(job))
