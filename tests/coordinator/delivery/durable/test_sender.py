"""Durable receivers of one connection share pushes and acknowledgements."""

from __future__ import annotations

from collections import defaultdict

import pytest

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.client.notifications import notifications_from_bulk, notifications_from_push
from pubsub_cluster.coordinator.delivery.durable import sender
from pubsub_cluster.protocol.messages import parse_message
from pubsub_cluster.protocol.pushes import decode_durable_push
from tests.coordinator.delivery.durable.test_receivers import Bench

OWNERS = ("ann", "bob", "cy")


class BulkBench(Bench):
    """Decodes pushes as a client does."""

    def __init__(self, data_dir):
        self.received = defaultdict(list)
        super().__init__(data_dir)

    def _send(self, identity, frames):
        message, self.last_frame = parse_message(frames), frames[-1]
        if not super()._send(identity, frames):
            return False
        if message.op == "bulk":
            runs = notifications_from_bulk(message)
        else:
            runs = [
                (
                    (message.header["owner"], message.header["durable"]),
                    notifications_from_push(message.header),
                )
            ]
        for (owner, name), notifications in runs:
            self.received[identity, owner, name] += [
                (one.sequence, one.event["price"]) for one in notifications
            ]
        return True

    def connect(self, identity, owner, name="a", window=10):
        number = self.listen(identity, owner, name, window)
        self.receivers.listen(identity, "r", owner, name, window, takes_bulk=True)
        return number

    def count(self):
        return sum(map(len, self.received.values()))


@pytest.fixture
def bench(tmp_path):
    made = BulkBench(tmp_path).start()
    yield made
    made.service.close()


def test_receivers_share_a_push_and_keep_their_own_windows(bench):
    bench.connect(b"c", "ann")
    bench.connect(b"c", "ann", "b")
    bob = bench.connect(b"c", "bob", window=2)
    bench.listen(b"old", "cy")
    bench.publish("b1", 10, 11, 12, owners=OWNERS)
    bench.until(lambda: bench.count() == 11)
    everything = [(1, 10), (2, 11), (3, 12)]
    assert bench.received == {
        (b"c", "ann", "a"): everything,
        (b"c", "ann", "b"): everything,
        (b"c", "bob", "a"): everything[:2],
        (b"old", "cy", "a"): everything,
    }
    assert [[push["op"] for push in bench.pushes[one]] for one in (b"c", b"old")] == [["bulk"], ["notify"]]
    assert [bench.delivery.counters.of(owner).notifications for owner in OWNERS] == [6, 2, 3]
    bench.receivers.acknowledge(bob, 1)
    bench.until(lambda: bench.received[b"c", "bob", "a"] == everything)


@pytest.mark.parametrize("limit", ["PUSH_SIZE_BYTES_MAX", "TURN_SIZE_BYTES_MAX"])
def test_size_limits_and_a_full_connection_only_delay_delivery(bench, monkeypatch, limit):
    monkeypatch.setattr(sender, limit, 50)
    for owner in OWNERS:
        bench.connect(b"c", owner)
    bench.room[b"c"] = False
    bench.publish("b1", 10, 11, 12, owners=OWNERS)
    bench.publish("b2", 13, owners=OWNERS)
    bench.until(lambda: len(bench.kept) == 2)
    assert bench.count() == 0
    bench.room[b"c"] = True
    bench.until(lambda: bench.count() == 12)
    assert list(bench.received.values()) == [[(1, 10), (2, 11), (3, 12), (4, 13)]] * 3
    assert len(bench.pushes[b"c"]) > 2


def test_push_omits_events_of_other_receivers(bench):
    for owner in OWNERS[:2]:
        bench.connect(b"c", owner, window=1)
    bench.publish("b1", 10, 11, owners=OWNERS)
    bench.until(lambda: bench.count() == 2)
    assert decode_durable_push(bench.last_frame).events == {0: b'{"price":10}'}


def test_an_invalid_acknowledgement_does_not_stop_the_others(bench):
    numbers = [bench.connect(b"c", owner) for owner in OWNERS]
    bench.publish("b1", 10, 11, owners=OWNERS)
    bench.until(lambda: bench.count() == 6)
    with pytest.raises(ProtocolError, match="has not been sent"):
        bench.receivers.acknowledge_many(numbers, [1, 3, 2], lambda _: None)
    for sequences in (2, [2]):
        with pytest.raises(ProtocolError, match="same length"):
            bench.receivers.acknowledge_many(numbers, sequences, lambda _: None)
    assert [bench.service.outbox.queues[number].acked for number in numbers] == [1, 0, 2]


def test_counters_outlive_the_last_receiver(bench):
    bench.connect(b"c", "ann")
    bench.publish("b1", 10)
    bench.until(lambda: bench.count() == 1)
    bench.receivers.forget(b"c", "r", "ann", "a")
    bench.until(lambda: "forgotten" in bench.replies[-1][1])
    bench.delivery.listen(b"c", "ann")
    assert bench.delivery.counters.of("ann").notifications == 1
