import threading

import pytest

from pubsub_cluster.embedded import upkeep


def join_upkeep():
    for thread in threading.enumerate():
        if thread.name == "pubsub-cluster upkeep":
            thread.join()


@pytest.fixture
def in_background(monkeypatch):
    """Give the builds and compactions of small engines a thread too."""
    monkeypatch.setattr(upkeep, "BACKGROUND_ITEMS_MIN", 0)
    yield
    join_upkeep()
