"""The proxy of the fault tests outlives the faults that are injected behind it."""

import contextlib
import socket
import struct

from tests.support.proxy import LOOPBACK, Proxy


def test_a_connection_that_is_reset_at_once_does_not_stop_the_proxy():
    with (
        socket.create_server((LOOPBACK, 0)) as target,
        contextlib.closing(Proxy(f"tcp://{LOOPBACK}:{target.getsockname()[1]}", delay_s=0.001)) as proxy,
    ):
        target.settimeout(20)
        address = LOOPBACK, int(proxy.endpoint.rpartition(":")[2])
        with socket.create_connection(address) as aborted:
            aborted.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        with socket.create_connection(address) as client:
            client.sendall(b"hello")
            with target.accept()[0] as served:
                assert served.recv(5) == b"hello"
