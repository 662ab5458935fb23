"""Waiting for descriptors: with epoll and eventfd on Linux, with kqueue and a pipe on macOS."""

from __future__ import annotations

import contextlib
import os
import select
import weakref
from collections.abc import Callable
from functools import partial
from typing import IO, TypeAlias

from pubsub_cluster.system.greenlets import unpatched_select
from pubsub_cluster.system.platforms import IS_LINUX

Poller: TypeAlias = "select.epoll | Kqueue"
READ_EVENT = select.POLLIN  # EPOLLIN has the same value
SELECT_DESCRIPTORS_MAX = 1_024
_PIPE_BYTES = 256  # what is left over ends the next wait early, which is harmless


def new_poller() -> Poller:
    """Return an empty set of descriptors. Its own descriptor is readable while any of them is."""
    poller: Poller = unpatched_select("epoll")() if IS_LINUX else Kqueue()
    return poller


def loop_reader(poller: Poller, read: Callable[[], None]) -> Callable[[], None]:
    """Return the callback for an event loop that watches `poller`, so that it calls `read`."""
    if not isinstance(poller, Kqueue):
        return read

    def read_and_poll() -> None:
        try:
            read()
        finally:
            # Unlike epoll, a kqueue stays readable until it is polled, so the loop would never sleep again.
            if not poller.closed:
                poller.poll(0.0, 1)

    return read_and_poll


class Kqueue:
    """A kqueue with the methods of `select.epoll`, for reading only.

    `selectors` would do the same, but gevent replaces its classes with one that has no descriptor.
    """

    def __init__(self) -> None:
        self._queue = unpatched_select("kqueue")()
        _kqueues.add(self)

    @property
    def closed(self) -> bool:
        """True after `close`, and in a forked process."""
        return bool(self._queue.closed)

    def fileno(self) -> int:
        """Return the queue's own descriptor."""
        return int(self._queue.fileno())

    def register(self, descriptor: int, _event: int) -> None:
        """Watch a descriptor."""
        self._change(descriptor, "KQ_EV_ADD")

    def unregister(self, descriptor: int) -> None:
        """Stop watching a descriptor."""
        self._change(descriptor, "KQ_EV_DELETE")

    def poll(self, timeout_s: float, count_max: int) -> list[tuple[int, int]]:
        """Wait at most `timeout_s` and return the readable descriptors, each with `READ_EVENT`."""
        return [(event.ident, READ_EVENT) for event in self._queue.control(None, count_max, timeout_s)]

    def close(self) -> None:
        """Close the queue. Idempotent."""
        self._queue.close()

    def _change(self, descriptor: int, action: str) -> None:
        kevent, reading, flags = map(unpatched_select, ("kevent", "KQ_FILTER_READ", action))
        self._queue.control([kevent(descriptor, reading, flags)], 0, 0)


def _forget_kqueues() -> None:
    """A fork inherits no kqueue. Python 3.11 would later close whichever file has got its number."""
    for queue in _kqueues:
        with contextlib.suppress(OSError):
            queue.close()


_kqueues: weakref.WeakSet[Kqueue] = weakref.WeakSet()
os.register_at_fork(after_in_child=_forget_kqueues)


class Waker:
    """Ends another thread's wait: `descriptor` is readable from `set` until `clear`."""

    set: Callable[[], object]
    clear: Callable[[], object]  # only while it is set

    def __init__(self) -> None:
        if IS_LINUX:
            self.descriptor = self._writer = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
            self.set = partial(os.eventfd_write, self.descriptor, 1)
            self.clear = partial(os.eventfd_read, self.descriptor)
        else:
            self.descriptor, self._writer = os.pipe()
            os.set_blocking(self.descriptor, False)
            os.set_blocking(self._writer, False)
            self.set = self._write_to_pipe
            self.clear = partial(os.read, self.descriptor, _PIPE_BYTES)

    def _write_to_pipe(self) -> None:
        with contextlib.suppress(BlockingIOError):  # a full pipe is readable already
            os.write(self._writer, b"\0")

    def close(self) -> None:
        """Close the descriptors."""
        for descriptor in {self.descriptor, self._writer}:
            os.close(descriptor)


def becomes_readable(file: IO[bytes], timeout_s: float) -> bool:
    """Return whether a pipe or terminal has data, or ends, within `timeout_s`."""
    if not IS_LINUX and file.fileno() < SELECT_DESCRIPTORS_MAX:  # macOS cannot `poll` a terminal
        return bool(select.select([file], (), (), timeout_s)[0])
    poll = select.poll()
    poll.register(file, READ_EVENT)
    return bool(poll.poll(1_000 * timeout_s))
