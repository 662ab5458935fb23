"""Lets clients that were never closed finish publishing when the interpreter exits."""

from __future__ import annotations

import atexit
import logging
import os
import sys
import weakref
from typing import Protocol

log = logging.getLogger("pubsub_cluster.client")


class Publisher(Protocol):
    """A session that may have unconfirmed events."""

    def finish_at_exit(self) -> None:
        """Wait for the pending events, and warn about those that are not confirmed."""


_publishers: weakref.WeakSet[Publisher] = weakref.WeakSet()
_hooked_pid = 0
_finished_pid = 0


def register(publisher: Publisher) -> None:
    """Have `publisher` finished at exit, without keeping it alive."""
    global _hooked_pid
    _publishers.add(publisher)
    multiprocessing = sys.modules.get("multiprocessing")
    if _hooked_pid != os.getpid() and multiprocessing and multiprocessing.parent_process():
        from multiprocessing.util import Finalize

        _hooked_pid = os.getpid()
        Finalize(None, _finish_all, exitpriority=0)  # its forked children skip `atexit`


def is_daemonic() -> bool:
    """Return whether this process is meant to be terminated, without an exit handler, as in a `Pool`."""
    multiprocessing = sys.modules.get("multiprocessing")
    return bool(multiprocessing and multiprocessing.current_process().daemon)


def has_run() -> bool:
    """Return whether the exit handler has begun, so that nothing will wait for later events."""
    return _finished_pid != 0 and _finished_pid == os.getpid()


@atexit.register
def _finish_all() -> None:
    global _finished_pid
    _finished_pid = os.getpid()
    for publisher in list(_publishers):
        try:
            publisher.finish_at_exit()
        except Exception:  # from a callback; the other clients must still finish
            log.exception("A client failed while waiting for its events at exit.")
