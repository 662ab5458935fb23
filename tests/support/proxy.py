"""A loopback TCP proxy that resets or stalls its connections, as load balancers and firewalls do."""

import contextlib
import random
import socket
import struct
import threading
import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from pubsub_cluster import Cluster

LOOPBACK = "127.0.0.1"
_RESET_ON_CLOSE = struct.pack("ii", 1, 0)


def free_port() -> int:
    """Return a port below the ephemeral range, which no connection takes while its server restarts."""
    while True:
        port = random.SystemRandom().randrange(10_000, 32_768)
        with contextlib.suppress(OSError), socket.create_server((LOOPBACK, port)):
            return port


def tcp_cluster(listen: str | None = None, **settings: Any) -> Cluster:
    """Return a cluster with a TCP port, and a key for it in the file `config.site_credentials`."""
    cluster = Cluster(listen=listen or f"tcp://{LOOPBACK}:{free_port()}", **settings)
    cluster.config = replace(cluster.config, site_credentials=str(cluster.data_dir / "site.json"))
    return cluster


class Proxy:
    """Forwards `endpoint` to a port on loopback. Close it after use.

    With `delay_s`, a client's first bytes also arrive together with its connection, as over a network.
    """

    def __init__(self, target: str, delay_s: float = 0.0) -> None:
        self._delay_s = delay_s
        self._target = LOOPBACK, int(target.rpartition(":")[2])
        self._server = socket.create_server((LOOPBACK, 0))
        self.endpoint = f"tcp://{LOOPBACK}:{self._server.getsockname()[1]}"
        self._open: set[socket.socket] = set()
        self._dead: set[socket.socket] = set()
        self._flowing = threading.Event()
        self._flowing.set()
        self._held: set[socket.socket] = set()
        self._released = threading.Event()
        self._is_down = False
        self._thread = threading.Thread(target=self._accept, daemon=True)
        self._thread.start()

    def reset(self) -> None:
        """Abort every connection; what is in transit is lost."""
        self._dead |= self._open  # or a thread could still forward what arrives before it wakes
        for one in list(self._open):
            with contextlib.suppress(OSError):
                one.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
                one.shutdown(socket.SHUT_RD)  # wakes its thread, which closes it

    def black_hole(self) -> None:
        """Discard whatever the present connections send from now on, without closing them."""
        self._dead |= self._open

    @contextlib.contextmanager
    def down(self) -> Iterator[None]:
        """Reset the connections and refuse new ones."""
        self._is_down = True
        self.reset()
        try:
            yield
        finally:
            self._is_down = False

    @contextlib.contextmanager
    def stalled(self) -> Iterator[None]:
        """Hold back all data."""
        self._flowing.clear()
        try:
            yield
        finally:
            self._flowing.set()

    @contextlib.contextmanager
    def holding(self) -> Iterator[None]:
        """Hold back the data of the present connections, and pass it on afterwards, closed or not."""
        self._released.clear()
        self._held = set(self._open)
        try:
            yield
        finally:
            self._released.set()

    def close(self) -> None:
        self._server.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        self._server.close()
        self._flowing.set()
        self.reset()

    def _accept(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                self._connect(self._server.accept()[0], socket.socket())

    def _connect(self, near: socket.socket, far: socket.socket) -> None:
        # Either side may be killed at any moment, which must end only this connection.
        with contextlib.suppress(OSError):
            first = near.recv(1 << 16) if self._delay_s else b""
            if not self._is_down:
                far.connect(self._target)
                far.sendall(first)
                self._open |= {near, far}
                threading.Thread(target=self._forward, args=(near, far), daemon=True).start()
                return
        near.close()
        far.close()

    def _forward(self, near: socket.socket, far: socket.socket) -> None:
        back = threading.Thread(target=self._copy, args=(far, near), daemon=True)
        with near, far:
            back.start()
            self._copy(near, far)
            back.join()
            self._open -= {near, far}
            self._dead -= {near, far}

    def _copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                if self._delay_s:
                    time.sleep(self._delay_s)
                    with contextlib.suppress(BlockingIOError):  # what was sent meanwhile travels with it
                        data += source.recv(1 << 16, socket.MSG_DONTWAIT)
                self._flowing.wait()
                if source in self._held:
                    self._released.wait()
                if source not in self._dead:
                    target.sendall(data)
        with contextlib.suppress(OSError):
            target.shutdown(socket.SHUT_RD)
