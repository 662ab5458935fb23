"""A cluster's memory is bounded while peers publish constantly and read nothing.

Each peer publishes as fast as its socket takes it, small batches with many matches, and reads no answer.
A well-behaved client publishes beside them and waits for each answer.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import zmq

from pubsub_cluster import Cluster
from pubsub_cluster.calls.encoding import publication_of
from pubsub_cluster.coordinator.transport.send_backlog import ALL_SIZE_BYTES_MAX
from pubsub_cluster.protocol.messages import Answer, Op, request_frames
from tests.support.systems import needs_linux

pytestmark = [pytest.mark.slow, pytest.mark.cluster, needs_linux("/proc")]
PEERS = 24
FLOOD_S = 15.0
SUBSCRIPTIONS = 2_000
EVENTS_PER_BATCH = 10
PAUSE_S = 2.0
GROWTH_SIZE_MB_MAX = (ALL_SIZE_BYTES_MAX >> 20) + 256
"""The bound over all unread answers, and what requests, groups and the reply window take beside it."""


def anonymous_mb(pid: int) -> float:
    """Return a process's private memory, MB."""
    for line in Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines():
        if line.startswith("Anonymous:"):
            return int(line.split()[1]) / 1_024
    raise ValueError("no such line in smaps_rollup")


@contextmanager
def stalled_peers(endpoint: str, count: int) -> Iterator[list[Any]]:
    """Sockets that buffer one message and never read."""
    context = zmq.Context()
    peers = []
    for _ in range(count):
        peer = context.socket(zmq.DEALER)
        peer.setsockopt(zmq.RCVHWM, 1)
        peer.setsockopt(zmq.SNDHWM, 100)
        peer.connect(endpoint)
        peers.append(peer)
    try:
        yield peers
    finally:
        for peer in peers:
            peer.close(linger=0)
        context.term()


def test_peers_that_never_read_take_bounded_memory_and_a_client_is_answered() -> None:
    with Cluster(replicas=1) as cluster, cluster.client() as client:
        client.subscribe_many([{"expr": f"x >= 0 AND y != {i}"} for i in range(SUBSCRIPTIONS)])
        client.publish([{"x": 1, "y": -1}])
        pid = int(client.status()["pid"])
        before_mb, sent = anonymous_mb(pid), 0
        for _ in range(2):  # the second flood must reuse the memory of the first
            with stalled_peers(cluster.started["endpoint"], PEERS) as peers:
                until_s = time.monotonic() + FLOOD_S
                while time.monotonic() < until_s:
                    sent += sum(_publish(peer, number, sent) for number, peer in enumerate(peers))
                    client.publish([{"x": 1, "y": -1}])
                    assert anonymous_mb(pid) - before_mb < GROWTH_SIZE_MB_MAX
            time.sleep(PAUSE_S)
            client.publish([{"x": 1, "y": -1}])
        assert client.status()["counters"]["batches_answered"] > 10 * PEERS


def _publish(peer: Any, number: int, sent: int) -> int:
    """Send up to ten batches without blocking; return how many were sent."""
    for turn in range(10):
        fields = {"publisher": f"deaf{number}", "batch_id": f"{sent}-{turn}"}
        events = [{"x": turn, "y": -1}] * EVENTS_PER_BATCH
        publication = publication_of(events, Answer.HANDLES, False, fields, 1 << 20, 1_000)
        frames = request_frames(Op.PUBLISH, f"r{sent}-{turn}", publication.fields, publication.buffers)
        try:
            peer.send_multipart(frames, zmq.NOBLOCK)
        except zmq.Again:
            return turn
    return 10
