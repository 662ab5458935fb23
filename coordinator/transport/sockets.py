"""Socket helpers shared by the frontend and backend.

Callers check `readable` first, because the exception from an empty socket costs more than a receive.
"""

from collections.abc import Sequence

import zmq

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.protocol.messages import Buffer
from pubsub_cluster.protocol.tcp import configure_tcp
from pubsub_cluster.system.connection_gate import ConnectionGate, listening_descriptors

# Plain ints: combining pyzmq's flag enums costs more than a send. Socket options are faster as enums.
NOT_LAST = int(zmq.NOBLOCK) | int(zmq.SNDMORE)
LAST = int(zmq.NOBLOCK)
READABLE = int(zmq.POLLIN)
COPIED_SIZE_BYTES_MAX = 1 << 19
"""Smaller frames are copied to be sent: zero-copy has to wake another thread on completion."""
VIEWED_SIZE_BYTES_MIN = 1 << 16


def bind(socket: zmq.Socket[bytes], endpoints: Sequence[str]) -> None:
    """Bind a socket to all endpoints.

    Raises
    ------
    StartError
        An endpoint is in use or unavailable.
    """
    for endpoint in endpoints:
        try:
            configure_tcp(socket, endpoint)
            socket.bind(endpoint)
        except zmq.ZMQError as error:
            raise StartError(
                f"an endpoint cannot be bound: {error}",
                seen=endpoint,
                remedy="Choose another with --listen.",
            ) from error


def check_bindable(endpoint: str) -> None:
    """Raise `StartError` if `bind` would."""
    with zmq.Context() as context, context.socket(zmq.ROUTER) as socket:
        bind(socket, [endpoint])


def bind_gated(socket: zmq.Socket[bytes], endpoints: Sequence[str]) -> ConnectionGate:
    """Like `bind`, but limit the number of connections. Close the gate before the socket."""
    before = listening_descriptors()
    bind(socket, endpoints)
    return ConnectionGate(listening_descriptors() - before)


def readable(socket: zmq.Socket[bytes]) -> bool:
    """Return whether a message has arrived."""
    return int(socket.getsockopt(zmq.EVENTS)) & READABLE != 0


def receive(socket: zmq.Socket[bytes]) -> tuple[bytes, list[Buffer], zmq.Frame]:
    """Return a waiting message's routing id, its frames (large ones as views) and a frame for metadata."""
    frame = socket.recv(LAST, copy=False)
    identity = frame.bytes
    frames: list[Buffer] = []
    while frame.more:
        frame = socket.recv(LAST, copy=False)
        frames.append(frame.bytes if len(frame) < VIEWED_SIZE_BYTES_MIN else frame.buffer)
    return identity, frames, frame
