"""The ROUTER sockets, local and TCP, on which the coordinator serves its clients.

Sending never blocks, because one slow client would hold up all others. Nor does it drop a message silently:
with ROUTER_MANDATORY, ZeroMQ reports an unreachable or slow peer as an error. A reply that cannot be sent is
counted, and `hello` tells the client. The client's retry is served from the reply cache, or else recomputed.
"""

import errno
import time
from collections.abc import Callable, Iterator, Sequence

import msgspec
import zmq
from zmq.utils import z85

from pubsub_cluster.base.errors import ProtocolError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.coordinator.transport.connections import Connections
from pubsub_cluster.coordinator.transport.peers import (
    KEY,
    LOCAL,
    OPEN_TCP,
    TOKEN,
    identity_of,
    split_identity,
    take_local_credential,
    take_open_credential,
)
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.coordinator.transport.send_backlog import SendBacklog
from pubsub_cluster.coordinator.transport.sockets import (
    COPIED_SIZE_BYTES_MAX,
    LAST,
    NOT_LAST,
    bind_gated,
    readable,
    receive,
)
from pubsub_cluster.protocol.change_items import parse_change
from pubsub_cluster.protocol.messages import (
    MAGIC,
    REPLY_FRAME_SIZE_BYTES_MAX,
    Buffer,
    Message,
    Op,
    PublishRequest,
    parse_message,
    parse_publish,
)
from pubsub_cluster.protocol.multipart import (
    REPLIES,
    REPLIES_SIZE_BYTES_MAX,
    frame_size_bytes_max,
    packed_multipart_frames,
    parse_requests,
)
from pubsub_cluster.system.connection_gate import ConnectionGate
from pubsub_cluster.system.fault_points import fault_point

SEND_QUEUE_MESSAGES_MAX = 1_000
RECEIVE_QUEUE_MESSAGES_MAX = 32  # per connection; ZeroMQ counts messages, and each may be a full batch
MESSAGES_PER_TURN = 256
TURN_S = 0.002  # bounds receive time per iteration, so that worker results are not delayed
MULTIPART_PEERS_MAX = 4_096
_CONSUMERS_STARTS = b'{"op":"receive",', b'{"op":"settle",'
HANDSHAKES_PER_TURN = 64


class _Replies(msgspec.Struct):
    """A multipart message (`protocol.multipart`) of replies whose buffers are packed already."""

    headers: list[Buffer]
    sizes: list[tuple[int, ...]]
    bodies: list[Buffer]
    size_bytes: int

    def frames(self) -> list[Buffer]:
        return packed_multipart_frames(REPLIES, self.headers, self.sizes, self.bodies)


