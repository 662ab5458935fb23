"""Separates a worker's *upkeep* from the work of a batch.

Upkeep, such as indexing the delta or mapping a layout, depends on the catalogue and not on any event. It
often runs within the first task that needs it, but must not count against that batch. Outside a cluster's
workers, these functions do nothing.

After three deaths of workers in upkeep, a waiting batch is answered ``busy`` instead of being refused as
poison, because its retry may be bound to a newer layout.
"""

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import ContextVar

from pubsub_cluster.base.deadline import extend_slice
from pubsub_cluster.workers import messages as wire

PROGRESS_INTERVAL_S = 0.025  # well below the shortest `task_timeout_s`
_NOTHING = nullcontext()


class Observer:
    """The means by which one process keeps work from counting against a batch."""

    def upkeep(self) -> AbstractContextManager[None]:
        """See the function `upkeep`."""
        return self.untimed()

    def untimed(self) -> AbstractContextManager[None]:
        """See the function `untimed`."""
        return _NOTHING

    def progress(self) -> None:
        """See the function `progress`."""


_NOBODY = Observer()
observer: ContextVar[Observer] = ContextVar("observer", default=_NOBODY)


def upkeep() -> AbstractContextManager[None]:
    """Mark work that reads no event: it is `untimed`, and a worker's death in it is no batch's fault."""
    return observer.get().upkeep()


def untimed() -> AbstractContextManager[None]:
    """Mark bounded work that uses up neither the time slice nor the deadline. It must test no pattern."""
    return observer.get().untimed()


def progress() -> None:
    """Report that one of a bounded number of steps is done, so that `task_timeout_s` begins anew."""
    observer.get().progress()


class WorkerObserver(Observer):
    """Tells the coordinator what a worker does; `record` writes its current task to shared memory."""

    def __init__(self, record: Callable[[int], None], send: Callable[[wire.FromWorker], None]) -> None:
        self._record, self._send = record, send
        self._task_id, self._report_at_s = 0, 0.0

    def begin(self, task_id: int) -> None:
        """Let the coordinator attribute a crash to this task; 0 for none."""
        self._task_id = task_id
        self._record(task_id)

    @contextmanager
    def upkeep(self) -> Iterator[None]:
        """Record `UPKEEP_TASK` in place of the current task."""
        task_id = self._task_id
        self.begin(wire.UPKEEP_TASK)
        try:
            with self.untimed():
                yield
        finally:
            self.begin(task_id)

    @contextmanager
    def untimed(self) -> Iterator[None]:
        """Extend the time slice."""
        started_s = time.thread_time()
        yield
        extend_slice(time.thread_time() - started_s)
        self.progress()

    def progress(self) -> None:
        """Send a heartbeat, unless one has just been sent."""
        if (now_s := time.monotonic()) >= self._report_at_s:
            self._report_at_s = now_s + PROGRESS_INTERVAL_S
            self._send(wire.Heartbeat())


class ForkObserver(Observer):
    """For a fork, which must use neither its worker's socket nor its counters."""

    untimed_s = 0.0

    @contextmanager
    def untimed(self) -> Iterator[None]:
        """Stop the timer of the deadline, and extend a large batch's time slice."""
        started_s, (left_s, _) = time.process_time(), signal.getitimer(signal.ITIMER_PROF)
        if left_s:  # one that is about to expire reads as zero, and could not be started again
            signal.setitimer(signal.ITIMER_PROF, 0)
        try:
            yield
        finally:
            spent_s = time.process_time() - started_s
            self.untimed_s += spent_s
            extend_slice(spent_s)
            if left_s:
                signal.setitimer(signal.ITIMER_PROF, left_s)
