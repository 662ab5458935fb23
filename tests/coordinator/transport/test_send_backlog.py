"""The backlog of slow peers is bounded, per peer and in total, and does not affect others."""

from pathlib import Path

import pytest
import zmq

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.peers import LOCAL, identity_of
from pubsub_cluster.coordinator.transport.send_backlog import FOLLOWED_SIZE_BYTES, SendBacklog
from tests.support.clusters import wait_until


class Followed:
    """A message tracker that the test completes."""

    def __init__(self) -> None:
        self.done = False


def send(unread: SendBacklog, identity: bytes, size_bytes: int) -> Followed | None:
    """Send if there is room; return the tracker, or None."""
    if not unread.has_room(identity, size_bytes):
        return None
    tracker = Followed()
    unread.sent(identity, size_bytes, tracker if unread.is_due(identity, size_bytes) else None)
    return tracker


def test_peer_backlog_is_bounded_and_frees_up() -> None:
    unread = SendBacklog(10 * FOLLOWED_SIZE_BYTES, 100 * FOLLOWED_SIZE_BYTES)
    sent = []
    while (tracker := send(unread, b"slow", FOLLOWED_SIZE_BYTES)) is not None:
        sent.append(tracker)
    assert len(sent) == 10
    sent[0].done = True
    assert send(unread, b"slow", FOLLOWED_SIZE_BYTES) is not None
    assert send(unread, b"slow", FOLLOWED_SIZE_BYTES) is None
    unread.gone(b"slow")
    assert unread.size_bytes == 0


def test_small_messages_are_counted_too() -> None:
    unread = SendBacklog(4 * FOLLOWED_SIZE_BYTES, 100 * FOLLOWED_SIZE_BYTES)
    count = 0
    while send(unread, b"slow", 1_000) is not None:
        count += 1
        assert count < 1_000
    assert count * 1_000 <= 5 * FOLLOWED_SIZE_BYTES


def test_small_messages_are_counted_too_while_others_hold_much() -> None:
    """The trackers are then polled before every message, which must not reset a peer's count."""
    unread = SendBacklog(4 * FOLLOWED_SIZE_BYTES, 8 * FOLLOWED_SIZE_BYTES)
    for name in (b"a", b"b"):
        assert send(unread, name, 4 * FOLLOWED_SIZE_BYTES) is not None
    count = 0
    while send(unread, b"slow", 1_000) is not None:
        count += 1
        assert count < 1_000
    assert count * 1_000 <= 5 * FOLLOWED_SIZE_BYTES


def test_oversized_message_goes_to_a_peer_without_backlog() -> None:
    unread = SendBacklog(FOLLOWED_SIZE_BYTES, FOLLOWED_SIZE_BYTES)
    tracker = send(unread, b"a", 50 * FOLLOWED_SIZE_BYTES)
    assert tracker is not None
    assert send(unread, b"a", 50 * FOLLOWED_SIZE_BYTES) is None
    tracker.done = True
    assert send(unread, b"a", 50 * FOLLOWED_SIZE_BYTES) is not None


def test_total_backlog_is_bounded_without_affecting_fast_readers() -> None:
    unread = SendBacklog(100 * FOLLOWED_SIZE_BYTES, 512 * FOLLOWED_SIZE_BYTES)
    for number in range(60):
        while send(unread, b"slow%d" % number, FOLLOWED_SIZE_BYTES) is not None:
            pass
    assert 256 * FOLLOWED_SIZE_BYTES <= unread.size_bytes <= (512 + 60) * FOLLOWED_SIZE_BYTES
    for _ in range(50):
        tracker = send(unread, b"reader", FOLLOWED_SIZE_BYTES)
        assert tracker is not None
        tracker.done = True


@pytest.mark.parametrize(
    ("peers", "size_bytes"), [(1, 1 << 20), (50, 1 << 20), (511, (64 << 20) // 512), (4_000, 64 << 10)]
)
def test_messages_are_tracked_more_often_with_more_peers(peers: int, size_bytes: int) -> None:
    """With any number of peers, at most an eighth of the total limit is untracked."""
    unread = SendBacklog(128 << 20, 512 << 20)
    for number in range(peers):
        unread.sent(b"peer%d" % number, 1, None)
    assert not unread.is_due(b"peer0", size_bytes - 2)
    assert unread.is_due(b"peer0", size_bytes)


@pytest.mark.parametrize("size_bytes", [2_000, 300_000])
def test_sending_to_unread_sockets_stops_at_the_limit(tmp_path: Path, size_bytes: int) -> None:
    frontend = Frontend([f"ipc://{tmp_path}/s"], DEFAULT_LIMITS)
    frontend.unread = SendBacklog(2 << 20, 4 << 20)
    context = zmq.Context()
    peers = {}
    try:
        for name in (b"a", b"b", b"c", b"d", b"reader"):
            peers[name] = context.socket(zmq.DEALER)
            peers[name].setsockopt(zmq.IDENTITY, name)
            peers[name].setsockopt(zmq.RCVHWM, 2)
            peers[name].connect(f"ipc://{tmp_path}/s")
            peers[name].send(b"hello")
        for _ in peers:
            assert frontend.socket.poll(5_000)
            frontend.socket.recv_multipart()
        body = bytes(size_bytes)
        slow = [b"a", b"b", b"c", b"d"]
        sent = dict.fromkeys(slow, 0)
        for _ in range(2 * (16 << 20) // size_bytes // 4):
            for name in slow:
                sent[name] += frontend.offer(identity_of(LOCAL, name), [body]) * size_bytes
        # The kernel's and the peers' own buffers take a little as well; there is no thread to wait for.
        assert frontend.unread.size_bytes <= 4 << 20
        assert sum(sent.values()) < 8 << 20
        for _ in range(200):
            wait_until(lambda: frontend.offer(identity_of(LOCAL, b"reader"), [body]), "room for who reads")
            assert peers[b"reader"].poll(5_000)
            peers[b"reader"].recv()
    finally:
        for peer in peers.values():
            peer.close(linger=0)
        context.term()
        frontend.close()
