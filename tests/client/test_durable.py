"""A durable receiver's side: what is acknowledged and when, repeats, losses; without a cluster."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.base.errors import ClusterError
from pubsub_cluster.client import durable
from pubsub_cluster.client.durable import AckTracker, DurableListener, EventKeys
from pubsub_cluster.client.notifications import Notification


def notification(sequence: int, batch_id: str | None = None) -> Notification:
    return Notification("ann", "p", batch_id or f"b{sequence}", 0, (1,), ("s",), {}, sequence, 0)


class Harness:
    """A listener, its acknowledgements, and a fake cluster that sends on demand."""

    def __init__(self, by_hand: bool = False, window: int = 4) -> None:
        self.acknowledged: list[tuple[int, int]] = []
        self.ended = 0
        self.coming: list[Notification] = []
        self.listener = DurableListener(
            "a",
            window,
            by_hand,
            lambda *acknowledged: self.acknowledged.append(acknowledged),
            "ann",
            1.0,
            None,
            self._wait,
            self._end,
        )
        self.listener.begin(("run", 5), 1)

    async def _wait(self, _listener: Any) -> None:
        while self.coming:
            self.listener.hear(self.coming.pop(0), 0.0)

    async def _end(self, _listener: Any) -> None:
        self.ended += 1


def test_another_event_under_a_used_key_is_no_duplicate() -> None:
    tracker = AckTracker(4)
    tracker.begin(1, 1)
    notes = [notification(at, "b")._replace(event={"n": n}) for at, n in enumerate([1, 1, 2], 1)]
    assert [tracker.hear(note) for note in notes] == [notes[0], None, notes[2]]


def test_notification_is_acknowledged_when_the_next_is_requested() -> None:
    harness = Harness()
    harness.coming = [notification(1)]
    assert next(harness.listener).sequence == 1
    assert harness.acknowledged == []
    harness.coming = [notification(sequence) for sequence in range(2, 8)]
    assert next(harness.listener).sequence == 2
    assert harness.acknowledged == [(5, 1)], "an idle listener acknowledges everything"
    for sequence in range(3, 7):
        assert next(harness.listener).sequence == sequence
    assert harness.acknowledged == [(5, 1), (5, 3), (5, 5)], "else half a window at a time"
    harness.listener.close()
    assert harness.acknowledged[-1] == (5, 6) and harness.ended == 1


def test_after_an_exception_the_last_one_is_not_acknowledged() -> None:
    harness = Harness()
    harness.coming = [notification(1), notification(2)]
    with pytest.raises(ZeroDivisionError), harness.listener:
        next(harness.listener)
        next(harness.listener)
        raise ZeroDivisionError
    assert harness.acknowledged == [(5, 1)]


def test_manual_mode_never_acknowledges_automatically() -> None:
    harness = Harness(by_hand=True)
    harness.coming = [notification(sequence) for sequence in (1, 2, 3)]
    first, second = next(harness.listener), next(harness.listener)
    harness.listener.acknowledge(first)
    next(harness.listener)
    with pytest.raises(StopIteration):
        next(harness.listener)
    assert harness.acknowledged == [(5, 1)]
    harness.listener.acknowledge(second)
    harness.listener.close()
    assert harness.acknowledged == [(5, 1), (5, 2)]


def test_resent_and_republished_duplicates_are_discarded() -> None:
    harness = Harness()
    harness.coming = [notification(1, "x"), notification(2, "y")]
    assert [next(harness.listener).batch_id for _ in range(2)] == ["x", "y"]
    harness.listener.begin(("another run", 5), 1)
    harness.coming = [notification(1, "x"), notification(2, "y"), notification(3, "x"), notification(4, "z")]
    assert next(harness.listener).batch_id == "z"
    assert harness.listener.receipts.repeated_count == 3
    harness.listener.close()
    assert harness.acknowledged[-1] == (5, 4)


def test_lone_duplicate_is_acknowledged() -> None:
    harness = Harness()
    harness.coming = [notification(1, "x")]
    next(harness.listener)
    harness.coming = [notification(2, "x")]
    with pytest.raises(StopIteration):
        next(harness.listener)
    assert harness.acknowledged[-1] == (5, 2)


def test_remembered_keys_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(durable, "KEYS_MAX", 2)
    receipts = AckTracker(10)
    receipts.begin(1, 1)
    received = [receipts.hear(notification(n, name)) for n, name in enumerate(["a", "b", "c", "a"], start=1)]
    assert all(one is not None for one in received), "the oldest key was forgotten"


def test_gap_is_reported_as_a_loss() -> None:
    harness = Harness()
    harness.coming = [notification(3)]
    assert next(harness.listener).dropped == 2
    harness.listener.begin(("run", 5), 3)
    harness.coming = [notification(6, "b3"), notification(7)]
    found = next(harness.listener)
    assert (found.sequence, found.dropped) == (7, 2), "with what was lost before a repeat"


def test_pushes_for_an_earlier_listener_are_no_gap() -> None:
    receipts = AckTracker(4)
    assert receipts.hear(notification(7)) is None
    receipts.begin(5, 7)
    first = receipts.hear(notification(7))
    assert first is not None and first.dropped == 0


def test_recreated_receiver_restarts_its_sequence() -> None:
    harness = Harness()
    harness.coming = [notification(1, "x"), notification(2, "y")]
    next(harness.listener)
    harness.listener.begin(("run", 6), 1)
    assert harness.listener.queued_count == 0
    harness.coming = [notification(1, "z")]
    assert next(harness.listener).batch_id == "z"
    harness.listener.close()
    assert harness.acknowledged == [(6, 1)]


@pytest.mark.parametrize("why", ["taken_over", "forgotten"])
def test_listener_ended_by_the_cluster_reports_it(why: str) -> None:
    harness = Harness()
    harness.coming = [notification(1), notification(2)]
    next(harness.listener)
    harness.listener.ended_by_cluster(why)
    for _ in range(2):
        with pytest.raises(ClusterError):
            next(harness.listener)
    harness.listener.close()
    assert harness.acknowledged == []


def test_callback_acknowledges_by_returning_and_is_redelivered_on_error() -> None:
    harness = Harness()
    for sequence in (1, 2, 3):
        harness.listener.hear(notification(sequence), 0.0)
    called: list[int] = []

    def call(one: Notification) -> None:
        called.append(one.sequence)
        if called == [1, 2]:
            raise ZeroDivisionError

    harness.listener.on_notification = call
    harness.listener.tell()
    with pytest.raises(ZeroDivisionError):
        harness.listener.tell()
    harness.listener.tell()
    harness.listener.tell()
    assert called == [1, 2, 2, 3] and harness.acknowledged[-1] == (5, 3)


@given(
    steps=st.lists(st.sampled_from(["hear", "deal", "due", "rest", "again"]), max_size=60),
    window=st.integers(1, 5),
)
def test_unhandled_notifications_are_not_acknowledged(steps: list[str], window: int) -> None:
    receipts = AckTracker(window)
    receipts.begin(1, 1)
    sent = dealt = acknowledged = 0
    for step in steps:
        if step == "hear" and sent - acknowledged < window:
            sent += 1
            receipts.hear(notification(sent))
        elif step == "deal" and dealt < sent:
            dealt += 1
            receipts.mark_processed(dealt)
        elif step in ("due", "rest"):
            due = receipts.due(step == "rest")
            if due is not None:
                assert acknowledged < due <= dealt
                acknowledged = due
            if step == "rest":
                assert acknowledged == dealt
            assert dealt - acknowledged < max(1, window // 2), "the window would close"
        elif step == "again":  # the cluster has forgotten an acknowledgement
            acknowledged = max(0, acknowledged - 1)
            receipts.begin(1, acknowledged + 1)
            for sequence in range(acknowledged + 1, sent + 1):
                assert receipts.hear(notification(sequence)) is None


@given(pushes=st.lists(st.tuples(st.integers(-2, 2), st.sampled_from("abc"), st.integers(1, 3)), max_size=8))
def test_bulk_push_equals_its_single_notifications(pushes: list[tuple[int, str, int]]) -> None:
    singly, in_bulk, sequence = AckTracker(100), AckTracker(100), 1
    singly.begin(1, 1)
    in_bulk.begin(1, 1)
    for jump, batch_id, count in pushes:
        sequence = max(1, sequence + jump)
        run = [notification(sequence + at, batch_id)._replace(event_index=at) for at in range(count)]
        sequence += count
        assert in_bulk.hear_many(run, EventKeys().of(run)) == [one for one in map(singly.hear, run) if one]
        assert (in_bulk.repeated_count, in_bulk.due(True)) == (singly.repeated_count, singly.due(True))


def test_a_burst_of_callbacks_stops_at_half_a_window_to_acknowledge() -> None:
    harness = Harness(window=6)
    harness.listener.on_notification = lambda _: None
    for sequence in range(1, 6):
        harness.listener.hear(notification(sequence), 0.0)
    assert [harness.listener.tell(5), harness.listener.tell(2)] == [3, 2]
    assert harness.acknowledged == [(5, 3), (5, 5)]


def test_a_callback_acknowledges_nothing_of_a_receiver_that_was_created_meanwhile() -> None:
    def replace_receiver(_: Notification) -> None:
        harness.listener.begin(("run", 6), 1)
        harness.listener.hear(notification(1, "new"), 0.0)

    harness = Harness(window=1)
    harness.listener.on_notification = replace_receiver
    harness.listener.hear(notification(1), 0.0)
    harness.listener.tell()
    assert (harness.acknowledged, harness.listener.queued_count) == ([], 1)
