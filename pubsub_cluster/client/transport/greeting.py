"""Finds out whether the cluster at a TCP endpoint requires a key.

A cluster that sees a client without a key may close the connection before its own greeting has left. The
client cannot tell that from a proxy whose cluster is down. But a ZeroMQ peer names its security mechanism as
soon as it knows the other's version, so the probe sends no more than its version.
"""

import _socket  # unlike `socket`, gevent leaves it alone
from contextlib import closing, suppress

from pubsub_cluster.system.greenlets import start_native_thread

SIGNATURE_AND_VERSION = b"\xff" + bytes(8) + b"\x7f\x03"
MECHANISM = slice(12, 18)
TIMEOUT_S = 5.0


class KeyProbe:
    """Asks in the background, because its callers must not block."""

    def __init__(self, endpoint: str) -> None:
        host, _, self._port = endpoint.removeprefix("tcp://").rpartition(":")
        self._host = host.strip("[]")
        self._is_asking = self._requires_key = False

    def requires_key(self) -> bool:
        """Return whether the peer is known to require a key; if not, ask it for the next call."""
        if not (self._requires_key or self._is_asking):
            self._is_asking = True
            with suppress(RuntimeError):  # the process is ending, or out of threads
                start_native_thread(self._ask)
        return self._requires_key

    def _ask(self) -> None:
        with suppress(OSError):
            for family, kind, _, _, address in _socket.getaddrinfo(
                self._host, self._port, 0, _socket.SOCK_STREAM
            ):
                with suppress(OSError), closing(_socket.socket(family, kind)) as peer:
                    peer.settimeout(TIMEOUT_S)
                    peer.connect(address)
                    peer.sendall(SIGNATURE_AND_VERSION)
                    greeting = b""
                    while len(greeting) < MECHANISM.stop and (part := peer.recv(MECHANISM.stop)):
                        greeting += part
                    self._requires_key = greeting[MECHANISM] == b"CURVE\0"
                    break
        self._is_asking = False
