"""Refuses new connections before the process runs out of file descriptors.

libzmq has no connection limit, and aborts the process if `accept` on a local socket finds no descriptor.
Its monitor and ZAP report a connection only after accepting it, which is too late for a burst. So the gate
makes each listener one-shot in libzmq's epoll set: it re-arms the listener to admit one connection, or
accepts and closes the connection itself. Refused clients retry until their timeout.
"""

import contextlib
import ctypes
import logging
import math
import os
import platform
import re
import resource
import select
import socket
import struct
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from pubsub_cluster.system.platforms import IS_LINUX
from pubsub_cluster.system.polling import Waker

RESERVED_MAX = 1_024
"""A quarter of the descriptors, up to this many, are kept for files and child processes."""
ACCEPT_S = 0.000_2  # time for libzmq to take a connection
REGISTER_S_MAX = 2.0
LOG_INTERVAL_S = 10.0
_EPOLL_CTL_MOD = 3
_EPOLL_EVENT = struct.Struct("=IQ" if platform.machine() == "x86_64" else "@IQ")
_libc = ctypes.CDLL(None)
log = logging.getLogger("pubsub_cluster.coordinator")


class ConnectionGate:
    """Guards the listeners of one ZeroMQ socket. Close it before that socket."""

    def __init__(self, descriptors: set[int]) -> None:
        self._entries: dict[int, tuple[int, bytes]] = {}
        self._logged_s = -math.inf
        for descriptor in descriptors:
            if (entry := _epoll_entry(descriptor)) is None:
                log.warning("connections cannot be limited on this system; keep `ulimit -n` high")
                break
            self._entries[descriptor] = entry
            os.set_blocking(descriptor, False)  # two threads may go for the same connection
            self._admit_one(descriptor)
        self._stop = Waker()
        self._thread = threading.Thread(target=self._run, name="connections", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """Stop admitting connections."""
        if self._thread.is_alive():
            self._stop.set()
            self._thread.join()
            self._stop.close()

    def _run(self) -> None:
        poller = select.poll()
        for descriptor in (*self._entries, self._stop.descriptor):
            poller.register(descriptor, select.POLLIN)
        while True:
            for descriptor, events in poller.poll():
                if descriptor == self._stop.descriptor or events & select.POLLNVAL:
                    return
                with contextlib.suppress(OSError):  # the connection is gone, or waits for the next round
                    self._decide(descriptor)
            time.sleep(ACCEPT_S)

    def _decide(self, descriptor: int) -> None:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        lowest_free = os.dup(self._stop.descriptor)
        os.close(lowest_free)
        if lowest_free < limit - min(limit // 4, RESERVED_MAX):
            self._admit_one(descriptor)
            return
        with _borrowed(descriptor) as listener:
            listener.accept()[0].close()
        if time.monotonic() >= self._logged_s + LOG_INTERVAL_S:
            self._logged_s = time.monotonic()
            log.warning("too many connections for %d open files: refusing new ones. Raise `ulimit -n`", limit)

    def _admit_one(self, descriptor: int) -> None:
        epoll, event = self._entries[descriptor]
        _libc.epoll_ctl(epoll, _EPOLL_CTL_MOD, descriptor, event)


def listening_descriptors() -> set[int]:
    """Return this process's listening sockets; off Linux none, so nothing is limited."""
    found = set()
    for descriptor in _descriptors("socket:"):
        with contextlib.suppress(OSError), _borrowed(descriptor) as one:
            if one.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
                found.add(descriptor)
    return found


def _epoll_entry(descriptor: int) -> tuple[int, bytes] | None:
    """Return the epoll set that watches a listener, and a one-shot event with the same user data."""
    entry = re.compile(rf"tfd:\s+{descriptor} events:\s+(\w+) data:\s+(\w+)")
    end_s = time.monotonic() + REGISTER_S_MAX
    while time.monotonic() < end_s:  # libzmq's thread registers it shortly after `bind`
        for epoll in _descriptors("anon_inode:[eventpoll]"):
            with contextlib.suppress(OSError):
                found = entry.search(Path(f"/proc/self/fdinfo/{epoll}").read_text())
                if found and int(found[1], 16) & select.EPOLLIN:
                    return epoll, _EPOLL_EVENT.pack(select.EPOLLIN | select.EPOLLONESHOT, int(found[2], 16))
        time.sleep(ACCEPT_S)
    return None


def _descriptors(kind: str) -> Iterator[int]:
    for name in os.listdir("/proc/self/fd") if IS_LINUX else ():
        with contextlib.suppress(OSError):
            if os.readlink(f"/proc/self/fd/{name}").startswith(kind):
                yield int(name)


@contextlib.contextmanager
def _borrowed(descriptor: int) -> Iterator[socket.socket]:
    wrapper = socket.socket(fileno=descriptor)
    try:
        yield wrapper
    finally:
        wrapper.detach()
