"""Bulk pushes and the stream of all owners, from the dispatcher to decoded notifications."""

from collections import defaultdict

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.errors import ProtocolError
from pubsub_cluster.client.notifications import notifications_from_bulk, notifications_from_push
from pubsub_cluster.coordinator.listeners import pushes
from pubsub_cluster.coordinator.listeners.dispatcher import Dispatcher
from pubsub_cluster.coordinator.listeners.listeners import ABSENCE_S_MAX, stream_of
from pubsub_cluster.protocol.messages import bulk_frames, parse_message
from pubsub_cluster.protocol.pushes import Push, encode_push
from tests.support.dispatched_rows import Rows, merged_of

ALL = stream_of("default")


class Network:
    """A dispatcher and what each connection has received."""

    def __init__(self, owner_of_row):
        self.dispatcher = Dispatcher(self.send)
        self.catalogue = Rows(owner_of_row)
        self.received = defaultdict(list)
        self.messages = defaultdict(list)
        self.full, self.closed = set(), set()

    def send(self, identity, frames):
        if identity in self.closed:
            raise ConnectionError
        if identity in self.full:
            return False
        message = parse_message(frames)
        self.messages[identity].append(sum(map(len, frames)))
        if message.op == "bulk":
            self.received[identity] += [one for _, run in notifications_from_bulk(message) for one in run]
        else:
            self.received[identity] += notifications_from_push(message.header)
        return True

    def listen(self, identity, *owners, in_bulk=True):
        return [self.dispatcher.listen(identity, owner, takes_bulk=in_bulk) for owner in owners][-1]

    def publish(self, events, padding=0):
        def texts(indexes):
            return [b'{"n":%d}' % index + b" " * padding for index in indexes]

        self.dispatcher.notify(merged_of(events), self.catalogue, 10, "p", "b", texts)

    def sequences(self, identity):
        return [(one.owner, one.sequence) for one in self.received[identity]]


@given(
    owner_of_row=st.lists(st.integers(0, 3), min_size=8, max_size=8),
    events=st.lists(st.sets(st.integers(0, 7)).map(sorted), max_size=5),
    listened=st.lists(st.sets(st.integers(0, 3), min_size=1), min_size=1, max_size=3),
    copies=st.sampled_from([1, 70]),
)
def test_all_listener_kinds_get_the_same_notifications(owner_of_row, events, listened, copies):
    network, events = Network(owner_of_row), events * copies
    for place, owners in enumerate(listened):
        network.listen(b"bulk%d" % place, *[f"o{owner}" for owner in owners])
        network.listen(b"json%d" % place, *[f"o{owner}" for owner in owners], in_bulk=False)
    network.listen(b"all", ALL)
    network.publish(events)
    expected = [
        (
            f"o{owner}",
            "p",
            "b",
            index,
            tuple(10 * row for row in mine),
            tuple(f"s{row}" for row in mine),
            {"n": index},
        )
        for index, rows in enumerate(events)
        for owner in range(4)
        if (mine := [row for row in rows if owner_of_row[row] == owner])
    ]
    assert network.received[b"all"] == [(*one, sequence, 0) for sequence, one in enumerate(expected)]
    for place, owners in enumerate(listened):
        wanted = [
            (*one, sequence, 0)
            for owner in sorted(owners)
            for sequence, one in enumerate(one for one in expected if one[0] == f"o{owner}")
        ]
        assert sorted(network.received[b"bulk%d" % place]) == wanted
        assert sorted(network.received[b"json%d" % place]) == wanted
        assert len(network.messages[b"bulk%d" % place]) == bool(wanted)
    assert network.dispatcher.sent == sum(map(len, network.received.values()))


def test_a_full_connection_is_counted_for_each_owner():
    network = Network([0, 1])
    network.listen(b"c", "o0", "o1")
    network.full.add(b"c")
    network.publish([[0, 1], [0]])
    network.full.clear()
    network.publish([[0, 1]])
    assert network.sequences(b"c") == [("o0", 2), ("o1", 1)]
    share_bytes = network.messages[b"c"][0] // 2
    counters = [network.dispatcher.counters.of(owner)[:3] for owner in ("o0", "o1")]
    assert counters == [(1, 2, share_bytes), (1, 1, share_bytes)]
    assert (network.dispatcher.sent, network.dispatcher.dropped) == (2, 3)


@pytest.mark.parametrize("owners", [["o0", "o1", "o2"], [ALL]])
def test_the_size_limit_counts_an_event_once_per_push(owners, monkeypatch):
    monkeypatch.setattr(pushes, "NOTIFIED_SIZE_BYTES_MAX", 1_500)
    network = Network([0, 1, 2])
    network.listen(b"c", *owners)
    network.listen(b"late", *owners)
    network.publish([[0, 1], [2]], padding=1_000)
    assert [one.owner for one in network.received[b"c"]] == ["o0", "o1"]
    assert not network.messages[b"late"]
    assert (network.dispatcher.sent, network.dispatcher.dropped) == (2, 4)


def test_stream_sequence_advances_while_its_listener_is_disconnected():
    network = Network([0, 1])
    first = network.listen(b"c", ALL)
    network.closed.add(b"c")
    network.dispatcher.sweep()
    assert network.dispatcher.listeners.count == 0
    network.publish([[0, 1]])
    assert network.listen(b"d", ALL) == {"all": True, "number": first["number"], "sequence": 2}
    network.dispatcher.unlisten(b"d", ALL)
    network.dispatcher.tick(ABSENCE_S_MAX)
    assert not network.dispatcher.active


def test_a_stream_looks_up_no_owner_and_gets_nothing_of_other_tenants():
    network = Network([0, 1])
    network.listen(b"c", ALL)
    network.listen(b"other", stream_of("acme"))
    network.publish([[0, 1]])
    assert network.sequences(b"c") == [("o0", 0), ("o1", 1)] and not network.received[b"other"]
    assert network.catalogue.asked == [] and network.dispatcher.counters.most(5) == []


@pytest.mark.parametrize(
    "buffers",
    [
        [],
        [b"\xc1"],
        [encode_push(Push({}, ["ann"], [1], b"", b"", b""))],
        [encode_push(Push({}, [], [], b"odd", b"", b""))],
        [encode_push(Push({0: b"{"}, [], [], b"", b"", b""))],
    ],
)
def test_a_malformed_push_is_a_protocol_error(buffers):
    with pytest.raises(ProtocolError):
        notifications_from_bulk(parse_message([*bulk_frames({"publisher": "p", "batch_id": "b"}), *buffers]))
