"""The outbox of durable receivers: a stateful test against a plain model, and edge cases."""

from collections import defaultdict

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from pubsub_cluster.base.errors import LimitError, ProtocolError
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import (
    Checkpoint,
    RecordHeader,
    StoredQueue,
    StoredShare,
)
from tests.support.outbox_disk import Disk
from tests.support.outbox_driver import personal_receiver, stage
from tests.support.scale import scaled

OWNERS, NAMES = ("ann", "bob"), ("a", "b")
BOUNDS = OutboxQuotas(receivers_max=4, notifications_max=6, shares_max=9)
Key = tuple[str, int]  # batch id and event index


class OutboxMachine(RuleBasedStateMachine):
    """An outbox, its disk, and each receiver's undelivered keys by sequence."""

    def __init__(self) -> None:
        super().__init__()
        self.disk = Disk()
        self.outbox = Outbox(BOUNDS)
        self.waiting: list[tuple[RecordHeader, str]] = []
        self.batches = 0
        self.expected_keys: dict[int, dict[int, Key]] = defaultdict(
            dict
        )  # by receiver and sequence, if durable
        self.pushed: dict[int, set[int]] = defaultdict(set)  # sequences, on the present connection
        self.retry: Checkpoint | None = None

    def every(self) -> list[Queue]:
        return list(self.outbox.queues)

    @initialize()
    def begin(self) -> None:
        """Create a receiver first, because Hypothesis disables rules at random."""
        self.make("ann", "a")
        self.connect("ann", "a", 3)
        self.publish({"ann": 2})
        self.commit()

    @rule(owner=st.sampled_from(OWNERS), name=st.sampled_from(NAMES))
    def make(self, owner: str, name: str) -> None:
        if self.outbox.queues.find(owner, name) is None:
            receiver = self.outbox.make(owner, name)
            self.outbox.mark_bound(receiver)  # so that it drops; the recorder does the refusing
            stored = StoredQueue(receiver.number, owner, name, 0, 1, 0, is_bound=True)
            self.disk.receivers[receiver.number] = stored
            self.disk.last_receiver = receiver.number
            receiver.is_open = True

    @rule(owner=st.sampled_from(OWNERS), name=st.sampled_from(NAMES), window=st.integers(1, 4))
    def connect(self, owner: str, name: str, window: int) -> None:
        receiver = self.outbox.queues.find(owner, name)
        if receiver is not None:
            self.outbox.queues.connect(receiver, b"c" + name.encode(), window)
            self.pushed[receiver.number].clear()

    @rule(name=st.sampled_from(NAMES))
    def gone(self, name: str) -> None:
        self.outbox.queues.gone(b"c" + name.encode())
        assert not [r for r in self.outbox.queues.connected() if r.identity == b"c" + name.encode()]

    @rule(owner=st.sampled_from(OWNERS), name=st.sampled_from(NAMES))
    def forget(self, owner: str, name: str) -> None:
        receiver = self.outbox.queues.find(owner, name)
        if receiver is not None:
            self.outbox.forget(receiver)
            del self.disk.receivers[receiver.number]

    @rule(events=st.dictionaries(st.sampled_from(OWNERS), st.integers(1, 4), min_size=1))
    def publish(self, events: dict[str, int]) -> None:
        self.batches += 1
        self.stage(f"b{self.batches}", events)

    def stage(self, batch_id: str, events: dict[str, int]) -> RecordHeader | None:
        staged = stage(self.outbox, batch_id, events)
        if staged is not None:
            self.waiting.append((staged, batch_id))
        return staged

    @rule()
    def commit(self) -> None:
        if self.waiting:
            staged, batch_id = self.waiting.pop(0)
            self.disk.keep(staged)
            for share in staged.shares:
                for idx in range(share.count):
                    self.expected_keys[share.queue][share.first + idx] = (batch_id, idx)
            self.outbox.committed(staged.number)

    @rule()
    def fail(self) -> None:
        if self.waiting:
            self.outbox.failed(self.waiting[0][0].number)
            self.waiting.clear()

    @rule(good=st.booleans())
    def settle(self, good: bool) -> None:
        settled = self.outbox.checkpoint()
        if settled is None:
            return
        if good:
            self.disk.settle(settled)
            assert self.outbox.checkpoint() is None
        else:
            self.outbox.checkpoint_again(settled)

    @rule(count=st.integers(1, 3), blocked=st.booleans())
    def push(self, count: int, blocked: bool) -> None:
        for receiver in self.outbox.queues.connected():
            push = self.outbox.next_push(receiver)
            if push is None:
                continue
            assert push.share.record.number in self.disk.records, "sent before it was durable"
            count = min(count, push.count_max)
            for sequence in range(push.sequence, push.sequence + count):
                assert sequence not in self.pushed[receiver.number], "sent twice on one connection"
                assert sequence in self.expected_keys[receiver.number]
                self.pushed[receiver.number].add(sequence)
            self.outbox.pushed(push, count)
            receiver.is_blocked = blocked
            in_flight = [s for s in self.pushed[receiver.number] if s >= receiver.head]
            assert len(in_flight) <= receiver.window

    @rule(data=st.data())
    def acknowledge(self, data: st.DataObject) -> None:
        for receiver in self.every():
            if self.pushed[receiver.number]:
                sequence = data.draw(st.sampled_from(sorted(self.pushed[receiver.number])))
                self.outbox.acknowledge(receiver.number, sequence)
                assert receiver.head > sequence

    @rule()
    def restart(self) -> None:
        before = {receiver.number: (receiver.head, receiver.kept) for receiver in self.every()}
        self.outbox = self.disk.restored(BOUNDS)
        self.waiting.clear()
        for receiver in self.every():
            head, kept = before[receiver.number]
            assert receiver.kept == kept and receiver.head <= head, "lost, or acknowledged twice"
        self.pushed.clear()

    @rule(data=st.data())
    def publish_again(self, data: st.DataObject) -> None:
        """After a restart, a stored share is not stored again, unless its matches have changed."""
        if not self.disk.records or self.waiting:
            return
        header = self.disk.records[data.draw(st.sampled_from(sorted(self.disk.records)))]
        self.restart()
        stored = {
            (share.queue, share.count)
            for one in self.disk.records.values()
            for share in one.shares
            if one.batch_id == header.batch_id
        }
        staged = self.stage(header.batch_id, dict.fromkeys(OWNERS, 4))
        new = {share.queue for share in staged.shares} if staged else set()
        assert new == {one.number for one in self.every() if (one.number, 4) not in stored}

    @invariant()
    def tenant_backlog_is_the_sum_of_its_queues(self) -> None:
        queues, backlog = self.every(), self.outbox.queues.backlog_of("default", is_personal=True)
        assert backlog.count == sum(one.held_count for one in queues)
        assert backlog.size_bytes == sum(one.size_bytes for one in queues)

    @invariant()
    def backlog_is_contiguous_and_bounded(self) -> None:
        for receiver in self.every():
            sequences = [s for share in receiver.shares for s in range(share.first, share.last + 1)]
            assert not sequences or sequences[-1] == receiver.next - 1
            assert [s for s in sequences if s >= receiver.head] == list(range(receiver.head, receiver.next))
            assert receiver.waiting_count <= BOUNDS.notifications_max
            assert receiver.acked < receiver.head
            # Every notification is acknowledged, dropped or still stored.
            assert receiver.dropped <= receiver.head - 1
            assert receiver.size_bytes == sum(s.size_bytes for s in receiver.shares if s.record.is_committed)
            stored = {share.first for header in self.disk.records.values() for share in header.shares}
            assert all(share.first in stored for share in receiver.shares if share.record.is_committed)
        assert self.outbox.usage.share_count == sum(len(receiver.shares) for receiver in self.every())
        assert (
            self.outbox.usage.share_count
            <= BOUNDS.shares_max + len(self.waiting) * len(OWNERS) * len(NAMES) + 4
        )


