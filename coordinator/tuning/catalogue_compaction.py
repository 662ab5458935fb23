"""Compacts the catalogue by moving its live rows to a new segment, which starts a new *epoch*.

The tuner copies the live rows and builds a generation over the copy while the old catalogue keeps changing.
The coordinator then catches the copy up in slices. Once every worker has mapped the new generation, it
applies the last changes and cuts over in one step. Batches in flight keep using the old rows.

A failure or crash loses only the copy: the old catalogue is complete until the cutover, and durability comes
from the change log.
"""

from __future__ import annotations

import contextlib
import logging
import math
import threading
import time
from collections.abc import Callable
from typing import Any

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.coordinator.scheduling.instructions import Instruction
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.throttle import Throttle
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

WORK_S, TIDY_UP_S = 0.0025, 0.001  # per event-loop iteration
FIRST_SHARE, SHARE = 1 / 3, 2 / 3  # CPU fractions; catching up must outpace a bulk load
TIDY_UP_SHARE = 0.1  # clean-up is not urgent
INDEX_BUCKETS = 1_024  # renumbered in one go: less than half a millisecond
RELEASE_AFTER_S = 1.0  # by then, batches and statistics have usually let go of the old epoch
log = logging.getLogger("pubsub_cluster.coordinator")


class CatalogueCompactor:
    """Drives the cutover from one epoch to the next.

    Parameters
    ----------
    registry : Registry
    scheduler : Scheduler
    moved : callable
        Called after `registry.catalogue` is replaced.
    failed : callable
        Called with an abandoned build and its error.
    is_in_use : callable
        Reports whether publishers are active; see `Throttle`.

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
        self._throttle = Throttle(FIRST_SHARE, SHARE, is_in_use)
        self._tidy_up_throttle = Throttle(TIDY_UP_SHARE, TIDY_UP_SHARE, is_in_use)
        self._is_level = False  # the copy had caught up at the last check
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
        self._is_level = False
        return []

    def refused(self, error: PubSubError) -> list[Instruction]:
        """Give up the generation that is held: a worker cannot map it."""
        return self._give_up(error) if self._build is not None else []

    @property
    def busy(self) -> bool:
        """Whether there is work that can run now."""
        if self._move is not None:
            return not self._is_level
        return bool(self._leftovers) or self._is_renumbering

    def wait_s(self, now_s: float) -> float:
        """Return the seconds until the next slice is due."""
        return self._active_throttle.rest_s(now_s) if self.busy else math.inf

    @property
    def _active_throttle(self) -> Throttle:
        return self._tidy_up_throttle if self._move is None else self._throttle

    def work(self) -> list[Instruction]:
        """Run one slice if due; return the resulting instructions."""
        throttle = self._active_throttle
        if (self._move is None and not self.busy) or throttle.rest_s(time.monotonic()):
            return []
        throttle.begin()
        instructions = self._go_on(time.monotonic())
        throttle.end()
        return instructions

    def _go_on(self, begin_s: float) -> list[Instruction]:
        if self._move is None:
            while self.busy and time.monotonic() - begin_s < TIDY_UP_S:
                self._tidy_up()
            if not self.busy:
                release_memory()
            return []
        try:
            while self._move.step():
                if time.monotonic() - begin_s > WORK_S:
                    self._is_level = False
                    return []
            self._registry.ready_move(self._move)
            self._is_level = True
            is_ready = self._scheduler.is_mapped and not self._registry.is_holding
            return self._finish(self._move) if is_ready else []
        except Exception as error:
            return self._give_up(error)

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

    def _tidy_up(self) -> None:
        """Free the objects of the old epoch and of large sets in slices, to avoid a long pause."""
        if self._is_renumbering:
            self._is_renumbering = self._registry.renumber_some(INDEX_BUCKETS)
        else:
            free_some(self._leftovers)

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
