"""The client-facing ROUTER socket, which never blocks and never drops silently.

ROUTER_MANDATORY reports an unreachable or slow peer as an error. A reply that cannot be sent is counted. When
the client retries, it is served from the reply cache, or recomputed if it was too large to cache.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Iterator, Sequence

import zmq

from pubsub_cluster.coordinator.transport.send_backlog import SendBacklog
from pubsub_cluster.coordinator.transport.sockets import (
    COPIED_SIZE_BYTES_MAX,
    LAST,
    NOT_LAST,
    bind,
    readable,
    receive,
)
from pubsub_cluster.language.errors import ProtocolError, PubSubError
from pubsub_cluster.language.limits import Limits
from pubsub_cluster.protocol.change_items import parse_change
from pubsub_cluster.protocol.messages import (
    FRAME_SLACK_BYTES,
    Buffer,
    Message,
    Op,
    PublishRequest,
    check_request,
    parse_message,
    parse_publish,
)
from pubsub_cluster.protocol.multipart import (
    REPLIES,
    REPLIES_SIZE_BYTES_MAX,
    REQUESTS_SIZE_BYTES_MAX,
    multipart_frames,
    parse_requests,
)
from pubsub_cluster.system.fault_points import fault_point

SEND_QUEUE_MESSAGES_MAX = 1_000
RECEIVE_QUEUE_MESSAGES_MAX = 32  # per connection; ZeroMQ counts messages, and each may be a full batch
MESSAGES_PER_TURN = 256
TURN_S = 0.002  # bounds receive time per iteration, so that worker results are not delayed
MULTIPART_PEERS_MAX = 4_096


class Frontend:
    """Receives requests and sends replies and notifications.

    Parameters
    ----------
    endpoints : sequence of str
        The private ``ipc://`` endpoint and any configured with `listen`.
    limits : Limits
    """

    def __init__(self, endpoints: Sequence[str], limits: Limits) -> None:
        self._context = zmq.Context()
        self.socket: zmq.Socket[bytes] = self._context.socket(zmq.ROUTER)
        for option, value in (
            (zmq.ROUTER_MANDATORY, 1),
            (zmq.LINGER, 0),
            (zmq.SNDHWM, SEND_QUEUE_MESSAGES_MAX),
            (zmq.RCVHWM, RECEIVE_QUEUE_MESSAGES_MAX),
            (
                zmq.MAXMSGSIZE,
                max(limits.batch_size_bytes_max, REQUESTS_SIZE_BYTES_MAX) + FRAME_SLACK_BYTES,
            ),
        ):
            self.socket.setsockopt(option, value)
        bind(self.socket, endpoints)
        self.dropped_replies = 0
        self._multipart_peers: set[bytes] = set()
        self.unread = SendBacklog()

    def receive(self) -> Iterator[tuple[bytes, Message | PublishRequest | PubSubError]]:
        """Yield validated requests or their errors, for up to `MESSAGES_PER_TURN` messages.

        Also stops after `TURN_S`, including the caller's time. Call only when the socket is readable.
        """
        until_s = time.monotonic() + TURN_S
        for _ in range(MESSAGES_PER_TURN):
            identity, frames = receive(self.socket)
            for request in _requests_of(frames):
                yield identity, request
            if time.monotonic() >= until_s or not readable(self.socket):
                return

    def send(self, identity: bytes, frames: Sequence[Buffer]) -> None:
        """Send a reply, or count it as dropped; the client will retry."""
        try:
            if not self.offer(identity, frames):
                self.dropped_replies += 1
        except ConnectionError:
            self.dropped_replies += 1

    def allow_multipart(self, identity: bytes, on: bool) -> None:
        """Record that a connection accepts multipart replies; only an optimisation."""
        if len(self._multipart_peers) >= MULTIPART_PEERS_MAX:
            self._multipart_peers.clear()
        if on:
            self._multipart_peers.add(identity)

    def send_all(self, answers: Sequence[tuple[bytes, list[Buffer]]]) -> None:
        """Send replies, combining small ones for connections that accept multipart replies."""
        if len(answers) == 1:
            self.send(*answers[0])
            return
        shared: dict[bytes, list[list[Buffer]]] = {}
        free_bytes: dict[bytes, int] = {}
        for identity, frames in answers:
            if identity in self._multipart_peers:
                size_bytes = sum(map(len, frames))
                if size_bytes <= free_bytes.get(identity, REPLIES_SIZE_BYTES_MAX):
                    free_bytes[identity] = free_bytes.get(identity, REPLIES_SIZE_BYTES_MAX) - size_bytes
                    shared.setdefault(identity, []).append(frames)
                    continue
            self.send(identity, frames)
        for identity, several in shared.items():
            self.send(identity, multipart_frames(REPLIES, several) if len(several) > 1 else several[0])

    @fault_point("client.send")
    def offer(self, identity: bytes, frames: Sequence[Buffer]) -> bool:
        """Send a message unless the peer's queue is full; return whether it was sent.

        Raises
        ------
        ConnectionError
            The peer is gone.
        """
        size_bytes = sum(map(len, frames))  # all frames are byte buffers
        unread = self.unread
        if not unread.has_room(identity, size_bytes):
            return False
        send, last, tracker = self.socket.send, frames[-1], None
        try:
            send(identity, NOT_LAST)
            for frame in frames[:-1]:
                send(frame, NOT_LAST, copy=len(frame) < COPIED_SIZE_BYTES_MAX)
            if unread.is_due(identity, size_bytes):  # frames leave in order, so track the last
                followed = zmq.Frame(last, track=True, copy=False, copy_threshold=0)
                tracker = send(followed, LAST, copy=False, track=True)
            else:
                send(last, LAST, copy=len(last) < COPIED_SIZE_BYTES_MAX)
        except zmq.Again:
            return False
        except zmq.ZMQError as error:
            if error.errno == errno.EHOSTUNREACH:
                unread.gone(identity)
                raise ConnectionError("the peer is gone") from error
            raise
        unread.sent(identity, size_bytes, tracker)
        return True

    def close(self) -> None:
        """Close the socket; messages still unsent after 200 ms are dropped."""
        self.socket.close(linger=200)
        self._context.term()


def _requests_of(frames: list[Buffer]) -> list[Message | PublishRequest | PubSubError]:
    """Parse a message into one or more requests."""
    try:
        publish = parse_publish(frames)
        if publish is not None:
            return [publish]
        several = parse_requests(frames)
    except PubSubError as error:
        error.fields.setdefault("request", "")
        return [error.detached()]
    return [_parse_other(frames)] if several is None else [_parse_part(one) for one in several]


def _parse_part(frames: list[Buffer]) -> PublishRequest | PubSubError:
    """Parse one part of a multipart request; only publishes are allowed, to bound its cost."""
    publish = parse_publish(frames)
    if publish is not None:
        return publish
    found = _parse_other(frames)
    if isinstance(found, PubSubError):
        return found
    return ProtocolError(
        "a multipart request may contain only publish requests", seen=found.op, request=found.request
    )


def _parse_other(frames: list[Buffer]) -> Message | PubSubError:
    """Parse a request other than publish; return it or its error."""
    request = ""
    try:
        change = parse_change(frames)
        if change is not None:
            return change
        message = parse_message(frames)
        request = message.request
        if check_request(message) is Op.PUBLISH:  # these two checks diagnose a bad publish
            raise ProtocolError("the header of a publish request cannot be read")
    except PubSubError as error:
        error.fields.setdefault("request", request)
        return error.detached()
    except Exception as error:  # bytes from outside must never stop the loop
        return ProtocolError("the message cannot be read", seen=repr(error), request=request)
    return message
