"""The blocking client's session, which threads may share and a forked process may inherit.

A call holds the session's lock except while it waits or runs the application's code. One waiting thread
watches the socket; the others sleep until their result has arrived or it is their turn to watch.
"""

from __future__ import annotations

import os
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any, TypeVar

from pubsub_cluster.client.session import Session

T = TypeVar("T")
_END: Any = object()


class _Turns:
    """The lock and the waiting threads of one process."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.depth = 0
        self.watcher: Callable[[], bool] | None = None  # tells whether its wait is over
        self.sleepers: dict[threading.Event, Callable[[], bool]] = {}
        self.wake_fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self.close = weakref.finalize(self, os.close, self.wake_fd)
        self.close.atexit = False  # other exit handlers may still use the client

    def wake_watcher(self) -> None:
        if self.watcher is not None:
            os.eventfd_write(self.wake_fd, 1)


class SharedSession(Session):
    """A session that is used inside ``with session:``, by one thread at a time."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._turns = _Turns()
        self._turns_by_pid = {self._pid: self._turns}  # a fork may inherit a lock that is held
        self._transport.wake_on(self._turns.wake_fd)

    def __enter__(self) -> None:
        pid = os.getpid()
        turns = self._turns_by_pid.get(pid) or self._turns_by_pid.setdefault(pid, _Turns())
        turns.lock.acquire()
        turns.depth += 1
        if turns is not self._turns:
            self._turns = turns
            self._follow_fork()
            if not self.closed:
                self._transport.wake_on(turns.wake_fd)

    def __exit__(self, *_: object) -> None:
        turns = self._turns
        try:
            if turns.watcher is not None or turns.sleepers:
                self._wake_others()
            elif self.closed:
                turns.close()
        finally:
            turns.depth -= 1
            turns.lock.release()

    def unlocked(self, call: Callable[..., T], *args: Any) -> T:
        """Let other threads use the session during a call that may block."""
        depth = self._turns.depth
        for _ in range(depth):
            self.__exit__()
        try:
            return call(*args)
        finally:
            for _ in range(depth):
                self.__enter__()

    def callback(self, call: Callable[..., T] | None) -> Callable[..., T] | None:
        """Wrap an application's callback to run `unlocked`."""
        return None if call is None else partial(self.unlocked, call)

    def items(self, items: Iterator[T]) -> Iterator[T]:
        """Wrap an application's iterator to advance `unlocked`."""
        while (item := self.unlocked(next, items, _END)) is not _END:
            yield item

    async def pause(self, pause_s: float) -> None:
        """Sleep for `pause_s` seconds."""
        self.unlocked(time.sleep, pause_s)

    def _wait(self, done: Callable[[], bool], timeout_s: float) -> None:
        turns = self._turns
        if self._transport.readable:  # a send may have consumed the descriptor's edge
            return
        if turns.watcher is not None:
            woken = threading.Event()
            turns.sleepers[woken] = done
            try:
                self.unlocked(woken.wait, timeout_s)
            finally:
                del turns.sleepers[woken]
            return
        # Like `unlocked`, which costs more; the new watcher has no reason to wake anybody but sleepers.
        turns.watcher = done
        if turns.sleepers:
            self._wake_others()
        depth, turns.depth = turns.depth, 0
        for _ in range(depth):
            turns.lock.release()
        try:
            if turns.wake_fd in self._transport.wait(timeout_s):
                os.eventfd_read(turns.wake_fd)
        finally:
            for _ in range(depth):
                turns.lock.acquire()
            turns.depth, turns.watcher = depth, None

    def _wake_others(self) -> None:
        turns = self._turns
        for woken, done in turns.sleepers.items():
            if self.closed or done():
                woken.set()
        if turns.watcher is None:
            next(iter(turns.sleepers)).set()
        elif self.closed or turns.watcher() or self._transport.readable:
            turns.wake_watcher()  # any use of the socket may have consumed its descriptor's edge
