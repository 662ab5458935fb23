"""The client's sockets: a reopenable DEALER for requests and an optional SUB for multicast.

Only `wait` blocks, with a timeout. A message is dropped if the send queue is full. `connection` resends
unanswered requests, so a full queue and a lost connection are handled alike.
"""

from __future__ import annotations

import errno
import os
import select
import time
from collections.abc import Mapping, Sequence
from typing import Any

import zmq

from pubsub_cluster.client.transport.credentials import NO_LOGIN, Login
from pubsub_cluster.client.transport.multicast_reader import MulticastReader
from pubsub_cluster.language.errors import AuthenticationError, CallerError
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX, Buffer
from pubsub_cluster.protocol.multicast import Record
from pubsub_cluster.protocol.tcp import configure_tcp

QUEUED_MESSAGES_MAX = 1_000
# Plain numbers: combining pyzmq's flags costs more than sending a frame.
NOT_LAST = int(zmq.NOBLOCK) | int(zmq.SNDMORE)
LAST = int(zmq.NOBLOCK)
EVENTS, READABLE = int(zmq.EVENTS), int(zmq.POLLIN)
HANDSHAKE_REFUSED = zmq.EVENT_HANDSHAKE_FAILED_AUTH | zmq.EVENT_HANDSHAKE_FAILED_PROTOCOL
SELECT_DESCRIPTORS_MAX = 1_024
COPIED_SIZE_BYTES_MAX = 1 << 19
"""Smaller frames are copied: zero-copy sends have to notify another thread on completion."""


