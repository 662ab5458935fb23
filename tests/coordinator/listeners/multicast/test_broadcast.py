"""The multicast socket: a stalled subscriber's backlog is bounded and blocks nobody."""

import uuid
from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from pubsub_cluster.base.errors import LimitError, StartError
from pubsub_cluster.coordinator.listeners.multicast.broadcast import (
    MESSAGE_SIZE_BYTES_MAX,
    QUEUED_MESSAGES_MAX,
    Broadcast,
)
from pubsub_cluster.coordinator.transport.sockets import bind
from pubsub_cluster.protocol.multicast import RUN_ID_SIZE_BYTES, token_topic, whole_topic
from pubsub_cluster.shm.buffers.broadcast_ring import BroadcastRing
from pubsub_cluster.shm.segments.segment import current_owner
from tests.support.clusters import wait_until

RUN_ID = b"l" * RUN_ID_SIZE_BYTES


@pytest.fixture
def made(tmp_data_dir: Path) -> Iterator[tuple[Broadcast, zmq.Socket[bytes]]]:
    """A broadcast, and a subscriber to the group of all owners."""
    endpoint = f"ipc://{tmp_data_dir}/r"
    ring = BroadcastRing.create(current_owner(uuid.uuid4().hex[:8]), 8 * MESSAGE_SIZE_BYTES_MAX)
    broadcast, context = Broadcast(endpoint, ring, RUN_ID), zmq.Context()
    subscriber: zmq.Socket[bytes] = context.socket(zmq.SUB)
    subscriber.setsockopt(zmq.LINGER, 0)
    subscriber.setsockopt(zmq.RCVHWM, 1)
    subscriber.connect(endpoint)
    for topic in (whole_topic(RUN_ID, 0, 0), token_topic(b"t")):
        subscriber.setsockopt(zmq.SUBSCRIBE, topic)
    wait_until(lambda: (b"t", True) in list(broadcast.subscriptions()), "the token is seen")
    yield broadcast, subscriber
    subscriber.close()
    context.term()
    broadcast.close()


def test_backlog_of_a_stalled_subscriber_is_bounded(made: tuple[Broadcast, zmq.Socket[bytes]]) -> None:
    broadcast, subscriber = made
    count, size_bytes = 4 * QUEUED_MESSAGES_MAX, MESSAGE_SIZE_BYTES_MAX // 8
    for _ in range(count):
        broadcast.send([bytes(size_bytes)], 0, 0)
    received = 0
    while subscriber.poll(200):
        assert len(subscriber.recv_multipart()[1]) == size_bytes
        received += 1
    assert 0 < received < count / 2


def test_a_record_too_large_for_a_message_is_not_sent_at_all(
    made: tuple[Broadcast, zmq.Socket[bytes]],
) -> None:
    broadcast, _ = made
    for group, is_sent in ((0, False), (1, True)):  # group 1 has no subscriber by message
        before = broadcast.ring.position
        try:
            broadcast.send([bytes(MESSAGE_SIZE_BYTES_MAX + 1)], 0, group)
        except LimitError:
            assert not is_sent and broadcast.ring.position == before
        else:
            assert is_sent and broadcast.ring.position > before


def test_endpoint_in_use_is_reported() -> None:
    with zmq.Context() as context, context.socket(zmq.PUB) as first, context.socket(zmq.PUB) as second:
        endpoint = f"tcp://127.0.0.1:{first.bind_to_random_port('tcp://127.0.0.1')}"
        with pytest.raises(StartError, match="bound") as raised:
            bind(second, [endpoint])
        assert raised.value.seen == endpoint