OutboxMachine.TestCase.settings = settings(max_examples=scaled(100), stateful_step_count=40, deadline=None)
test_outbox_against_the_model = OutboxMachine.TestCase


def outbox_with(bounds: OutboxQuotas = BOUNDS, *owners: str) -> Outbox:
    outbox = Outbox(bounds)
    for owner in owners:
        personal_receiver(outbox, owner, "a")
    return outbox


def publish(outbox: Outbox, batch_id: str, count: int, size_bytes: int = 1, owner: str = "ann") -> None:
    staged = stage(outbox, batch_id, {owner: count}, size_bytes)
    assert staged is not None
    outbox.committed(staged.number)


def test_oldest_notifications_are_dropped_and_counted_at_the_limit() -> None:
    outbox = outbox_with(OutboxQuotas(notifications_max=5, size_bytes_max=100), "ann")
    (receiver,) = outbox.queues
    publish(outbox, "b1", 4)
    publish(outbox, "b2", 4)
    assert (receiver.head, receiver.kept, receiver.dropped) == (4, 8, 3)
    publish(outbox, "b3", 1, size_bytes=97)
    assert (receiver.head, receiver.dropped) == (9, 8), "a share of four bytes does not fit beside 97"
    publish(outbox, "b4", 1, size_bytes=1_000)
    assert (receiver.head, receiver.kept) == (10, 10), "one publication is kept whatever its size"


def test_refused_record_found_on_disk_is_superseded() -> None:
    outbox = Outbox(BOUNDS)
    shares = {"good": (1, 2), "refused": (3, 3), "later": (3, 1)}
    records = [
        (RecordHeader(number, "p", name, 7, [StoredShare(1, count, count, None, 0, first)], [count], [1]), {})
        for number, (name, (first, count)) in enumerate(shares.items(), 1)
    ]
    outbox.restore([(StoredQueue(1, "ann", "a", 0, 1, 0), None)], records, 1)
    (receiver,) = outbox.queues
    assert [(share.first, share.last, share.record.number) for share in receiver.shares] == [
        (1, 2, 1),
        (3, 3, 3),
    ]
    assert (receiver.kept, receiver.size_bytes, outbox.usage.share_count) == (3, 3, 2)
    settled = outbox.checkpoint()
    assert settled is not None and settled.finished == [2]


