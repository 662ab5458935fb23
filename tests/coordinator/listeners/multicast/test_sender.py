"""Under joins, regrouping and broken connections, each notification arrives once or is counted as lost.

The coordinator's side is real except for its sockets: pushes and records wait in separate queues per
connection, which are read late and in any order. A connection's subscriptions may break before the
coordinator notices; the listener must count what was sent meanwhile. A listener that had not joined may get
both a push and a record, and recognises the duplicate by its sequence.
"""

from collections import deque
from typing import Any

import numpy as np
import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from pubsub_cluster.client.notifications import (
    head_of,
    notifications_from_bulk,
    notifications_from_push,
    notifications_from_record,
)
from pubsub_cluster.client.transport.ordering import ReorderBuffer
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.multicast.membership import (
    INVITE_AFTER_S,
    JOIN_S_MAX,
    GroupGeneration,
)
from pubsub_cluster.coordinator.listeners.multicast.sender import Multicast
from pubsub_cluster.protocol.messages import Message, parse_message
from pubsub_cluster.protocol.multicast import MulticastRecord
from tests.support.dispatched_rows import Rows, merged_of
from tests.support.scale import scaled

OWNERS, CONNECTIONS, GROUPS = 4, 3, 3
ROWS_OF_OWNER = 2
"""A gap is given up when all has been read: then it is a loss, and no haste of the reader."""
CONNECTION = st.integers(0, CONNECTIONS - 1)
OWNER = st.integers(0, OWNERS - 1)
EVENTS = st.lists(
    st.tuples(st.sets(st.integers(0, OWNERS * ROWS_OF_OWNER - 1)), st.integers(-1, GROUPS)),
    min_size=1,
    max_size=3,
)
EventKey = tuple[str, int]  # batch, event


class Ring:
    """A ring that no reader maps."""

    def __init__(self) -> None:
        self.facts: dict[str, Any] = {}


class Wire:
    """Replaces the socket and the ring: records go to the current subscribers."""

    endpoint = "ipc://none"
    record_count = message_count = 0
    socket = None

    def __init__(self, peers: list[Peer]) -> None:
        self.ring = Ring()
        self._ears = peers

    def send(self, pieces: list[bytes], generation: int, group: int) -> None:
        for peer in self._ears:
            has_subscribed = (generation, group) in peer.topics.get(generation, ())
            if has_subscribed and not peer.broken:
                peer.records.append(b"".join(pieces))

    def wake(self) -> None:
        """Do nothing; readers poll."""


class Peer:
    """A connection: its queued messages, its subscriptions and what its listeners have received."""

    def __init__(self, number: int) -> None:
        self.identity = b"c%d" % number
        self.pushes: deque[Message] = deque()
        self.records: deque[bytes] = deque()
        self.topics: dict[int, set[tuple[int, int]]] = {}
        self.tokens: dict[int, bytes] = {}
        self.broken = self.noticed = self.is_full = False
        self.may_lose = False  # once it has been broken or full
        self.orderings: dict[str, ReorderBuffer] = {}
        self.numbers: dict[int, str] = {}
        self.begun: dict[str, int] = {}
        self.received: dict[str, list[tuple[EventKey, int]]] = {}
        self.expected: dict[str, list[EventKey]] = {}

    def take(self, owner: str, ready: list[Any]) -> None:
        self.received[owner] += [((one.batch_id, one.event_index), one.dropped) for one in ready]


