"""Notifications from several paths are delivered in order and once, and losses are counted."""

from hypothesis import given
from hypothesis import strategies as st

from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.client.transport.ordering import HELD_MAX, ReorderBuffer


def notification(sequence: int) -> Notification:
    return Notification("o", "p", "b", 0, (1,), ("s",), None, sequence, 0)


def places(ready: list[Notification]) -> list[tuple[int, int]]:
    return [(one.sequence, one.dropped) for one in ready]


def started(sequence: int = 0) -> ReorderBuffer:
    ordering = ReorderBuffer(has_two_paths=True)
    ordering.begin("run", sequence)
    return ordering


@given(st.lists(st.integers(0, 20) | st.sampled_from(["mark", "settle"])), st.booleans())
def test_each_is_delivered_once_in_order_and_every_gap_is_counted(steps, uses_fast_path) -> None:
    ordering, delivered = started(), []
    for step in [*steps, "mark", "settle"]:
        if step == "mark":
            ordering.mark()
        elif step == "settle":
            delivered += ordering.give_up_gaps()
        elif uses_fast_path and ordering.passes(step):
            delivered.append(notification(step))
        else:
            delivered += ordering.take(notification(step))
    got = [one.sequence for one in delivered]
    assert not ordering.has_gap and got == sorted(set(got))
    assert len(got) + ordering.repeated_count == sum(isinstance(step, int) for step in steps)
    assert len(got) + sum(one.dropped for one in delivered) == max(got, default=-1) + 1


def test_on_a_single_path_a_gap_is_a_loss_at_once() -> None:
    ordering = ReorderBuffer()
    ordering.begin("run", 3)
    assert places(ordering.take(notification(5))) == [(5, 2)]
    assert places(ordering.take(notification(4))) == [] and ordering.repeated_count == 1


def test_only_marked_gaps_are_settled_as_losses() -> None:
    ordering = started()
    assert ordering.take(notification(2)) == [] and ordering.give_up_gaps() == []
    ordering.mark()
    assert ordering.take(notification(4)) == []
    assert places(ordering.take(notification(0))) == [(0, 0)]
    assert places(ordering.give_up_gaps()) == [(2, 1)]
    assert places(ordering.take(notification(3))) == [(3, 0), (4, 0)]


def test_registering_again_gives_up_nothing_that_may_be_in_transit() -> None:
    ordering = started()
    assert ordering.take(notification(1)) == [] and ordering.begin("run", 5) == []
    assert places(ordering.take(notification(0))) == [(0, 0), (1, 0)]
    assert ordering.interruptions == 0


def test_losses_at_the_end_are_counted_once_the_cluster_has_named_its_sequence() -> None:
    ordering = started()
    assert ordering.begin("run", 3) == [] and ordering.has_gap
    ordering.mark()
    assert ordering.give_up_gaps() == [] and ordering.lost_count == 3 and not ordering.has_gap
    assert places(ordering.take(notification(3))) == [(3, 3)]


def test_a_new_numbering_releases_what_was_held_and_counts_as_an_interruption() -> None:
    ordering = started(7)
    assert ordering.take(notification(9)) == []
    ordering.mark()
    assert places(ordering.begin("another", 0)) == [(9, 2)]
    assert ordering.take(notification(1)) == [] and ordering.give_up_gaps() == []
    assert ordering.interruptions == 1


def test_the_number_of_held_notifications_is_limited() -> None:
    ordering = started()
    for sequence in range(1, HELD_MAX + 1):
        assert ordering.take(notification(sequence)) == []
    ready = ordering.take(notification(HELD_MAX + 1))
    assert places(ready)[0] == (1, 1) and len(ready) == HELD_MAX + 1
