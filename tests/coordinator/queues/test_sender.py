"""Durable receivers of one connection share pushes and acknowledgements."""

from collections import defaultdict

import pytest

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.client.notifications import notifications_from_bulk, notifications_from_push
from pubsub_cluster.coordinator.queues.consuming import sender
from pubsub_cluster.protocol.messages import parse_message
from pubsub_cluster.protocol.pushes import decode_durable_push
from tests.support.durable_harness import Harness

OWNERS = ("ann", "bob", "cy")


class BulkHarness(Harness):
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
def harness(tmp_path):
    made = BulkHarness(tmp_path).start()
    yield made
    made.service.close()


def test_receivers_share_a_push_and_keep_their_own_windows(harness):
    harness.connect(b"c", "ann")
    harness.connect(b"c", "ann", "b")
    bob = harness.connect(b"c", "bob", window=2)
    harness.listen(b"old", "cy")
    harness.publish("b1", 10, 11, 12, owners=OWNERS)
    harness.until(lambda: harness.count() == 11)
    everything = [(1, 10), (2, 11), (3, 12)]
    assert harness.received == {
        (b"c", "ann", "a"): everything,
        (b"c", "ann", "b"): everything,
        (b"c", "bob", "a"): everything[:2],
        (b"old", "cy", "a"): everything,
    }
    assert [[push["op"] for push in harness.pushes[one]] for one in (b"c", b"old")] == [["bulk"], ["notify"]]
    assert [harness.delivery.counters.of(owner).notifications for owner in OWNERS] == [6, 2, 3]
    harness.receivers.acknowledge(bob, 1)
    harness.until(lambda: harness.received[b"c", "bob", "a"] == everything)


@pytest.mark.parametrize("limit", ["PUSH_SIZE_BYTES_MAX", "TURN_SIZE_BYTES_MAX"])
def test_size_limits_and_a_full_connection_only_delay_delivery(harness, monkeypatch, limit):
    monkeypatch.setattr(sender, limit, 50)
    for owner in OWNERS:
        harness.connect(b"c", owner)
    harness.room[b"c"] = False
    harness.publish("b1", 10, 11, 12, owners=OWNERS)
    harness.publish("b2", 13, owners=OWNERS)
    harness.until(lambda: len(harness.kept) == 2)
    assert harness.count() == 0
    harness.room[b"c"] = True
    harness.until(lambda: harness.count() == 12)
    assert list(harness.received.values()) == [[(1, 10), (2, 11), (3, 12), (4, 13)]] * 3
    assert len(harness.pushes[b"c"]) > 2


def test_push_omits_events_of_other_receivers(harness):
    for owner in OWNERS[:2]:
        harness.connect(b"c", owner, window=1)
    harness.publish("b1", 10, 11, owners=OWNERS)
    harness.until(lambda: harness.count() == 2)
    assert decode_durable_push(harness.last_frame).events == {0: b'{"price":10}'}


def test_an_invalid_acknowledgement_does_not_stop_the_others(harness):
    numbers = [harness.connect(b"c", owner) for owner in OWNERS]
    harness.publish("b1", 10, 11, owners=OWNERS)
    harness.until(lambda: harness.count() == 6)
    with pytest.raises(ProtocolError, match="has not been sent"):
        harness.receivers.acknowledge_many(numbers, [1, 3, 2], lambda _: None)
    for sequences in (2, [2]):
        with pytest.raises(ProtocolError, match="same length"):
            harness.receivers.acknowledge_many(numbers, sequences, lambda _: None)
    assert [harness.service.outbox.queues[number].acked for number in numbers] == [1, 0, 2]


def test_counters_outlive_the_last_receiver(harness):
    harness.connect(b"c", "ann")
    harness.publish("b1", 10)
    harness.until(lambda: harness.count() == 1)
    harness.receivers.forget(b"c", "r", "ann", "a")
    harness.until(lambda: "forgotten" in harness.replies[-1][1])
    harness.delivery.listen(b"c", "ann")
    assert harness.delivery.counters.of("ann").notifications == 1
