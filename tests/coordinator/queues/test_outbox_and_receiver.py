"""A durable receiver and the outbox together: either may die, and nothing is lost or delivered twice."""

from collections import Counter

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from pubsub_cluster.client.durable import AckTracker
from pubsub_cluster.client.notifications import Notification
from pubsub_cluster.coordinator.queues.backlog.queues import Queue
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, StoredQueue
from tests.support.outbox_disk import Disk
from tests.support.outbox_driver import stage
from tests.support.scale import scaled

Key = tuple[str, int]
WINDOW = 3
DEATHS = st.sampled_from([None, "receiver", None, "coordinator"])


class AlertMachine(RuleBasedStateMachine):
    """One receiver, its cluster, a publisher that retries unanswered batches, and a queue each way."""

    def __init__(self) -> None:
        super().__init__()
        self.disk = Disk()
        self.disk.receivers[1] = StoredQueue(1, "ann", "a", 0, 1, 0)
        self.disk.last_receiver = 1
        self.uncommitted: list[tuple[RecordHeader, str, int]] = []  # not yet on disk
        self.unanswered: list[tuple[str, int]] = []
        self.batches = 0
        self.answered: set[Key] = set()
        self.taken: Counter[Key] = Counter()
        self.deaths = 0
        self.start_coordinator()
        self.start_receiver()

    # ---- the cluster ---------------------------------------------------------------------------

    def start_coordinator(self) -> None:
        self.outbox = self.disk.restored(OutboxQuotas())
        self.to_receiver: list[Notification] = []
        self.to_cluster: list[int] = []

    @property
    def receiver(self) -> Queue:
        (found,) = self.outbox.queues
        return found

    @initialize(counts=st.lists(st.integers(1, 3), min_size=1, max_size=4))
    def begin(self, counts: list[int]) -> None:
        """Publish first, because Hypothesis disables rules at random."""
        for count in counts:
            self.publish(count, "answered")

    @rule(count=st.integers(1, 3), fate=st.sampled_from(["answered", "answered", "died", "later"]))
    def publish(self, count: int, fate: str) -> None:
        self.batches += 1
        self.send(f"b{self.batches}", count)
        if fate != "later":
            self.commit(fate == "answered")

    def send(self, batch_id: str, count: int) -> None:
        staged = stage(self.outbox, batch_id, {"ann": count})
        if staged is None:
            self.answer(batch_id, count)
        else:
            self.uncommitted.append((staged, batch_id, count))

    def answer(self, batch_id: str, count: int) -> None:
        self.answered.update((batch_id, idx) for idx in range(count))

    @rule()
    def publish_again(self) -> None:
        again, self.unanswered = self.unanswered, []
        for batch_id, count in again:
            self.send(batch_id, count)

    @rule(is_answered=st.booleans())
    def commit(self, is_answered: bool) -> None:
        """Store a record; the coordinator may die before the publisher is answered."""
        if not self.uncommitted:
            return
        staged, batch_id, count = self.uncommitted.pop(0)
        self.disk.keep(staged)
        if is_answered:
            self.outbox.committed(staged.number)
            self.answer(batch_id, count)
        else:
            self.unanswered.append((batch_id, count))
            self.kill_coordinator()

    @rule()
    def refuse(self) -> None:
        if self.uncommitted:
            self.outbox.failed(self.uncommitted[0][0].number)
            self.unanswered += [(batch_id, count) for _, batch_id, count in self.uncommitted]
            self.uncommitted.clear()

    @rule(death=DEATHS)
    def settle(self, death: str | None) -> None:
        settled = self.outbox.checkpoint()
        if settled is not None:
            self.disk.settle(settled)
        self.die(death)

    @rule(received_count=st.integers(0, WINDOW), death=DEATHS)
    def deliver(self, received_count: int, death: str | None) -> None:
        """Send as much as the window allows; a crash loses what is still in transit."""
        while self.push():
            pass
        for _ in range(received_count):
            self.hear()
        self.die(death)

    def push(self) -> bool:
        push = self.outbox.next_push(self.receiver)
        if push is None:
            return False
        batch_id = self.disk.records[push.share.record.number].batch_id
        for sequence in range(push.sequence, push.sequence + push.count_max):
            idx = sequence - push.share.first
            self.to_receiver.append(Notification("ann", "p", batch_id, idx, (), (), None, sequence, 0))
        self.outbox.pushed(push, push.count_max)
        return True

    def die(self, death: str | None) -> None:
        if death == "coordinator":
            self.kill_coordinator()
        elif death == "receiver":
            self.kill_receiver()

    def kill_coordinator(self) -> None:
        self.deaths += 1
        self.unanswered += [(batch_id, count) for _, batch_id, count in self.uncommitted]
        self.uncommitted.clear()
        self.start_coordinator()
        self.listen()

    # ---- the receiver --------------------------------------------------------------------------

    def start_receiver(self) -> None:
        self.receipts = AckTracker(WINDOW)
        self.queue: list[Notification] = []
        self.taken_by_process: set[Key] = set()
        self.to_receiver.clear()
        self.listen()

    def listen(self) -> None:
        self.outbox.queues.connect(self.receiver, b"c", WINDOW)
        self.receipts.begin(1, self.receiver.acked + 1)

    def hear(self) -> None:
        if self.to_receiver:
            new = self.receipts.hear(self.to_receiver.pop(0))
            if new is not None:
                assert not new.dropped, "nothing was dropped"
                self.queue.append(new)

    @rule(count=st.integers(1, WINDOW))
    def take(self, count: int) -> None:
        for _ in range(min(count, len(self.queue))):
            taken = self.queue.pop(0)
            key = (taken.batch_id, taken.event_index)
            assert key not in self.taken_by_process, "delivered twice in one process"
            self.taken_by_process.add(key)
            self.taken[key] += 1
            self.receipts.mark_processed(taken.sequence)

    @rule(at_rest=st.booleans(), arrives=st.booleans(), death=DEATHS)
    def acknowledge(self, at_rest: bool, arrives: bool, death: str | None) -> None:
        due = self.receipts.due(at_rest)
        if due is not None:
            self.to_cluster.append(due)
        while arrives and self.to_cluster:
            self.outbox.acknowledge(1, self.to_cluster.pop(0))
        self.die(death)

    def kill_receiver(self) -> None:
        self.deaths += 1
        self.to_cluster.clear()
        self.start_receiver()

    # -- invariants ------------------------------------------------------------------------------

    @invariant()
    def no_duplicates_without_a_death(self) -> None:
        assert self.deaths or max(self.taken.values(), default=0) <= 1

    def teardown(self) -> None:
        """In the end every answered batch has been received, and nothing is stored."""
        for _ in range(2 * (self.batches + 1)):
            self.publish_again()
            while self.uncommitted:
                self.commit(True)
            self.deliver(WINDOW, None)
            self.take(WINDOW)
            self.acknowledge(True, True, None)
        assert self.answered <= self.taken.keys(), "lost"
        assert set(self.taken) <= {(f"b{n}", idx) for n in range(self.batches + 1) for idx in range(3)}
        assert self.receiver.waiting_count == 0 and self.receiver.dropped == 0
        self.settle(None)
        assert not self.disk.records


AlertMachine.TestCase.settings = settings(max_examples=scaled(300), stateful_step_count=25, deadline=None)
test_receiver_and_outbox_lose_and_repeat_nothing = AlertMachine.TestCase
