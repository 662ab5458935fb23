"""A commit thread that fails is noticed, and can still be closed."""

import select

import pytest

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.storage.commit_thread import CommitThread


def test_a_failure_wakes_the_coordinator_and_is_raised_there():
    def do(works):
        raise MemoryError

    thread = CommitThread("changes", 1, do, lambda: False)
    thread.start()
    thread.put("first")
    assert select.select([thread.wake_fd], [], [], 10.0)[0]
    with pytest.raises(StoreError, match="the thread that stores changes has failed"):
        thread.poll()
    thread.put("fills the queue")
    thread.close()
    assert thread.poll() == []
