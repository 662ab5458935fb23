"""Runs an engine's builds and compactions, one at a time, in the caller's thread or beside it.

A job is a generator. Up to its first ``yield`` it works on a snapshot and needs no lock. Each later step is
short and runs under the engine's lock, in the job's thread or in a caller's: a lock is not fair, so busy
callers could keep the thread out for ever, and a forked child has no such thread.

A thread is enough, because most of a build's time is spent in NumPy, which releases the interpreter lock.
"""

import contextlib
import logging
import threading
import time
from collections.abc import Generator
from typing import TypeAlias

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.embedded.interrupts import interrupt_deferred
from pubsub_cluster.embedded.locks import Locks
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.system.greenlets import threads_are_greenlets
from pubsub_cluster.system.memory import release_thread_memory

Job: TypeAlias = Generator[None]

BACKGROUND_ITEMS_MIN = 20_000
"""Literals and constants in a catalogue from which a job takes too long for a caller to wait."""
STEPS_S = 0.002
"""Time after which the lock is released between steps."""
REST_S = 0.002

log = logging.getLogger("pubsub_cluster.engine")


def is_large(counts: CatalogueCounts) -> bool:
    """Return whether a job on a catalogue of this size is worth a thread."""
    return counts.literals + counts.constants >= BACKGROUND_ITEMS_MIN


class Upkeep:
    """Call its methods under the engine's lock.

    Attributes
    ----------
    job : Job or None
        The one that was started and has not ended.
    """

    def __init__(self, locks: Locks) -> None:
        self.job: Job | None = None
        self._locks = locks
        self._prepared: Job | None = None

    @property
    def is_busy(self) -> bool:
        """Whether a job is under way; a dropped one counts until its snapshot is done."""
        return self._locks.building.locked() or (self.job is not None and self.job is self._prepared)

    def run(self, job: Job) -> None:
        """Do a whole job now, instead of the one under way."""
        self.drop()
        next(job)
        with interrupt_deferred():
            for _ in job:
                pass

    @interrupt_deferred()
    def start(self, job: Job, replaced: object) -> None:
        """Do a job in a thread; only while not `is_busy`. A failure is logged.

        The thread holds what the job will have `replaced`, so that its memory is freed outside the lock.
        """
        # Not a daemon: the interpreter would end that within NumPy's or LLVM's code, which can abort.
        thread = threading.Thread(
            target=self._work, args=(job, [replaced]), name="pubsub-cluster upkeep", daemon=False
        )
        self._locks.building.acquire()
        self.job = job
        if not threads_are_greenlets() and not _is_exiting():  # in this order: `is_alive` may switch too
            with contextlib.suppress(RuntimeError):  # at the limit of threads
                thread.start()
                return
        self._prepare(job)

    def advance(self, time_s: float = STEPS_S) -> None:
        """Do steps of a job that waits for the lock, for about so long."""
        job = self.job
        if job is None or job is not self._prepared:
            return
        with interrupt_deferred():
            until_s = time.perf_counter() + time_s
            while _step(job):
                if time.perf_counter() > until_s:
                    return
            self.job = self._prepared = None

    def wait(self, time_s: float) -> None:
        """Leave the interpreter to a job that is working on its snapshot, for at most so long."""
        if self._locks.building.locked() and not threads_are_greenlets():
            time.sleep(time_s)

    def drop(self) -> None:
        """Abandon the job under way, because the rows that it read have moved."""
        job, self.job = self.job, None
        if job is not None and job is self._prepared:
            self._prepared = None
            job.close()

    def _prepare(self, job: Job) -> None:
        try:
            _step(job)
        finally:
            self._prepared = job  # if it failed, the next step finds it ended
            self._locks.building.release()

    def _work(self, job: Job, replaced: list[object]) -> None:
        self._prepare(job)
        while self._takes_turn(job):
            time.sleep(REST_S)
        replaced.clear()
        release_thread_memory()

    def _takes_turn(self, job: Job) -> bool:
        with self._locks.state:
            if self.job is job:
                self.advance()
                return True
            if self._prepared is job:
                self._prepared = None
            job.close()
            return False


def _is_exiting() -> bool:
    """Return whether only daemons or exit handlers may be left, whose threads would hold the exit up."""
    main, current = threading.main_thread(), threading.current_thread()
    return not main.is_alive() and (current.daemon or current is main)


def _step(job: Job) -> bool:
    """Do one step; return False if the job has ended."""
    try:
        next(job)
    except StopIteration:
        return False
    except (PubSubError, MemoryError) as error:  # others may come from a caller's signal handler
        log.warning("the engine was not indexed or compacted, so matching may be slow: %r", error)
        return False
    return True
