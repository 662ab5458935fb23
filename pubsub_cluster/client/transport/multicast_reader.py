"""Receives multicast records (`protocol.multicast`) for the groups of this client's owners.

By default, records are read from the shared-memory ring, and PUB/SUB messages carry only its write position.
On request, the messages carry the records.
"""

import logging
from collections.abc import Mapping
from typing import Any

import zmq

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.client.transport.ring_reader import RingReader
from pubsub_cluster.protocol.multicast import (
    RECORD_SIZE_BYTES_MAX,
    RUN_ID_SIZE_BYTES,
    MulticastRecord,
    is_whole_topic,
    mark_topic,
    token_topic,
    wake_topic,
    whole_topic,
)

MESSAGES_QUEUED_MAX = 1_000
MESSAGES_PER_TURN_MAX = 1_024
DELIVERY_MODES = ("auto", "pubsub", "unicast")
"""Values of `notified_by`: the ring where possible and otherwise unicast, PUB/SUB multicast, or unicast."""
EVENTS, READABLE = int(zmq.EVENTS), int(zmq.POLLIN)
log = logging.getLogger("pubsub_cluster.client")


class MulticastReader:
    """Reads the multicast records of one run of the coordinator.

    Parameters
    ----------
    context : zmq.Context
    facts : mapping
        ``records`` in the reply to ``listen``.
    way : {"auto", "pubsub"}

    Attributes
    ----------
    ring : RingReader or None
        None: records come as messages, or not at all.
    takes_messages : bool
    position : int
        The highest ring position that a message has named. Earlier messages have arrived or are lost.
    message_count : int

    Raises
    ------
    ProtocolError
        `facts` is malformed.
    """

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], facts: Mapping[str, Any], way: str) -> None:
        self.facts = dict(facts)
        self.ring: RingReader | None = None
        self.takes_messages = way == "pubsub"
        self.position = self.message_count = 0
        if not self.takes_messages:
            try:
                self.ring = RingReader(facts["ring"])
            except OSError as error:
                log.info("cannot map the broadcast ring, falling back to unicast: %s", error)
        self.socket: zmq.Socket[bytes] = context.socket(zmq.SUB)
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.setsockopt(zmq.RCVHWM, MESSAGES_QUEUED_MAX)
        self.socket.setsockopt(zmq.MAXMSGSIZE, RECORD_SIZE_BYTES_MAX)
        try:
            self._run_id = bytes.fromhex(facts["topics"])
            if len(self._run_id) != RUN_ID_SIZE_BYTES:
                raise ValueError(f"{len(self._run_id)} bytes")
            if self.takes_messages:
                self.socket.setsockopt(zmq.SUBSCRIBE, mark_topic(self._run_id))
            self.socket.connect(facts["endpoint"])
        except (zmq.ZMQError, KeyError, TypeError, ValueError) as error:
            self.close()
            raise ProtocolError("the cluster sent an invalid multicast address", seen=repr(error)) from None
        self._topics: dict[int, set[bytes]] = {}  # by generation, the token's topic among them
        self._wanted: dict[int, set[tuple[int, int]]] = {}

    def join(self, invitation: Mapping[str, Any]) -> None:
        """Subscribe to the groups' topics, then to a token topic as confirmation.

        The previous generation's topics are kept, because it stays active until the cutover.

        Raises
        ------
        ProtocolError
            The invitation is malformed.
        """
        try:
            generation, groups = int(invitation["generation"]), [int(one) for one in invitation["groups"]]
            token = token_topic(bytes.fromhex(invitation["token"]))
        except (KeyError, TypeError, ValueError) as error:
            raise ProtocolError(
                "a multicast invitation has a missing or invalid field", seen=repr(error)
            ) from None
        if self.ring is None and not self.takes_messages:
            return  # the socket drops bursts that unicast would deliver
        topic = whole_topic if self.takes_messages else wake_topic
        before = self._topics.get(generation, set())
        topics = {topic(self._run_id, generation, group) for group in groups}
        for one in topics - before:
            self.socket.setsockopt(zmq.SUBSCRIBE, one)
        self.socket.setsockopt(zmq.SUBSCRIBE, token)
        older = sorted(number for number in self._topics if number < generation)
        outdated = [self._topics.pop(number) for number in older[:-1]]
        for one in set().union(before - topics, *outdated):
            self.socket.setsockopt(zmq.UNSUBSCRIBE, one)
        for number in older[:-1]:
            del self._wanted[number]
        self._topics[generation] = topics | {token}
        self._wanted[generation] = {(generation, group) for group in groups}

    @property
    def readable(self) -> bool:
        """True when `receive` has something to take in."""
        return int(self.socket.getsockopt(EVENTS)) & READABLE != 0

    @property
    def overrun_count(self) -> int:
        """How often records in the ring were overwritten before they were read."""
        return 0 if self.ring is None else self.ring.lapped_count

    def receive(self) -> list[MulticastRecord]:
        """Return the records that have come."""
        bodies: list[bytes] = []
        for _ in range(MESSAGES_PER_TURN_MAX):
            if not self.readable:
                break
            topic, body = self.socket.recv_multipart(zmq.NOBLOCK)
            self.message_count += 1
            if is_whole_topic(topic):
                bodies.append(body)
            else:
                self.position = max(self.position, int.from_bytes(body, "little"))
        if self.ring is not None:
            bodies += self.ring.read(self.position, frozenset().union(*self._wanted.values()))
        return [MulticastRecord(body) for body in bodies]

    def reconnect(self) -> None:
        """Replace the connection, so that no message from the old one can arrive any more."""
        self.socket.disconnect(self.facts["endpoint"])
        self.socket.connect(self.facts["endpoint"])

    def close(self) -> None:
        """Close the socket and the ring."""
        self.socket.close(linger=0)
        if self.ring is not None:
            self.ring.close()
