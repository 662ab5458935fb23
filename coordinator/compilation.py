"""Follows the workers that compile their kernels.

It decides whether they may interpret, starts compilers on free cores, and shows progress if anyone waits.
"""

import logging

from pubsub_cluster.base.progress import show_life
from pubsub_cluster.coordinator.scheduling.instructions import Instruction
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.system.compilers import Compilers, compile_in_background, free_cores
from pubsub_cluster.system.compiling import (
    FIRST_USE,
    INTERVAL_S,
    progress_bar,
    report_progress,
    waits_for_kernels,
)
from pubsub_cluster.system.log_setup import event
from pubsub_cluster.workers.messages import Compiling

HELP_AFTER_S = 3.0
"""A script that ends sooner would only lose the CPU time of further compilers."""
log = logging.getLogger("pubsub_cluster.coordinator")


class Compilation:
    """The compilation in all workers together."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._may_interpret = not waits_for_kernels()
        self._compilers: Compilers | None = None
        self._first: Compiling | None = None  # the report that began the present compilation
        self._help_at_s = 0.0
        self._shown: Compiling | None = None
        self._show_at_s = 0.0
        self._done_max = 0

    def status(self) -> dict[str, int] | None:
        """Return how many kernels are compiled, out of how many; None if no worker compiles."""
        report = self._furthest()
        return None if report is None else {"done": report.done, "total": report.total}

    def tick(self, now_s: float) -> list[Instruction]:
        """Let compiling workers take tasks. Call it only after recovery."""
        scheduler, instructions = self._scheduler, []
        if (report := self._furthest()) is None:
            self._finish()
            return []
        # On a slow machine, the kernels together take longer than a start may be silent.
        if report.done > self._done_max:
            self._done_max = report.done
            show_life()
        is_cache_sound = report.note.endswith(FIRST_USE)
        if self._first is None:
            self._first, self._help_at_s = report, now_s + HELP_AFTER_S
            if is_cache_sound:
                log.info("the workers compile their kernels", extra=event("compiling"))
            else:
                report_progress(report.note)  # this may repeat at every start
        if self._may_interpret:
            instructions = scheduler.admit_compiling_workers(now_s)
        members = scheduler.pool_manager.pool.members
        is_awaited = any(one.compiling and (one.compiling.is_awaited or not one.ready) for one in members)
        if self._compilers is None and (is_awaited or now_s >= self._help_at_s):
            self._compilers = Compilers(free_cores(busy_count=len(scheduler.workers)))
        is_new = self._shown is None or (report.done > self._shown.done and now_s >= self._show_at_s)
        if is_awaited and is_new and report.done < report.total:
            if self._shown is None and is_cache_sound:
                report_progress(report.note)
            self._shown, self._show_at_s = report, now_s + INTERVAL_S
            report_progress(progress_bar(report.done, report.total))
        return instructions

    def close(self) -> None:
        """End the compilers, and leave unfinished kernels to a process that outlasts the cluster."""
        if self._first is not None and self._first.folder and self._may_interpret:
            compile_in_background(self._first.folder)
        self._end()

    def _end(self) -> None:
        if self._compilers is not None:
            self._compilers.close()
        self._compilers = self._first = self._shown = None

    def _furthest(self) -> Compiling | None:
        """Return the report of the worker that is ahead; the others load its kernels from the cache."""
        reports = [one.compiling for one in self._scheduler.workers.values() if one.compiling]
        return max(reports, key=lambda report: report.done, default=None)

    def _finish(self) -> None:
        if self._first and all(one.ready for one in self._scheduler.pool_manager.pool.members):
            if self._shown is not None:
                report_progress(progress_bar(self._shown.total, self._shown.total))
            log.info("the kernels are compiled", extra=event("compiled"))
            self._end()
