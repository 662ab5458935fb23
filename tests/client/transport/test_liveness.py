"""When a connection counts as dead, and what is resent on a living one; without sockets or real time."""

import math

import pytest

from pubsub_cluster.client.transport.connection import Connection
from pubsub_cluster.client.transport.heartbeat import HEARTBEAT_S, HeartbeatMonitor
from pubsub_cluster.client.transport.tcp_link import Failure, Step
from pubsub_cluster.protocol.messages import Op, parse_message, reply_frames


class Peer:
    """A connection, and the link that it asks. Bytes move until `moves_until_s`."""

    sees_progress = True

    def __init__(self, **hello):
        self.connection = Connection("me", "tcp://host:1", 2.0, self)
        self.now_s = self.moves_until_s = 0.0
        self.hello, self.answers_probes, self.discards = hello, True, False
        self.sent, self.reconnected_s = [], []
        self.take(self.connection.probe(0.0))
        self.answers_probes = False

    def progressed_at_s(self):
        return min(self.now_s, self.moves_until_s)

    def discard_at_close(self, on):
        self.discards = on

    def failure(self):
        return Failure(Step.REPLY, "", "")

    def take(self, instructions):
        self.reconnected_s += [self.now_s] * instructions.reconnect
        for message in map(parse_message, instructions.send):
            if message.op != Op.HELLO:
                self.sent.append(message.request)
                continue
            self.probe = message
            if self.answers_probes:
                self.answer(message.request, self.hello)

    def answer(self, request_id, fields=()):
        self.take(self.connection.receive(reply_frames(request_id, dict(fields)), self.now_s))

    def ask(self, timeout_s=600.0, needs=None):
        fields = {"batch_id": f"b{len(self.sent)}"}
        request, instructions = self.connection.submit(Op.PUBLISH, fields, [], self.now_s, timeout_s, needs)
        self.take(instructions)
        return request

    def run_until(self, end_s):
        while (wake_s := self.connection.wake_at_s()) is not None and wake_s <= end_s:
            self.now_s = max(self.now_s, wake_s)
            self.take(self.connection.tick(self.now_s))
        self.now_s = end_s


@pytest.mark.parametrize("transfer_s", [3.9, 6.0, 9.0, 200.0])
def test_a_slow_message_is_sent_once_on_one_connection(transfer_s):
    peer = Peer(losses=0)
    peer.moves_until_s, request = transfer_s, peer.ask()
    peer.run_until(transfer_s + 0.5)
    peer.answer(peer.probe.request, {"losses": 0})
    peer.answer(request.request_id)
    assert request.reply is not None and peer.sent == [request.request_id] and not peer.reconnected_s


@pytest.mark.parametrize("stall_s", [0.0, 1.0, 7.3, 60.0])
def test_a_connection_is_replaced_four_seconds_after_its_last_progress(stall_s):
    peer = Peer(losses=0)
    peer.moves_until_s = stall_s
    peer.ask()
    peer.run_until(stall_s + 5)
    assert peer.reconnected_s == [stall_s + 4]
    assert peer.probe.header["client"] == "me;connection=1"


@pytest.mark.parametrize("is_cancelled", [False, True])
@pytest.mark.parametrize("timeout_s", [0.1, 1.0, 1.9, 2.0, 3.0])
def test_calls_that_give_up_early_still_notice_a_dead_connection(timeout_s, is_cancelled):
    peer = Peer(losses=0)
    while peer.now_s < 5:
        request = peer.ask(600.0 if is_cancelled else timeout_s)
        peer.run_until(peer.now_s + timeout_s)
        peer.connection.forget(request)
    assert peer.reconnected_s[0] == pytest.approx(4.0)


def test_a_connection_that_dies_during_a_long_wait_is_replaced_as_soon():
    peer = Peer(losses=0)
    peer.answers_probes = True
    peer.ask()
    peer.run_until(100)
    peer.answers_probes = False
    peer.run_until(105)
    assert peer.reconnected_s == [104]


def test_unsent_bytes_are_discarded_at_exit_until_the_given_up_request_is_known_to_have_arrived():
    peer = Peer(losses=0)
    peer.ask(1.0)
    peer.run_until(1.1)
    peer.ask(0.1)  # behind the first probe
    peer.run_until(1.5)
    peer.answer(peer.probe.request, peer.hello)
    assert peer.discards
    peer.answers_probes = True
    peer.run_until(1.6)
    assert not peer.discards and peer.connection.wake_at_s() is None


def test_a_message_whose_progress_is_hidden_gets_more_time_on_each_connection():
    peer = Peer(losses=0)
    request = peer.ask()
    for end_s in 4, 12, 28:
        peer.run_until(end_s)
        peer.answer(peer.probe.request, peer.hello)
    peer.answer(request.request_id)
    peer.ask()
    peer.run_until(33)
    assert peer.reconnected_s == [4, 12, 28, 32]


@pytest.mark.parametrize(("later_s", "patience_s"), [(10, 8), (70, 4)])
def test_a_link_that_shows_no_progress_keeps_the_longer_time_for_later_calls(later_s, patience_s):
    peer = Peer(losses=0)
    peer.sees_progress = False
    request = peer.ask()
    peer.run_until(4)
    peer.answer(peer.probe.request, peer.hello)
    peer.answer(request.request_id)
    peer.run_until(later_s)
    peer.answer(peer.ask().request_id)
    peer.ask()
    peer.run_until(later_s + 9)
    assert peer.reconnected_s[:2] == [4, later_s + patience_s]


@pytest.mark.parametrize("dropped_by", [None, "cluster", "client"])
def test_a_slow_request_is_resent_only_after_a_dropped_message(dropped_by):
    peer = Peer(losses=7)
    peer.answers_probes, request = True, peer.ask()
    peer.hello["losses"] += dropped_by == "cluster"
    peer.connection.unsent_count += dropped_by == "client"
    peer.run_until(500)
    assert peer.sent == [request.request_id] * (2 if dropped_by else 1)


def test_a_listener_takes_a_push_in_transit_for_a_sign_of_life():
    peer, reports = Peer(losses=0), []
    peer.moves_until_s = math.inf
    watches = [
        HeartbeatMonitor(peer.connection, ("me", None), 3.0, on_silence)
        for on_silence in (None, lambda: reports.append(peer.now_s))
    ]
    for turn in range(1, 20):
        peer.run_until(turn * HEARTBEAT_S)
        for watch in watches:
            peer.take(watch.look(peer.now_s))
    assert not reports and not peer.reconnected_s


@pytest.mark.parametrize("answered_count", range(5))
def test_a_batch_of_a_stream_has_its_timeout_from_the_answer_to_the_one_before(answered_count):
    peer, requests = Peer(losses=0), []
    peer.moves_until_s = math.inf
    for _ in range(4):
        requests.append(peer.ask(10.0, requests[-1].place if requests else None))
    for request in requests[:answered_count]:
        peer.run_until(peer.now_s + 9)
        peer.answer(request.request_id)
    peer.run_until(100)
    assert all(request.reply is not None for request in requests[:answered_count])
    assert all(request.finished_at_s == 9 * answered_count + 10 for request in requests[answered_count:])
