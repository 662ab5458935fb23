"""The TCP options of both ends of a connection."""

from typing import Any

KEEPALIVE_IDLE_S = 60
KEEPALIVE_INTERVAL_S = 10
KEEPALIVE_PROBES = 6


def configure_tcp(socket: Any, endpoint: str) -> None:
    """Prepare a ZeroMQ socket to bind or connect to `endpoint`. Other transports ignore these options."""
    # Only for IPv6 literals: `localhost` would resolve to ::1, and `*` would open more addresses.
    socket.ipv6 = int(str(endpoint).startswith("tcp://["))
    # Frees the connections of vanished hosts, and keeps idle ones open through NAT.
    socket.tcp_keepalive = 1
    socket.tcp_keepalive_idle = KEEPALIVE_IDLE_S
    socket.tcp_keepalive_intvl = KEEPALIVE_INTERVAL_S
    socket.tcp_keepalive_cnt = KEEPALIVE_PROBES
