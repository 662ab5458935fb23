"""The schedule of the coordinator's garbage collections."""

from __future__ import annotations

import gc
import weakref

from pubsub_cluster.coordinator.garbage import FULL_INTERVAL_S, Collector


class Cycle:
    def __init__(self):
        self.itself = self


def test_a_cycle_that_outlives_a_tick_is_freed_once_per_interval(request):
    usual = gc.get_threshold()
    request.addfinalizer(lambda: gc.set_threshold(*usual))
    collector = Collector(0.0)
    for due_s in (FULL_INTERVAL_S, 2 * FULL_INTERVAL_S):
        alive = weakref.ref(cycle := Cycle())
        collector.collect(due_s - 2)
        del cycle
        collector.collect(due_s - 1)
        assert alive() is not None
        collector.collect(due_s)
        assert alive() is None
