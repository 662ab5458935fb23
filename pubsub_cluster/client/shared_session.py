"""The blocking client's session, which threads may share and a forked process may inherit.

A call holds the session's lock except while it waits or runs the application's code. One waiting thread
watches the socket; the others sleep until their result has arrived or it is their turn to watch.

While events of `send` are unconfirmed, a thread of the session waits like any other, so that they go out even
if the application makes no further call. It leaves notification and `on_answer` callbacks to the application.
"""

import math
import os
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.client.session import Outgoing, Session
from pubsub_cluster.client.transport.heartbeat import HEARTBEAT_S
from pubsub_cluster.system.greenlets import start_daemon
from pubsub_cluster.system.polling import Waker

_END: Any = object()
READER_IDLE_S = 1.0
"""The thread of `send` ends after this long without work, so that an unused client can be collected."""


class _Signal:
    """Wakes one thread. Ctrl-C inside a `threading.Event` can leave its lock held, which blocks all users.

    Make one for each wait: a lock from before gevent's patching would block all greenlets.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._lock.acquire()

    def set(self) -> None:
        with suppress(RuntimeError):  # it is set already
            self._lock.release()

    def wait(self, timeout_s: float) -> bool:
        """Return whether it was set in time, and clear it."""
        return self._lock.acquire(timeout=max(timeout_s, 0.0))


class _Turns:
    """The lock and the waiting threads of one process."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        self.depth = 0
        self.watcher: Callable[[], bool] | None = None  # tells whether its wait is over
        self.sleepers: dict[_Signal, Callable[[], bool]] = {}
        self.has_reader = False
        self.reader_has_work = _Signal()
        self.reader_wakes_s = math.inf  # without that signal
        self.waker = Waker()
        self.close = weakref.finalize(self, self.waker.close)
        self.close.atexit = False  # other exit handlers may still use the client

    def wake_watcher(self) -> None:
        if self.watcher is not None:
            self.waker.set()


class SharedSession(Session):
    """A session that is used inside ``with session:``, by one thread at a time."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._turns = _Turns()
        self._turns_by_pid = {self._pid: self._turns}  # a fork may inherit a lock that is held
        self._transport.wake_on(self._turns.waker.descriptor)

    def __enter__(self) -> None:
        pid = os.getpid()
        turns = self._turns_by_pid.get(pid) or self._turns_by_pid.setdefault(pid, _Turns())
        turns.lock.acquire()
        turns.depth += 1
        if turns is not self._turns:
            self._turns = turns
            self._follow_fork()
            if not self.closed:
                self._transport.wake_on(turns.waker.descriptor)

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        turns = self._turns
        try:
            if error is not None and not isinstance(error, PubSubError | StopAsyncIteration):
                # Ctrl-C may have dropped a request or a reply, and only a known loss lets one be resent.
                self._transport.unsent_count += 1
            if turns.watcher is not None or turns.sleepers:
                self._wake_others()
            elif self.closed:
                turns.close()
        finally:
            turns.depth -= 1
            turns.lock.release()

    def unlocked[T](self, call: Callable[..., T], *args: Any) -> T:
        """Let other threads use the session during a call that may block."""
        depth = self._turns.depth
        try:
            for _ in range(depth):
                self.__exit__()
            result = call(*args)
            for _ in range(depth):
                self.__enter__()
        except BaseException:
            self._regain(depth)
            raise
        return result

    def _regain(self, depth: int) -> None:
        """Hold the lock `depth` times. After Ctrl-C it is unknown how often this thread holds it."""
        self.__enter__()
        self._turns.depth = 0
        with suppress(RuntimeError):
            while True:
                self._turns.lock.release()
        for _ in range(depth):
            self.__enter__()

    def callback[T](self, call: Callable[..., T] | None) -> Callable[..., T] | None:
        """Wrap an application's callback to run `unlocked`."""
        return None if call is None else partial(self.unlocked, call)

    def items[T](self, items: Iterator[T]) -> Iterator[T]:
        """Wrap an application's iterator to advance `unlocked`."""
        while (item := self.unlocked(next, items, _END)) is not _END:
            yield item

    async def pause(self, pause_s: float) -> None:
        """Sleep for `pause_s` seconds."""
        self.unlocked(time.sleep, pause_s)

    def keep_reading(self) -> None:
        """Wake or start the thread that sends the events of `send` and reads the replies."""
        turns = self._turns
        if turns.has_reader:
            until_s = math.inf if self.outgoing is None else self.outgoing.rest_until_s()
            if until_s is None or until_s < turns.reader_wakes_s:  # None: it has a reply to read
                turns.reader_has_work.set()
            return
        # If no thread can start, as during the interpreter's shutdown, later calls and the exit handler read.
        with suppress(RuntimeError):
            start_daemon("pubsub-cluster send", self._read, self.outgoing)
            turns.has_reader = True
        if not turns.has_reader:
            self._hurry_events()

    def _read(self, outgoing: Outgoing) -> None:
        with self:
            try:
                while not self.closed and self._read_once(outgoing):
                    pass
            finally:
                self._turns.has_reader = False

    def _read_once(self, outgoing: Outgoing) -> bool:
        """Take the reader's next step; return False once it has been idle for `READER_IDLE_S`."""
        if outgoing.has_failures:
            outgoing.report()
        elif (until_s := outgoing.rest_until_s()) is None:
            wake_s = self._wake_at_s()  # another thread may read a reply, and so make a batch due earlier
            self._wait(
                lambda: outgoing.has_failures or not outgoing.is_busy or outgoing.due_s < wake_s,
                min(wake_s - time.monotonic(), HEARTBEAT_S),
            )
            try:
                if not self.closed:
                    self._turn()
            except PubSubError as error:  # something else answers at the endpoint
                outgoing.raise_later(error)
        else:
            # It sleeps right through to the next beat, because each wake-up costs as much as an event.
            has_work = self._turns.reader_has_work = _Signal()
            self._turns.reader_wakes_s = until_s
            is_woken = self.unlocked(has_work.wait, min(until_s - time.monotonic(), READER_IDLE_S))
            outgoing.advance()
            return is_woken or until_s < math.inf or outgoing.is_busy or outgoing.has_failures
        return True

    def _close_transport(self) -> None:
        self._turns.reader_has_work.set()
        super()._close_transport()

    def _wait(self, done: Callable[[], bool], timeout_s: float) -> None:
        turns = self._turns
        if self._transport.readable:  # a send may have consumed the descriptor's edge
            return
        if turns.watcher is not None:
            woken = _Signal()
            turns.sleepers[woken] = done
            try:
                self.unlocked(woken.wait, timeout_s)
            finally:
                del turns.sleepers[woken]
            return
        # Like `unlocked`, which costs more; the new watcher has no reason to wake anybody but sleepers.
        depth, turns.watcher = turns.depth, done
        try:
            if turns.sleepers:
                self._wake_others()
            turns.depth = 0
            for _ in range(depth):
                turns.lock.release()
            if turns.waker.descriptor in self._transport.wait(timeout_s):
                turns.waker.clear()
            for _ in range(depth):
                turns.lock.acquire()
            turns.depth = depth
        except BaseException:
            self._regain(depth)
            raise
        finally:
            turns.watcher = None

    def _wake_others(self) -> None:
        turns = self._turns
        for woken, done in turns.sleepers.items():
            if self.closed or done():
                woken.set()
        if turns.watcher is None:
            next(iter(turns.sleepers)).set()
        elif self.closed or turns.watcher() or self._transport.readable:
            turns.wake_watcher()  # any use of the socket may have consumed its descriptor's edge
