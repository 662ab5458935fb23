"""A gap is a loss only after the cluster's reply, however long that takes."""

from types import SimpleNamespace

import pytest

from pubsub_cluster.client.gaps import MARK_SILENCE_S_MAX, GapResolver
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.client.transport.ordering import ReorderBuffer


class Harness:
    """A listener that has sequence 1 but not 0, and a resolver that has asked about it."""

    def __init__(self, takes_messages):
        self.ordering = ReorderBuffer(has_two_paths=True)
        self.ordering.begin("run", 0)
        self.ordering.take(Notification("o", "p", "b", 0, (), (), {}, 1, 0))
        self.asked, self.reconnects = [], []
        self.reader = SimpleNamespace(takes_messages=takes_messages, position=0, message_count=0)
        self.reader.reconnect = lambda: self.reconnects.append(True)
        self.resolver = GapResolver(self.ask)
        self.resolver.note(self)
        assert self.tick(0.0) == self.tick(self.resolver.wake_at_s) == []

    def ask(self, with_mark):
        self.asked.append(SimpleNamespace(with_mark=with_mark, finished=False, reply=None))
        return self.asked[-1]

    def answer(self, **header):
        self.asked[-1].finished, self.asked[-1].reply = True, SimpleNamespace(header=header)

    def tick(self, now_s):
        return self.resolver.tick(self.reader, now_s)


def test_elapsed_time_alone_does_not_settle_a_gap():
    harness = Harness(takes_messages=False)
    assert harness.tick(1e6) == [] and [one.with_mark for one in harness.asked] == [False]
    harness.answer()
    assert harness.tick(1e6) == [harness] and not harness.resolver
    assert [note.dropped for note in harness.ordering.give_up_gaps()] == [1]


def test_a_request_that_fails_is_repeated():
    harness = Harness(takes_messages=False)
    harness.asked[0].finished = True
    assert harness.tick(1.0) == harness.tick(2.0) == [] and len(harness.asked) == 2


@pytest.mark.parametrize("arrives", [True, False])
def test_message_reader_settles_a_gap_only_after_a_mark_or_reconnect(arrives):
    harness = Harness(takes_messages=True)
    harness.answer(position=80)
    assert (
        harness.tick(1.0) == harness.tick(2.0) == []
        and [one.with_mark for one in harness.asked] == [True] * 2
    )
    harness.answer(position=160)
    harness.reader.position = 80 * arrives
    assert harness.tick(1.0 + MARK_SILENCE_S_MAX) == [harness]
    assert bool(harness.reconnects) != arrives
