"""Lets clients that were never closed finish publishing when the interpreter exits."""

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
    _publishers.add(publisher)
    if "multiprocessing.util" in sys.modules:
        from multiprocessing import parent_process
        from multiprocessing.util import register_after_fork

        if parent_process():
            _hook_child()
        else:  # a child of `forkserver` imports its modules before it knows its parent
            register_after_fork(publisher, lambda _: _hook_child())


def _hook_child() -> None:
    """Add the exit handler to a child of `multiprocessing`, which forgets inherited `atexit` handlers."""
    global _hooked_pid, _finished_pid
    from multiprocessing.util import Finalize, is_exiting

    if is_exiting():  # no further handler will run
        _finished_pid = os.getpid()
    elif _hooked_pid != os.getpid():
        _hooked_pid = os.getpid()
        Finalize(None, _finish_all, exitpriority=0)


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