class Frontend:
    """Receives requests and sends replies and notifications.

    Parameters
    ----------
    endpoints : sequence of str
        The private ``ipc://`` endpoint.
    limits : Limits
    is_valid : callable
        Returns whether a credential (see `peers`) may still be sent notifications.
    """

    def __init__(
        self, endpoints: Sequence[str], limits: Limits, is_valid: Callable[[bytes], bool] = bool
    ) -> None:
        self._limits, self._is_valid = limits, is_valid
        self.socket = _router(limits)
        self._gate = bind_gated(self.socket, endpoints)
        self._tcp_gate: ConnectionGate | None = None
        self.sockets = [self.socket]  # to poll
        self._socket_of = {LOCAL: self.socket, TOKEN: self.socket}  # by kind of credential
        self._tcp: zmq.Socket[bytes] | None = None
        self._keys: KeyChecker | None = None
        self.dropped_replies = 0
        self._multipart_peers: set[bytes] = set()
        self.unread = SendBacklog()
        self.connections = Connections()

    def listen(
        self, endpoint: str, server_key: bytes | None, admit_key: Callable[[bytes, str], bool]
    ) -> None:
        """Bind the TCP port, with CURVE if there is a key, and drop earlier TCP connections.

        Raises
        ------
        StartError
            The port is in use.
        """
        self._close_tcp(linger_ms=0)
        self._tcp = socket = _router(self._limits)
        if server_key is not None:
            self._keys = KeyChecker(socket.context, admit_key)
            self.sockets.append(self._keys.socket)
            socket.setsockopt(zmq.CURVE_SERVER, 1)
            socket.setsockopt(zmq.CURVE_SECRETKEY, server_key)
            socket.setsockopt(zmq.ZAP_DOMAIN, b"pubsub-cluster")
        self._tcp_gate = bind_gated(socket, [endpoint])
        self._socket_of[OPEN_TCP if server_key is None else KEY] = socket
        self.sockets.append(socket)

    def receive(
        self, socket: zmq.Socket[bytes]
    ) -> Iterator[tuple[bytes, Message | PublishRequest | PubSubError]]:
        """Yield parsed requests or their errors, for up to `MESSAGES_PER_TURN` messages.

        Also stops after `TURN_S`, including the caller's time. Call only when the socket is readable.
        """
        if self._keys is not None and socket is self._keys.socket:
            self._keys.answer()
            return
        until_s = time.monotonic() + TURN_S
        for _ in range(MESSAGES_PER_TURN):
            route, frames, last = receive(socket)
            if socket is self.socket:
                credential = LOCAL if frames and frames[0] == MAGIC else take_local_credential(frames)
            elif self._keys is None:
                credential = take_open_credential(frames)
            else:
                credential = KEY + str(last["User-Id"]).encode()
            identity = identity_of(credential, route)
            for request in _requests_of(frames):
                yield identity, request
            if time.monotonic() >= until_s or not readable(socket):
                return

    def send(self, identity: bytes, frames: Sequence[Buffer]) -> None:
        """Send a reply, or count it as dropped; the client will retry."""
        try:
            if not self._transmit(identity, frames):
                self.dropped_replies += 1
        except ConnectionError:
            self.dropped_replies += 1

    def allow_multipart(self, identity: bytes, on: bool) -> None:
        """Record that a connection accepts multipart replies; only an optimisation."""
        if len(self._multipart_peers) >= MULTIPART_PEERS_MAX:
            self._multipart_peers.clear()
        if on:
            self._multipart_peers.add(identity)

    def send_all(self, answers: Sequence[tuple[bytes, str, Reply]]) -> None:
        """Send the replies to publish requests, each given with its connection and request id.

        Where the connection accepts that, buffers stay packed and small replies share a message.
        """
        messages: dict[bytes, _Replies] = {}
        for identity, request, reply in answers:
            body = reply.buffers[0] if reply.members else b""
            if identity not in self._multipart_peers or len(body) > REPLY_FRAME_SIZE_BYTES_MAX:
                self.send(identity, reply.frames(request))
                continue
            header, message = reply.header(request), messages.get(identity)
            size_bytes = len(header) + len(body)
            if message is not None and message.size_bytes + size_bytes <= REPLIES_SIZE_BYTES_MAX:
                message.headers.append(header)
                message.sizes.append(reply.sizes)
                message.bodies.append(body)
                message.size_bytes += size_bytes
                continue
            if message is not None:
                self.send(identity, message.frames())
            messages[identity] = _Replies([header], [reply.sizes], [body], size_bytes)
        for identity, message in messages.items():
            self.send(identity, message.frames())

    def offer(self, identity: bytes, frames: Sequence[Buffer]) -> bool:
        """Send a notification unless the peer's queue is full; return whether it was sent.

        Raises
        ------
        ConnectionError
            The peer is gone, or its credential was revoked.
        """
        if not self._is_valid(split_identity(identity)[0]):
            raise ConnectionError("the peer has lost its rights")
        return self._transmit(identity, frames)

    @fault_point("client.send")
    def _transmit(self, identity: bytes, frames: Sequence[Buffer]) -> bool:
        credential, route = split_identity(identity)
        socket = self._socket_of[credential[:1]]
        if socket not in self.sockets:
            raise ConnectionError("the peer's port was closed")
        size_bytes = sum(map(len, frames))  # all frames are byte buffers
        unread = self.unread
        if not unread.has_room(identity, size_bytes):
            self.connections.note_loss(identity)
            return False
        send, last, tracker = socket.send, frames[-1], None
        try:
            send(route, NOT_LAST)
            for frame in frames[:-1]:
                send(frame, NOT_LAST, copy=len(frame) < COPIED_SIZE_BYTES_MAX)
            if unread.is_due(identity, size_bytes):  # frames leave in order, so track the last
                followed = zmq.Frame(last, track=True, copy=False, copy_threshold=0)
                tracker = send(followed, LAST, copy=False, track=True)
            else:
                send(last, LAST, copy=len(last) < COPIED_SIZE_BYTES_MAX)
        except zmq.Again:
            self.connections.note_loss(identity)
            return False
        except zmq.ZMQError as error:
            if error.errno == errno.EHOSTUNREACH:
                unread.gone(identity)
                raise ConnectionError("the peer is gone") from error
            raise
        unread.sent(identity, size_bytes, tracker)
        return True

    def close(self) -> None:
        """Close the sockets; messages still unsent after 200 ms are dropped."""
        self._close_tcp(linger_ms=200)
        self._gate.close()
        self.socket.context.destroy(linger=200)

    def _close_tcp(self, linger_ms: int) -> None:
        if self._tcp_gate is not None:
            self._tcp_gate.close()
        if self._tcp is not None:
            self._tcp.context.destroy(linger=linger_ms)
        self._tcp = self._keys = None
        self.sockets = [self.socket]


