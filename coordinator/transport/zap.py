"""Answers libzmq's question whether a CURVE key may connect (ZAP, https://rfc.zeromq.org/spec/27/)."""

from collections.abc import Callable

import zmq
from zmq.utils import z85

from pubsub_cluster.coordinator.transport.sockets import readable

HANDSHAKES_PER_TURN = 64


class KeyChecker:
    """The ZAP handler of one context. It runs in the poll loop, so it always sees the current accounts.

    ``admit(public_key, address)`` decides. The key becomes the ``User-Id`` of the connection's messages.
    """

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], admit: Callable[[bytes, str], bool]) -> None:
        self._admit = admit
        self.socket = context.socket(zmq.REP)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.bind("inproc://zeromq.zap.01")

    def answer(self) -> None:
        """Decide the waiting handshakes."""
        for _ in range(HANDSHAKES_PER_TURN):
            if not readable(self.socket):
                return
            version, number, _, address, _, mechanism, *credentials = self.socket.recv_multipart()
            key = z85.encode(credentials[0]) if mechanism == b"CURVE" else b""
            status = b"200" if self._admit(key, address.decode(errors="replace")) else b"400"
            self.socket.send_multipart([version, number, status, b"", key, b""])