class DeliveryMachine(RuleBasedStateMachine):
    """Publishes while listeners, groups and connections change."""

    def __init__(self) -> None:
        super().__init__()
        self.peers = [Peer(number) for number in range(CONNECTIONS)]
        wire: Any = Wire(self.peers)
        self.multicast = Multicast(self.send, lambda _run_id: wire)
        self.dispatcher = Dispatcher(self.send, self.multicast)
        self.catalogue: Any = Rows([row // ROWS_OF_OWNER for row in range(OWNERS * ROWS_OF_OWNER)])
        self.now_s = 0.0
        self.batches = self.generations = 0

    @initialize(groups=st.lists(st.sets(st.integers(0, OWNERS), min_size=1), min_size=1, max_size=GROUPS))
    def begin(self, groups: list[set[int]]) -> None:
        """Start with some joined listeners."""
        for connection, owner in ((0, 0), (1, 0), (1, 1), (2, 1), (2, 2)):
            self.listen(connection, owner)
        self.settle()
        self.regroup(groups)
        self.settle()

    @rule()
    def settle(self) -> None:
        """Let every connection join its current groups."""
        self.time_passes(INVITE_AFTER_S)
        for peer in self.peers:
            self.read_pushes(self.peers.index(peer), len(peer.pushes))
        self.time_passes(0.0)

    def send(self, identity: bytes, frames: list[Any]) -> bool:
        peer = self.peers[int(identity[1:])]
        if not peer.is_full:
            peer.pushes.append(parse_message(frames))
        return not peer.is_full

    @rule(connection=CONNECTION, owner=OWNER)
    def listen(self, connection: int, owner: int) -> None:
        peer, name = self.peers[connection], f"o{owner}"
        if name in peer.orderings:
            return
        reply = self.dispatcher.listen(
            peer.identity, name, self.now_s, connection > 0, takes_bulk=connection != 1
        )
        peer.orderings[name] = ReorderBuffer(has_two_paths=connection > 0)
        peer.received[name], peer.expected[name], peer.begun[name] = [], [], reply["sequence"]
        peer.numbers[reply["number"]] = name
        peer.take(name, peer.orderings[name].begin(reply["number"], reply["sequence"]))

    @rule(connection=CONNECTION, owner=OWNER)
    def unlisten(self, connection: int, owner: int) -> None:
        peer, name = self.peers[connection], f"o{owner}"
        if name in peer.orderings:
            self.dispatcher.unlisten(peer.identity, name)
            self.hear_all(peer)
            self.check(peer, name)
            del peer.orderings[name]
            peer.numbers = {number: one for number, one in peer.numbers.items() if one != name}

    @rule(events=EVENTS, threshold=st.sampled_from([0.0, 0.5, 1.0, None]))
    def publish(self, events: list[tuple[set[int], int]], threshold: float) -> None:
        self.multicast.threshold = threshold
        self.batches += 1
        batch_id = f"b{self.batches}"
        groups = [group for _, group in events]
        for event_idx, (rows, _) in enumerate(events):
            for owner in sorted({row // ROWS_OF_OWNER for row in rows}):
                for peer in self.peers:
                    if f"o{owner}" in peer.orderings:
                        peer.expected[f"o{owner}"].append((batch_id, event_idx))
        self.dispatcher.notify(
            merged_of([sorted(rows) for rows, _ in events]),
            self.catalogue,
            OWNERS,
            "p",
            batch_id,
            lambda idxs: [b"{}" for _ in idxs],
            lambda idxs: np.array([groups[idx] for idx in idxs], np.int32),
        )
        self.multicast.flush()

    @precondition(lambda self: self.multicast.membership.offered is None and self.multicast.broadcast)
    @rule(groups=st.lists(st.sets(st.integers(0, OWNERS)), min_size=1, max_size=GROUPS))
    def regroup(self, groups: list[set[int]]) -> None:
        self.generations += 1
        members = {1 + idx: np.array(sorted(numbers), np.int32) for idx, numbers in enumerate(groups)}
        generation = GroupGeneration(self.generations, members)
        self.multicast.invite(self.multicast.membership.offer(generation, self.now_s), self.now_s)

    @rule(pause_s=st.sampled_from([0.02, INVITE_AFTER_S, JOIN_S_MAX]))
    def time_passes(self, pause_s: float) -> None:
        self.now_s += pause_s
        self.dispatcher.multicast.tick(self.now_s)

    @rule(connection=CONNECTION, is_full=st.booleans())
    def room(self, connection: int, is_full: bool) -> None:
        self.peers[connection].is_full = is_full
        self.peers[connection].may_lose |= is_full

    @rule(connection=CONNECTION)
    def break_subscriptions(self, connection: int) -> None:
        self.peers[connection].broken = self.peers[connection].may_lose = True

    @rule(connection=CONNECTION)
    def notice(self, connection: int) -> None:
        peer = self.peers[connection]
        if peer.broken and not peer.noticed:
            peer.noticed = True
            for token in peer.tokens.values():
                self.multicast.membership.token_lost(token)

    @rule(connection=CONNECTION)
    def subscribe_again(self, connection: int) -> None:
        peer = self.peers[connection]
        if peer.broken:
            self.notice(connection)
            peer.broken = peer.noticed = False
            for token in peer.tokens.values():
                self.multicast.membership.token_seen(token)

    @rule(connection=CONNECTION, count=st.integers(1, 3))
    def read_pushes(self, connection: int, count: int) -> None:
        peer = self.peers[connection]
        for _ in range(min(count, len(peer.pushes))):
            self.read_push(peer, peer.pushes.popleft())

    @rule(connection=CONNECTION, count=st.integers(1, 3))
    def read_records(self, connection: int, count: int) -> None:
        peer = self.peers[connection]
        for _ in range(min(count, len(peer.records))):
            record = MulticastRecord(peer.records.popleft())
            entries = record.entries(np.array(sorted(peer.numbers), np.int32))
            names = [peer.numbers[number] for number in entries.numbers]
            for notification in notifications_from_record(names, head_of(record), entries):
                ordering = peer.orderings[notification.owner]
                if notification.sequence < peer.begun[notification.owner]:
                    continue  # sent before this listener registered
                passes = ordering.passes(notification.sequence)
                peer.take(notification.owner, [notification] if passes else ordering.take(notification))

    def read_push(self, peer: Peer, message: Message) -> None:
        if message.op == "invite":
            self.join(peer, message.header)
            return
        if message.op == "bulk":
            found = [one for _, run in notifications_from_bulk(message) for one in run]
        else:
            found = notifications_from_push(message.header)
        for notification in found:
            if (
                notification.owner in peer.orderings
                and notification.sequence >= peer.begun[notification.owner]
            ):
                peer.take(notification.owner, peer.orderings[notification.owner].take(notification))

    def join(self, peer: Peer, header: dict[str, Any]) -> None:
        generation, token = header["generation"], bytes.fromhex(header["token"])
        before = peer.tokens.get(generation)
        peer.topics[generation] = {(generation, group) for group in header["groups"]}
        peer.tokens[generation] = token
        for older in sorted(number for number in peer.topics if number < generation)[:-1]:
            del peer.topics[older], peer.tokens[older]
        if not peer.broken:
            self.multicast.membership.token_seen(token)
            if before is not None:
                self.multicast.membership.token_lost(before)

    def hear_all(self, peer: Peer) -> None:
        self.read_pushes(self.peers.index(peer), len(peer.pushes))
        self.read_records(self.peers.index(peer), len(peer.records))
        for name, ordering in peer.orderings.items():
            ordering.mark()
            peer.take(name, ordering.give_up_gaps())

    def check(self, peer: Peer, name: str) -> None:
        """Everything received was expected and in order, and the gaps are counted."""
        place = 0
        for notification, dropped in peer.received[name]:
            place += dropped
            assert peer.expected[name][place] == notification
            place += 1
        assert place == len(peer.expected[name]) == len(peer.received[name]) or peer.may_lose

    def teardown(self) -> None:
        for peer in self.peers:
            self.hear_all(peer)
            for name in peer.orderings:
                self.check(peer, name)


DeliveryMachine.TestCase.settings = settings(max_examples=scaled(40), stateful_step_count=30, deadline=None)
TestDelivery = DeliveryMachine.TestCase


def test_invitation_to_a_full_connection_is_repeated() -> None:
    machine = DeliveryMachine()
    machine.listen(1, 0)
    machine.room(1, is_full=True)
    machine.settle()
    machine.room(1, is_full=False)
    assert not machine.multicast.membership.has_joined(b"c1", 0)
    machine.settle()
    assert machine.multicast.membership.has_joined(b"c1", 0)


@pytest.mark.parametrize(("threshold", "record_count"), [(None, 0), (1.0, 1)])
def test_records_are_used_only_with_a_threshold(threshold: float | None, record_count: int) -> None:
    tokens, wire = [], Wire([])

    def send(_identity: bytes, frames: list[Any]) -> bool:
        tokens.append(parse_message(frames).header.get("token"))
        return True

    multicast = Multicast(send, lambda _run_id: wire)
    multicast.threshold = threshold
    dispatcher = Dispatcher(send, multicast)
    for owner in range(10):
        dispatcher.listen(b"c%d" % owner, f"o{owner}", 0.0, True, True)
    multicast.tick(INVITE_AFTER_S)
    for token in tokens:
        multicast.membership.token_seen(bytes.fromhex(token))
    matches = merged_of([list(range(10))])
    dispatcher.notify(matches, Rows(list(range(10))), 10, "p", "b", lambda idxs: [b"{}" for _ in idxs])
    assert (multicast.tally.sent, dispatcher.sent) == (record_count, 10)