def test_total_size_limit_drops_the_oldest_record() -> None:
    outbox = outbox_with(OutboxQuotas(shares_max=3, all_size_bytes_max=100), "ann", "bob")
    ann, bob = outbox.queues
    for number in range(3):
        publish(outbox, f"a{number}", 1)
    publish(outbox, "b", 1, owner="bob")
    assert (ann.dropped, bob.dropped, outbox.usage.share_count) == (1, 0, 3)
    settled = outbox.checkpoint()
    assert settled is not None and settled.finished == [1]


@pytest.mark.parametrize("window", [1, 2, 10])
def test_unreadable_record_becomes_a_gap(window: int) -> None:
    outbox = outbox_with(OutboxQuotas(), "ann")
    (receiver,) = outbox.queues
    for batch in range(5):
        publish(outbox, f"b{batch}", 2)
    outbox.queues.connect(receiver, b"c", window)
    assert [outbox.lost(number) for number in (2, 3, 3, 5)] == [1, 1, 0, 1]
    assert (receiver.head, receiver.dropped) == (1, 6)
    expected_keys = []
    for _ in range(20):
        push = outbox.next_push(receiver)
        if push is None:
            if expected_keys[-1] > receiver.acked:
                outbox.acknowledge(receiver.number, expected_keys[-1])
            continue
        expected_keys += range(push.sequence, push.sequence + push.count_max)
        outbox.pushed(push, push.count_max)
    assert expected_keys == [1, 2, 7, 8]
    assert receiver.waiting_count == 0, "nothing is kept of the last one, either"


def test_only_sent_notifications_can_be_acknowledged() -> None:
    outbox = outbox_with(BOUNDS, "ann")
    (receiver,) = outbox.queues
    publish(outbox, "b1", 2)
    with pytest.raises(ProtocolError, match="has not been sent"):
        outbox.acknowledge(receiver.number, 3)
    assert outbox.acknowledge(77, 1) is None, "a forgotten receiver"
    outbox.acknowledge(receiver.number, 2)
    outbox.acknowledge(receiver.number, 1)
    assert receiver.acked == 2, "acknowledgements only move forward"


def test_receivers_are_limited_and_their_numbers_are_never_reused() -> None:
    outbox = Outbox(OutboxQuotas(receivers_max=2))
    first, second = outbox.make("ann", "a"), outbox.make("ann", "b")
    with pytest.raises(LimitError):
        outbox.make("ann", "c")
    outbox.forget(second)
    outbox.forget(first)
    assert outbox.make("ann", "b").number == 3


def test_newer_connection_gets_all_unacknowledged_notifications() -> None:
    outbox = outbox_with(BOUNDS, "ann")
    (receiver,) = outbox.queues
    publish(outbox, "b1", 3)
    receivers = outbox.queues
    assert receivers.connect(receiver, b"one", 10) is None
    push = outbox.next_push(receiver)
    assert push is not None and push.count_max == 3
    outbox.pushed(push, 3)
    outbox.acknowledge(receiver.number, 1)
    assert outbox.next_push(receiver) is None
    assert receivers.connect(receiver, b"two", 1) == b"one"
    receivers.gone(b"one")
    push = outbox.next_push(receiver)
    assert push is not None and (push.sequence, push.count_max) == (2, 1)


def test_overflow_of_many_queues_needs_no_search_per_queue(monkeypatch):
    outbox, searches = Outbox(OutboxQuotas(shares_max=640)), []
    for number in range(640):
        personal_receiver(outbox, f"o{number}")
    by_tenant = outbox.queues.by_tenant
    monkeypatch.setattr(outbox.queues, "by_tenant", lambda: searches.append(1) or by_tenant())
    for number in range(740):
        outbox.committed(stage(outbox, f"b{number}", {f"o{number % 640}": 1}).number)
    assert [queue.dropped for queue in outbox.queues] == [1] * 100 + [0] * 540
    assert len(searches) < 25


def test_a_queue_that_is_being_freed_costs_no_other_a_notification(monkeypatch):
    monkeypatch.setattr("pubsub_cluster.coordinator.queues.backlog.outbox.STEP_SHARES", 1)
    outbox = Outbox(OutboxQuotas(shares_max=10))
    deleted, other = outbox.make("ann", "a"), outbox.make("bob", "b")
    deleted.is_open = other.is_open = True
    for n in range(10):
        outbox.committed(stage(outbox, f"a{n}", {"ann": 1}).number)
    stage(outbox, "uncommitted", {"ann": 1})
    outbox.forget(deleted)
    for n in range(5):
        outbox.committed(stage(outbox, f"b{n}", {"bob": 1}).number)
    assert other.tenant_backlog.count == 5
    while outbox.queues.deleted:
        outbox.free_some(deleted)
    assert other.waiting_count == outbox.usage.share_count == other.tenant_backlog.count == 5