class Transport:
    """A ZeroMQ connection to the coordinator's client socket.

    Parameters
    ----------
    endpoint : str
        ``ipc://...`` or ``tcp://...``. Connecting succeeds whether or not anything listens there.
    login : Login

    Raises
    ------
    CallerError
        `endpoint` is invalid.
    """

    def __init__(self, endpoint: str, login: Login = NO_LOGIN) -> None:
        self._login = login
        self._monitor: zmq.Socket[bytes] | None = None
        self._endpoint = endpoint
        self._context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
        try:
            self._socket = self._open()
        except CallerError:
            self._context.term()
            raise
        self.unsent_count = 0
        self.records: MulticastReader | None = None
        self._both: select.epoll | None = None

    def open_records(self, facts: Mapping[str, Any], way: str) -> bool:
        """Open the multicast reader, replacing an outdated one; return whether a new one was opened.

        Raises
        ------
        ProtocolError
            `facts` is malformed.
        """
        if self.records is not None and self.records.facts == facts:
            return False
        self._close_records()
        self.records = MulticastReader(self._context, facts, way)
        self._watch_both()
        return True

    def reopen(self) -> None:
        """Reconnect, discarding all queued messages."""
        self._close(self._socket)
        self._socket = self._open()
        if self.records is not None:
            self._watch_both()

    def send(self, frames: Sequence[Buffer]) -> None:
        """Queue a message; large buffers are not copied and must not change before their answer."""
        try:
            if self._login.frame is not None:
                self._socket.send(self._login.frame, NOT_LAST)
            for frame in frames[:-1]:
                self._socket.send(frame, NOT_LAST, copy=memoryview(frame).nbytes < COPIED_SIZE_BYTES_MAX)
            self._socket.send(frames[-1], LAST, copy=memoryview(frames[-1]).nbytes < COPIED_SIZE_BYTES_MAX)
        except zmq.Again:
            self.unsent_count += 1

    def wait(self, timeout_s: float) -> bool:
        """Wait at most `timeout_s` for a message; return whether one arrived.

        Avoids ZeroMQ's `poll`, which has millisecond resolution and costs more than a receive.
        """
        end_s = time.monotonic() + timeout_s
        while not self.readable:
            left_s = end_s - time.monotonic()
            if left_s <= 0.0:
                return False
            wait_for([self.descriptor], left_s)
        return True

    @property
    def descriptor(self) -> int:
        """An edge-triggered descriptor that is readable when a socket's state may have changed."""
        return self._descriptor if self._both is None else self._both.fileno()

    def receive(self) -> list[bytes] | None:
        """Return the next message, or None when none has arrived."""
        return self._socket.recv_multipart(flags=LAST) if self._has_message() else None

    def receive_records(self) -> list[Record]:
        """Return the records that have come."""
        return [] if self.records is None or not self.records.readable else self.records.receive()

    def close(self) -> None:
        """Close the sockets at once."""
        self._close_records()
        self._close(self._socket)
        self._context.term()

    @property
    def readable(self) -> bool:
        """True when a message or a record has arrived."""
        return self._has_message() or (self.records is not None and self.records.readable)

    def refusal(self) -> AuthenticationError | None:
        """Return the error if the cluster has refused this socket's handshake."""
        if self._monitor is None or not self._monitor.poll(0):
            return None
        return AuthenticationError(
            "the cluster does not accept this key" if self._login.options else "the cluster requires a key",
            seen=self._endpoint,
            remedy="Give the output of `pubsub-cluster account add --json` (--credentials FILE).",
        )

    def _close(self, socket: zmq.Socket[bytes]) -> None:
        if self._monitor is not None:
            socket.disable_monitor()
            self._monitor.close(linger=0)
        socket.close(linger=0)

    def _has_message(self) -> bool:
        return int(self._socket.getsockopt(EVENTS)) & READABLE != 0

    def _watch_both(self) -> None:
        """Combine both sockets' descriptors into one epoll descriptor."""
        assert self.records is not None
        if self._both is not None:
            self._both.close()
        self._both = select.epoll(2)
        for descriptor in (self._descriptor, int(self.records.socket.getsockopt(zmq.FD))):
            self._both.register(descriptor, select.EPOLLIN)

    def _close_records(self) -> None:
        if self.records is not None and self._both is not None:
            self._both.close()
            self.records.close()
        self.records = self._both = None

    def _open(self) -> zmq.Socket[bytes]:
        socket: zmq.Socket[bytes] = self._context.socket(zmq.DEALER)
        socket.setsockopt(zmq.LINGER, 0)
        socket.setsockopt(zmq.SNDHWM, QUEUED_MESSAGES_MAX)
        socket.setsockopt(zmq.RCVHWM, QUEUED_MESSAGES_MAX)
        socket.setsockopt(zmq.MAXMSGSIZE, REPLY_FRAME_SIZE_BYTES_MAX)
        for option, key in self._login.options.items():
            socket.setsockopt(option, key)
        if self._login.options:  # unguessable, so that no other client can take it over after a disconnect
            socket.setsockopt(zmq.ROUTING_ID, os.urandom(16).hex().encode())
        if str(self._endpoint).startswith("tcp://"):
            address = f"inproc://monitor-{os.urandom(8).hex()}"
            socket.monitor(address, HANDSHAKE_REFUSED)
            self._monitor = self._context.socket(zmq.PAIR)
            self._monitor.setsockopt(zmq.RCVHWM, 0)  # a full monitor would block the I/O thread
            self._monitor.connect(address)
        try:
            configure_tcp(socket, self._endpoint)
            socket.connect(self._endpoint)
        except (zmq.ZMQError, TypeError) as error:
            self._close(socket)
            raise CallerError(
                f"invalid endpoint: {error}",
                seen=self._endpoint,
                remedy="Write ipc:///path/to/client.sock or tcp://host:port; `start` and `status` print it.",
            ) from None
        self._descriptor = int(socket.getsockopt(zmq.FD))
        return socket


def wait_for(descriptors: list[int], timeout_s: float) -> list[int]:
    """Wait for readable descriptors and return them; exact to the microsecond where `select` applies."""
    timeout_s = max(timeout_s, 0.0)
    if max(descriptors) >= SELECT_DESCRIPTORS_MAX:
        poller = select.poll()
        for descriptor in descriptors:
            poller.register(descriptor, select.POLLIN)
        return [descriptor for descriptor, _ in poller.poll(timeout_s * 1_000)]  # rounded up
    try:
        return select.select(descriptors, (), (), timeout_s)[0]
    except OSError as error:
        if error.errno != errno.EBADF:  # another thread may have replaced the socket
            raise
        return []
