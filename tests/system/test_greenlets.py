"""Behaviour under a stand-in for gevent's patches; `tests/external/test_gevent.py` uses the real ones."""

import select
import sys
import threading
from types import SimpleNamespace

import pytest

from pubsub_cluster.client.transport.sockets import Transport
from pubsub_cluster.embedded.locks import Locks
from pubsub_cluster.embedded.upkeep import Upkeep
from pubsub_cluster.system.greenlets import start_daemon


@pytest.fixture(autouse=True)
def patched(monkeypatch):
    hidden = "epoll" if hasattr(select, "epoll") else "kqueue"
    originals = dict(vars(select))
    monkey = SimpleNamespace(
        is_module_patched=lambda name: True, get_original=lambda _, name: originals[name]
    )
    monkeypatch.setitem(sys.modules, "gevent.monkey", monkey)
    monkeypatch.delattr(select, hidden)
    monkeypatch.setattr(threading.Thread, "start", lambda self: pytest.fail("this would switch greenlets"))


def test_daemon_starts_without_a_switch():
    has_run = threading.Event()
    start_daemon("test", has_run.set)
    assert has_run.wait(60)


def test_engine_does_its_jobs_in_the_caller():
    upkeep, steps = Upkeep(Locks()), []
    upkeep.start((steps.append(step) for step in range(3)), None)
    upkeep.advance(60.0)
    assert steps == [0, 1, 2] and not upkeep.is_busy


def test_client_waits_without_the_epoll_class(tmp_path):
    transport = Transport(f"ipc://{tmp_path}/nobody")
    try:
        assert transport.wait(60.0) and transport.receive() is None  # the failed connection ends the wait
    finally:
        transport.close()
