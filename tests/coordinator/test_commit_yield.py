"""Background work leaves the commit thread time to take the GIL, and the collector few young objects."""

import gc
import threading
from unittest import mock

from pubsub_cluster.coordinator.garbage import Collector
from pubsub_cluster.coordinator.server import YIELD_MS, Coordinator
from pubsub_cluster.coordinator.storage.commit_thread import CommitThread


def busy_coordinator():
    """Return one whose components all have work to do at once."""
    coordinator = mock.MagicMock()
    parts = coordinator.parts
    for one in (
        parts.changes,
        parts.runner,
        parts.durable,
        parts.publishing.linger,
    ):
        one.wait_s.return_value = 0.0
    return coordinator


def test_the_poll_waits_only_while_the_commit_thread_has_work():
    coordinator, may_finish = busy_coordinator(), threading.Event()
    thread = CommitThread("records", 8, lambda works: works if may_finish.wait(30) else [], lambda: False)

    def wait_ms():
        coordinator.parts.durable.uses_thread = thread.is_working
        return Coordinator._wait_ms(coordinator, 0.0)

    thread.start()
    try:
        assert wait_ms() == 0
        thread.put("record")
        assert wait_ms() == YIELD_MS
    finally:
        may_finish.set()
        thread.close()
    assert wait_ms() == 0


def test_young_objects_are_collected_even_below_the_threshold():
    coordinator = busy_coordinator()
    with mock.patch.object(gc, "collect") as collect, mock.patch.object(gc, "set_threshold"):
        coordinator._collector = Collector(0.0)
        for is_timer_due, is_holding, count in ((False, False, 0), (True, False, 1), (False, True, 2)):
            coordinator.parts.registry.is_holding = is_holding
            Coordinator._work_in_background(coordinator, (), is_timer_due, 0.0)
            assert collect.call_args_list == [mock.call(1)] * count
