"""Compacts the catalogue by moving its live rows to a new segment, which starts a new *epoch*.

Removed rows stay in an append-only catalogue until then. Reusing their places would break the order of
appends and need lengths and reference counts everywhere, and compacting in place would stop matching.

The tuner copies the live rows and builds a generation over the copy while the old catalogue keeps changing.
The coordinator then catches the copy up in slices. Once every worker has mapped the new generation, it
applies the last changes and cuts over in one step. Batches in flight keep using the old rows.

A failure or crash loses only the copy: the old catalogue is complete until the cutover, and durability comes
from the change log.
"""

import contextlib
import logging
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.coordinator.runner import Runner, TaskQueue
from pubsub_cluster.coordinator.scheduling.instructions import CarryOut, Instruction
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueCounts
from pubsub_cluster.shm.catalogue.copy import Renumbered
from pubsub_cluster.shm.catalogue.cutover import CatalogueCutover, Copy, free_some
from pubsub_cluster.shm.catalogue.store import CatalogueStore
from pubsub_cluster.shm.segments.family import FamilySegment
from pubsub_cluster.shm.segments.owner import unlink_segment
from pubsub_cluster.system.fault_points import fault_point
from pubsub_cluster.system.memory import release_memory
from pubsub_cluster.tuner import messages as wire

TASK_QUEUE = TaskQueue("compaction")
TIDY_UP_PAUSE_S = 0.004  # between steps, while publishers are active: clean-up is not urgent
INDEX_BUCKETS = 1_024  # renumbered in one go: less than half a millisecond
RELEASE_AFTER_S = 1.0  # by then, batches and statistics have usually let go of the old epoch
log = logging.getLogger("pubsub_cluster.coordinator")


class CatalogueCompactor:
    """Drives the cutover from one epoch to the next.

    Parameters
    ----------
    registry : Registry
    scheduler : Scheduler
    runner : Runner
    carry_out : callable
    moved : callable
        Called after `registry.catalogue` is replaced.
    failed : callable
        Called with an abandoned build and its error.
    is_in_use : callable
        Reports whether publishers are active.

    Attributes
    ----------
    moves : int
        Number of completed cutovers.
    last : dict
        Statistics of the last cutover.
    """

    def __init__(
        self,
        registry: Registry,
        scheduler: Scheduler,
        runner: Runner,
        carry_out: CarryOut,
        moved: Callable[[], None],
        failed: Callable[[wire.BuildFailed], None],
        is_in_use: Callable[[float], bool],
    ) -> None:
        self._registry = registry
        self._scheduler = scheduler
        self._moved = moved
        self._failed = failed
        self._build: wire.Built | None = None
        self._move: CatalogueCutover | None = None
        self._leftovers = registry.staging.leftovers
        self._is_renumbering = False
        self._runner, self._carry_out, self._is_in_use = runner, carry_out, is_in_use
        self.moves = 0
        self.last: dict[str, Any] = {}

    @fault_point("epoch.begin")
    def begin(self, built: wire.Built) -> list[Instruction]:
        """Start the cutover for a generation that the scheduler is holding."""
        self._build = built
        try:
            self._move = self._registry.begin_move(_attach(built))
        except Exception as error:
            return self._give_up(error)
        finally:
            unlink_segment(built.moved_segment)
        self._runner.start(TASK_QUEUE._replace(name=built.generation), self._cut_over(self._move))
        return []

    def refused(self, error: PubSubError) -> list[Instruction]:
        """Give up the generation that is held: a worker cannot map it."""
        return self._give_up(error) if self._build is not None else []

    @property
    def busy(self) -> bool:
        """Whether a cutover or its clean-up is in progress."""
        return self._move is not None or self._is_untidy

    @property
    def _is_untidy(self) -> bool:
        return bool(self._leftovers) or self._is_renumbering

    def tidy_up(self) -> None:
        """Begin to free the objects of an old epoch and of large sets, if there are any."""
        if self._is_untidy and TASK_QUEUE not in self._runner:
            self._runner.start(TASK_QUEUE, self._tidy_up())

    def _cut_over(self, move: CatalogueCutover) -> Steps[None]:
        instructions = []
        try:
            while self._move is move:  # until it is finished or given up
                if move.step():
                    yield None
                    continue
                self._registry.ready_move(move)
                if self._can_finish():
                    instructions = self._finish(move)
                else:
                    yield partial(self._has_work, move, self._registry.version)
        except Exception as error:
            instructions = self._give_up(error)
        self._carry_out(instructions)
        self.tidy_up()

    def _can_finish(self) -> bool:
        return self._scheduler.is_mapped and not self._registry.is_holding

    def _has_work(self, move: CatalogueCutover, copied_version: int) -> bool:
        return self._move is not move or self._registry.version != copied_version or self._can_finish()

    @fault_point("epoch.finish")
    def _finish(self, move: CatalogueCutover) -> list[Instruction]:
        started_s = time.monotonic()
        old = self._registry.catalogue
        dropped = self._registry.dead_count
        self._registry.finish_move(move)
        self._move = self._build = None
        self._moved()
        instructions = self._scheduler.release_held()
        self.moves += 1
        self._leftovers += old.take_dictionaries()
        self._is_renumbering = True
        old.close()
        _release_later(move)
        self.last = {
            "rows": self._registry.catalogue.counts().rows,
            "dropped": dropped,
            "last_step_ms": round(1_000 * (time.monotonic() - started_s), 3),
        }
        return instructions

    def _tidy_up(self) -> Steps[None]:
        while self._is_untidy:
            if self._is_renumbering:
                self._is_renumbering = self._registry.renumber_some(INDEX_BUCKETS)
            else:
                free_some(self._leftovers)
            yield TIDY_UP_PAUSE_S if self._is_in_use(time.monotonic()) else None
        release_memory()

    def _give_up(self, error: Exception) -> list[Instruction]:
        assert self._build is not None
        if self._move is not None:
            self._move.give_up()
        build, self._build, self._move = self._build, None, None
        log.error("catalogue compaction abandoned: %s", error, exc_info=not isinstance(error, PubSubError))
        shown = error.to_dict() if isinstance(error, PubSubError) else {"condition": repr(error)}
        self._failed(wire.BuildFailed(build.generation, shown))
        return self._scheduler.withdraw()


def _release_later(move: CatalogueCutover) -> None:
    """Let another thread drop the old epoch, because unmapping and freeing it takes time for every page."""
    timer = threading.Timer(RELEASE_AFTER_S, [move].clear)
    timer.daemon = True
    with contextlib.suppress(RuntimeError):  # at the limit on threads, it is dropped here
        timer.start()


def _attach(built: wire.Built) -> Copy:
    """Map what the tuner has written."""
    moved = FamilySegment.attach("moved", built.moved_segment, writable=True)
    rooms = Renumbered(*(moved.column(name) for name in Renumbered._fields))
    known = moved.column("known").tolist()
    numbers = Renumbered(*(room[:count] for room, count in zip(rooms, known, strict=True)))
    moved.close()
    counts = CatalogueCounts(*built.counts)
    store = CatalogueStore.attach(built.catalogue_segment, counts)
    return Copy(store, counts, numbers, built.version, rooms)
