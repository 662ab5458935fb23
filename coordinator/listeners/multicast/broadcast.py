"""Multicast transport: a shared-memory ring for local readers and ZeroMQ messages for the rest.

Both use one XPUB socket. Ring readers subscribe to a group's *wake* topic and receive positions; other
readers subscribe to its *whole* topic and receive the records. The socket also reports subscriptions (see
`membership`). Sending never blocks: a slow subscriber misses messages and detects the gap in the sequence
numbers. A missed wake-up is covered by the next one.
"""

from collections.abc import Iterator, Sequence

import zmq

from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.coordinator.transport.sockets import LAST, NOT_LAST, bind_gated
from pubsub_cluster.protocol.multicast import is_whole_topic, mark_topic, token_of, wake_topic, whole_topic
from pubsub_cluster.shm.buffers.broadcast_ring import BroadcastRing
from pubsub_cluster.system.connection_gate import ConnectionGate

QUEUED_MESSAGES_MAX = 256
MESSAGE_SIZE_BYTES_MAX = 256 << 10
"""Largest record sent as a message. Stalled subscribers share at most 64 MiB of queued data."""
SUBSCRIPTION_SIZE_BYTES_MAX = 256
EVENTS_PER_TURN_MAX = 4_096
_SUBSCRIBED = 1


class Broadcast:
    """The XPUB socket and ring buffer that carry multicast records.

    Parameters
    ----------
    endpoint : str
        Where to bind.
    ring : BroadcastRing
    run_id : bytes
        Identifies this run of the coordinator. It is in every topic to exclude stale subscribers.

    Attributes
    ----------
    endpoint : str
        Endpoint for local connections.
    record_count, message_count : int
        Records and socket messages sent since start-up.
    """

    def __init__(self, endpoint: str, ring: BroadcastRing, run_id: bytes) -> None:
        self.ring = ring
        self.run_id = run_id
        self._context = zmq.Context()
        self.socket: zmq.Socket[bytes] = self._context.socket(zmq.XPUB)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.setsockopt(zmq.SNDHWM, QUEUED_MESSAGES_MAX)
        self.socket.setsockopt(zmq.MAXMSGSIZE, SUBSCRIPTION_SIZE_BYTES_MAX)
        self._gate: ConnectionGate | None = None
        try:
            self._gate = bind_gated(self.socket, [endpoint])
        except BaseException:
            self.close()
            raise
        self.endpoint = endpoint
        self._whole: set[bytes] = set()  # whole topics with subscribers
        self._due: dict[tuple[int, int], None] = {}  # groups that are to be woken
        self.record_count = 0
        self.message_count = 0

    def subscriptions(self) -> Iterator[tuple[bytes, bool]]:
        """Yield the tokens subscribed (True) or unsubscribed (False) since the last call."""
        for _ in range(EVENTS_PER_TURN_MAX):
            try:
                event = self.socket.recv(zmq.NOBLOCK)
            except zmq.Again:
                return
            is_on, topic = event[:1] == bytes([_SUBSCRIBED]), event[1:]
            token = token_of(topic)
            if token is not None:
                yield token, is_on
            elif is_whole_topic(topic):
                (self._whole.add if is_on else self._whole.discard)(topic)

    def send(self, pieces: Sequence[bytes], generation: int, group: int) -> None:
        """Send a record to a group; readers of the ring are woken by `wake`.

        Raises
        ------
        LimitError
            It is too large; nothing is sent.
        """
        topic = whole_topic(self.run_id, generation, group)
        size_bytes = sum(map(len, pieces))
        if topic in self._whole and size_bytes > MESSAGE_SIZE_BYTES_MAX:
            raise LimitError(
                "the multicast message is too large",
                seen=size_bytes,
                limit=MESSAGE_SIZE_BYTES_MAX,
                limit_name="MESSAGE_SIZE_BYTES_MAX",
            )
        self.ring.write(pieces, generation, group)
        self.record_count += 1
        self._due[generation, group] = None
        if topic in self._whole:
            self._publish(topic, b"".join(pieces))

    def wake(self) -> None:
        """Send one wake-up to each group that has new records."""
        if not self._due:
            return
        position = self.ring.position.to_bytes(8, "little")
        for generation, group in self._due:
            self._publish(wake_topic(self.run_id, generation, group), position)
        self._due.clear()

    def mark(self) -> int:
        """Send the ring's position behind all earlier records, and return it."""
        self._publish(mark_topic(self.run_id), self.ring.position.to_bytes(8, "little"))
        return self.ring.position

    def close(self) -> None:
        """Close the socket and remove the ring."""
        if self._gate is not None:
            self._gate.close()
        self.socket.close(linger=0)
        self._context.term()
        self.ring.close()

    def _publish(self, topic: bytes, body: bytes) -> None:
        self.message_count += 1
        self.socket.send(topic, NOT_LAST)
        self.socket.send(body, LAST)
