"""The limits of `PublisherOrder`; `tests/integration/clients/` tests the order itself."""

from types import SimpleNamespace

import pytest

from pubsub_cluster.base.errors import BusyError, StoreError
from pubsub_cluster.coordinator.events.publisher_order import PublisherOrder
from pubsub_cluster.coordinator.runner import WAITING_SIZE_BYTES_MAX
from pubsub_cluster.coordinator.transport.reply_cache import Reply


def added(order, batch_id, after=None, publisher="p"):
    publication = SimpleNamespace(key=("batch", publisher, batch_id), tenant="t")
    order.add(publication, after)
    return publication


def test_held_batches_are_bounded_but_a_first_batch_always_passes():
    order = PublisherOrder(lambda _: False)
    first, second, third = (added(order, name) for name in "abc")
    started = []
    order.hold(second, lambda: started.append("b"), WAITING_SIZE_BYTES_MAX)
    with pytest.raises(BusyError, match="too many bytes"):
        order.hold(third, "c", 1)
    with pytest.raises(BusyError, match="too many bytes"):
        added(order, "d")
    other = added(order, "a", publisher="q")
    assert order.enter_task_queue([other])
    order.end(first, Reply({}))
    order.start_due()
    assert started == ["b"]
    for publication in (second, third, other, added(order, "d")):
        order.end(publication, Reply({}))
    assert not (order or order._undelivered or order._held_bytes.total())


def test_the_next_batch_does_not_wait_for_a_commit_but_fails_with_it():
    order = PublisherOrder(lambda _: False)
    order.end(first := added(order, "a"), Reply({}, waits_for=1))
    second = added(order, "b", after="a")
    assert order.enter_task_queue([second]) and not order.refusal(second)
    order.end(first, Reply({}, error=StoreError("no room")))
    added(order, "a")  # its retry is now behind the second
    assert order.refusal(second).fields["after"] == "a"


def test_a_batch_that_saw_older_rules_than_the_one_before_must_be_sent_again():
    order = PublisherOrder(lambda _: False)
    first, second, other = added(order, "a"), added(order, "b"), added(order, "a", publisher="q")
    order.begin(first, 2)
    order.end(first, Reply({}))
    order.begin(other, 1)
    with pytest.raises(BusyError, match="newer subscriptions"):
        order.begin(second, 1)


def test_a_group_enters_the_task_queue_only_behind_its_publishers_earlier_batches():
    order = PublisherOrder(lambda _: False)
    first, second, third, other = *(added(order, name) for name in "abc"), added(order, "a", publisher="q")
    assert not any(map(order.enter_task_queue, ([other, second], [first, third], [second, first])))
    assert order.enter_task_queue([first]) and order.enter_task_queue([second, other, third])