def _router(limits: Limits) -> zmq.Socket[bytes]:
    """Return a socket in a context of its own: only ending the context waits until its port is free."""
    socket: zmq.Socket[bytes] = zmq.Context().socket(zmq.ROUTER)
    for option, value in (
        (zmq.ROUTER_MANDATORY, 1),
        (zmq.LINGER, 0),
        (zmq.SNDHWM, SEND_QUEUE_MESSAGES_MAX),
        (zmq.RCVHWM, RECEIVE_QUEUE_MESSAGES_MAX),
        (zmq.MAXMSGSIZE, frame_size_bytes_max(limits.batch_size_bytes_max)),
    ):
        socket.setsockopt(option, value)
    return socket


def _requests_of(frames: list[Buffer]) -> list[Message | PublishRequest | PubSubError]:
    """Parse a message into one or more requests."""
    # Each decoder that fails costs more than the one that succeeds.
    if len(frames) == 2 and type(frames[1]) is bytes and frames[1].startswith(_CONSUMERS_STARTS):
        return [_parse_other(frames, may_be_change=False)]
    try:
        publish = parse_publish(frames)
        if publish is not None:
            return [publish]
        several = parse_requests(frames)
    except PubSubError as error:
        error.fields.setdefault("request", "")
        return [error.detached()]
    return [_parse_other(frames)] if several is None else [_parse_part(one) for one in several]


def _parse_part(frames: list[Buffer]) -> Message | PublishRequest | PubSubError:
    """Parse one part of a multipart request; only publishes are allowed, to bound its cost."""
    publish = parse_publish(frames)
    if publish is not None:
        return publish
    found = _parse_other(frames)
    if isinstance(found, PubSubError) or found.op == Op.PUBLISH:  # the router says what is wrong with it
        return found
    return ProtocolError(
        "a multipart request may contain only publish requests", seen=found.op, request=found.request
    )


def _parse_other(frames: list[Buffer], may_be_change: bool = True) -> Message | PubSubError:
    """Parse a request other than publish; return it or its error."""
    try:
        return (may_be_change and parse_change(frames)) or parse_message(frames)
    except PubSubError as error:
        error.fields.setdefault("request", "")
        return error.detached()
    except Exception as error:  # bytes from outside must never stop the loop
        return ProtocolError("the message cannot be read", seen=repr(error), request="")


class KeyChecker:
    """Answers libzmq's question whether a CURVE key may connect (ZAP, https://rfc.zeromq.org/spec/27/).

    It runs in the poll loop, so it always sees the current accounts. ``admit(public_key, address)`` decides.
    The key becomes the ``User-Id`` of the connection's messages.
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
