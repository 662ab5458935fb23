"""Leases of a named queue against a plain model, through restarts."""

import random
from collections import Counter
from typing import NamedTuple

import pytest

from pubsub_cluster.coordinator.queues.backlog import outbox, progress
from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.coordinator.queues.backlog.stored import RecordHeader, StoredQueue, StoredShare
from pubsub_cluster.protocol.queues import QueueSettings
from tests.support.outbox_disk import Disk
from tests.support.steps import finished


class Item(NamedTuple):
    sequence: int
    attempt: int


class Driver:
    """One queue, whose notifications each have a chunk of their own."""

    def __init__(self, **settings):
        self.disk, self.now_s, self.owners, self.deleted = Disk(), 0.0, {}, set()
        self.disk.receivers[1] = StoredQueue(1, "", "q", 0, 1, 0)
        self.disk.definitions[1] = Definition(1, "default", "token", QueueSettings(**settings))
        self.restart()

    def restart(self):
        self.outbox = self.disk.restored(OutboxQuotas())
        self.queue = self.outbox.queues[1]
        self.leases = Leases(self.outbox, self.queue)

    def checkpoint(self):
        if (settled := self.outbox.checkpoint()) is not None:
            self.disk.settle(settled)
            self.deleted.update(settled.chunks)
            self.deleted -= {one for one in self.deleted if one[0] in settled.finished}

    def publish(self, owners):
        count = len(owners)
        shares, ends = [StoredShare(1, count, count, None)], list(range(1, count + 1))
        header = self.outbox.stage(
            RecordHeader(0, "p", "b", 0, shares, ends, [1] * count, self.now_s), self.now_s
        )
        self.disk.keep(header)
        self.outbox.committed(header.number)
        new = dict(enumerate(owners, shares[0].first))
        self.owners |= new
        return new

    def receive(self, count=100, lease_s=10.0):
        leases, lanes, is_digest = self.leases, self.leases.lanes, self.queue.defined.settings.is_digest
        leases.expire(self.now_s)
        while True:
            lanes.wake(count, self.now_s)
            while (is_digest or lanes.ready_count < count) and (run := lanes.unindexed(count)):
                assert (run.share.record.number, run.chunk) not in self.deleted
                owners = [self.owners[one] for one in run.sequences]
                lanes.index(run, owners, self.now_s, 0 if is_digest else count - lanes.ready_count)
            if not lanes.ready_count:
                return 0, []
            lease = leases.lease(count, self.now_s, lease_s)
            runs = self.queue.shares.runs(sorted(lease.owners))
            assert not self.deleted & {(run.share.record.number, run.chunk) for run in runs}
            if lease.owners:
                return lease.number, [Item(one, lease.attempts.get(one, 1)) for one in lease.owners]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(60))
def test_random_operations_keep_order_and_lose_nothing(seed, monkeypatch):
    if seed % 3:
        monkeypatch.setattr(progress, "CHECKPOINT_CREDIT", 0)
        monkeypatch.setattr(outbox, "NARROWED_ENTRIES_MIN", 2)
        monkeypatch.setattr(outbox, "NARROWED_RATIO", 2)
    draw = random.Random(seed)
    digest_s, most = draw.choice([0, 0, 5]), draw.choice([12, 10_000])
    driver = Driver(attempts_max=3, digest_s=digest_s, backlog_max=most, on_full="drop_oldest")
    waiting, dead, attempts, queued_s = {}, set(), Counter(), {}
    leased, stale, delayed, replayed, dropped = {}, [], {}, set(), 0
    may_be_delayed, acknowledged_late, lapsed, earlier = False, set(), set(), set()

    def fail(sequence, delay_s, may_die=True):
        del leased[sequence]
        if sequence in waiting and attempts[sequence] >= 3 and may_die:
            dead.add(sequence)
        elif sequence in waiting:
            delayed[sequence] = driver.now_s + delay_s

    def remove(sequence):
        waiting.pop(sequence, None)
        dead.discard(sequence)

    def receive(count):
        number, items = driver.receive(count)
        locked = {driver.owners[sequence] for sequence in leased}
        locked |= {waiting[s] for s, due_s in delayed.items() if s in waiting and due_s > driver.now_s}
        free = [s for s in waiting if s not in dead and waiting[s] not in locked]
        if not (digest_s or delayed or may_be_delayed):
            assert bool(items) == bool(free), "an owner that is not leased is served"
        assert digest_s or len(items) <= count
        for owner in {driver.owners[item.sequence] for item in items}:
            got = [item.sequence for item in items if driver.owners[item.sequence] == owner]
            own = [s for s in free if waiting[s] == owner]
            assert set(got) <= set(own) and len(set(got)) == len(got)
            is_taken_apart = any(attempts[s] >= 3 for s in own)
            assert not digest_s or is_taken_apart or sorted(got) == own, "a digest is whole"
            may_be_early = most == 12 or owner in acknowledged_late  # it was due by one that has gone
            assert may_be_early or min(queued_s[s] for s in got) + digest_s <= driver.now_s
            in_order = [s for s in got if s not in replayed]
            assert in_order == [s for s in own if s not in replayed][: len(in_order)]
        for item in items:
            attempts[item.sequence] += 1
            assert item.attempt == attempts[item.sequence]
            leased[item.sequence] = number, driver.now_s + 10
            stale.append((number, item.sequence))
        return items

    for _ in range(300):
        step, leases = draw.randrange(20), driver.leases
        sequence = draw.choice(list(leased)) if leased else None
        if step < 3:
            new = driver.publish(draw.choices("abcde", k=draw.choice([1, 3, 9])))
            waiting |= new
            queued_s |= dict.fromkeys(new, driver.now_s)
            for oldest in sorted(waiting)[:-most]:
                remove(oldest)
                dropped += 1
        elif step < 7:
            receive(draw.choice([1, 2, 10]))
        elif step < 11 and sequence:
            assert leases.ack(leased.pop(sequence)[0], [sequence], driver.now_s) == (
                True,
                sequence in waiting,
            )
            remove(sequence)
        elif step < 13 and sequence:
            delay_s = draw.choice([0, 0, 0, 7]) if seed % 2 else 0
            assert leases.nack(
                leased[sequence][0], [sequence], delay_s, "no", driver.now_s, is_singled_out=bool(digest_s)
            )
            fail(sequence, delay_s)
            delayed = {s: due_s for s, due_s in delayed.items() if due_s > driver.now_s}
        elif step == 13 and sequence:
            assert leases.nack(leased.pop(sequence)[0], [sequence], 0, None, driver.now_s)
            attempts[sequence] -= 1
        elif step == 14 and stale:
            number, old = draw.choice(stale)
            if leased.get(old, (None,))[0] != number:
                if draw.random() < 0.3:
                    assert not leases.nack(number, [old], 0, "late", driver.now_s)
                    lapsed.discard((number, old))
                counts = (number, old) in lapsed or (number, old) in earlier
                assert leases.ack(number, [old], driver.now_s) == (False, counts and old in waiting)
                if counts:
                    acknowledged_late.add(waiting.get(old))
                    remove(old)
        elif step == 15:
            driver.now_s += draw.choice([1, 6])
            leases.expire(driver.now_s)
            sizes = Counter(leased.values())
            for overdue in [s for s, (_, deadline_s) in leased.items() if deadline_s <= driver.now_s]:
                lapsed.add((leased[overdue][0], overdue))
                fail(overdue, 0, may_die=sizes[leased[overdue]] == 1)
            delayed = {s: due_s for s, due_s in delayed.items() if due_s > driver.now_s}
        elif step == 16:
            assert finished(leases.dead_letters(0, 1_000)) == sorted(dead)
            chosen = set(draw.sample(sorted(dead), len(dead) // 2 + len(dead) % 2))
            if draw.random() < 0.5:
                assert finished(leases.purge(chosen)) == len(chosen)
                for one in chosen:
                    remove(one)
            else:
                assert finished(leases.replay(None if chosen == dead else chosen)) == len(chosen)
                dead -= chosen
                replayed |= chosen
                for one in chosen:
                    attempts[one] = 0
        elif step == 19 and (alive := [s for s in waiting if s not in dead]):
            owner = waiting[chosen := draw.choice(alive)]
            if draw.random() < 0.5:
                assert leases.skip({owner: {chosen}}, driver.now_s) == 1
                dead.add(chosen)
                lapsed.add((leased.pop(chosen, [None])[0], chosen))
            else:
                own = {s for s in alive if waiting[s] == owner}
                assert leases.discard({owner: own}, driver.now_s) == len(own)
                for one in own:
                    remove(one)
            delayed = {s: due_s for s, due_s in delayed.items() if waiting.get(s) != owner}
            may_be_delayed = bool(seed % 2)  # a delay outlasts the skipping of a later notification
        elif step == 17:
            driver.checkpoint()
        elif step == 18 and draw.random() < 0.3:
            driver.checkpoint()
            driver.restart()
            earlier.update(stale)
            leased.clear()
            delayed.clear()
        queue, alive = driver.queue, [s for s in waiting if s not in dead]
        assert (queue.waiting_count, queue.dead_count, queue.dropped) == (len(waiting), len(dead), dropped)
        assert (queue.tenant_backlog.count, queue.tenant_backlog.size_bytes) == (
            len(waiting),
            queue.size_bytes,
        )
        assert driver.leases.leased_count == len(leased)
        assert (
            driver.leases.ages.oldest_s() is None
            if not alive
            else driver.leases.ages.oldest_s() <= queued_s[min(alive)]
        )

    for sequence in list(leased):
        driver.leases.ack(leased.pop(sequence)[0], [sequence], driver.now_s)
        remove(sequence)
    driver.now_s += 100
    while items := receive(5):
        for item in items:
            driver.leases.ack(leased.pop(item.sequence)[0], [item.sequence], driver.now_s)
            remove(item.sequence)
    assert waiting.keys() == dead and finished(driver.leases.purge(None)) == len(dead)
    driver.checkpoint()
    assert not driver.disk.records and driver.outbox.usage == type(driver.outbox.usage)()


@pytest.mark.parametrize("seed", range(48))
def test_only_bad_notifications_become_dead_letters(seed):
    """The consumer cannot say which notification was at fault: it crashes, or rejects all that is left."""
    draw = random.Random(seed)
    digest_s, style = 5 * (seed % 2), ["crashes", "crashes after acks", "rejects the rest"][seed % 3]
    attempts_max = draw.choice([2, 3, 10] if style == "rejects the rest" else [1, 2, 3, 10])
    driver = Driver(attempts_max=attempts_max, digest_s=digest_s)
    bad, accepted, rounds = set(), {}, 4

    while rounds or driver.queue.waiting_count > driver.queue.dead_count:
        assert driver.now_s < 10_000, "the queue drains"
        if rounds and draw.random() < 0.2:
            rounds -= 1
            new = driver.publish(draw.choices(range(30), k=draw.choice([1, 20, 60])))
            bad |= {s for s in new if draw.random() < 0.05}
        if draw.random() < 0.01:
            driver.checkpoint()
            driver.restart()
        number, items = driver.receive(draw.choice([3, 100]))
        driver.now_s += 0 if items else 6
        good = items[: next((at for at, item in enumerate(items) if item.sequence in bad), len(items))]
        handled = [] if style == "crashes" and good != items else good
        for item in handled:
            accepted[item.sequence] = item.attempt
            driver.leases.ack(number, [item.sequence], driver.now_s)
        rejected = items[len(handled) :] if style == "rejects the rest" else []
        for item in rejected:
            driver.leases.nack(
                number, [item.sequence], 0, "no", driver.now_s, is_singled_out=len(rejected) == 1
            )

    assert set(finished(driver.leases.dead_letters(0, 1_000))) == bad
    assert accepted.keys() == driver.owners.keys() - bad
    troubled = {driver.owners[sequence] for sequence in bad} if digest_s else set()
    assert max(attempt for s, attempt in accepted.items() if driver.owners[s] not in troubled) <= 6
    assert max(accepted.values()) <= max(attempts_max + 1, 3)
    for owner in range(30):
        own = [sequence for sequence in accepted if driver.owners[sequence] == owner]
        assert own == sorted(own)


def test_failing_retries_take_turns_with_full_receives():
    driver = Driver()
    driver.publish("abc")
    driver.receive()
    driver.now_s += 11
    driver.publish(range(40))
    assert [driver.receive(10)[1][-1].attempt for _ in range(6)] == [2, 1, 2, 1, 2, 1]
    assert driver.leases.leased_count >= 3 + 3 * 9


@pytest.mark.parametrize("attempts_max", [2, 3])
def test_retries_share_receives_again_while_they_succeed_unless_they_are_the_last(attempts_max):
    driver, sizes = Driver(attempts_max=attempts_max), []
    driver.publish(range(600))
    driver.receive(600)
    driver.now_s += 11
    while (lease := driver.receive())[1]:
        sizes.append(len(lease[1]))
        for item in lease[1]:
            driver.leases.ack(lease[0], [item.sequence], driver.now_s)
    assert (sizes[0], max(sizes), sum(sizes)) == (1, 1 if attempts_max == 2 else 100, 600)


@pytest.mark.parametrize("failed_runs", [{0}, {0, 1, 2}, {0, 6}, {0, 4, 9}])
def test_a_consumer_with_one_receive_per_run_catches_up_after_failures(failed_runs):
    driver = Driver()
    driver.publish(range(95))
    for run in range(max(failed_runs) + 13):
        driver.publish(range(100 + 5 * run, 105 + 5 * run))
        number, items = driver.receive(500)
        for item in items:
            if run in failed_runs:
                driver.leases.nack(number, [item.sequence], 0, "down", driver.now_s)
            else:
                driver.leases.ack(number, [item.sequence], driver.now_s)
    assert not driver.queue.waiting_count


def test_last_attempts_do_not_hold_up_new_notifications():
    driver, attempts = Driver(attempts_max=2), []
    driver.publish(range(50))
    driver.receive()
    driver.now_s += 11
    for run in range(4):
        driver.publish([f"new{run}"])
        number, items = driver.receive()
        attempts.append(items[0].attempt)
        for item in items:
            driver.leases.ack(number, [item.sequence], driver.now_s)
    assert attempts == [2, 1, 2, 1]


@pytest.mark.parametrize(("owners", "sizes"), [("a", [1, 1]), ("aa", [2, 2, 1, 1])])
def test_only_a_digest_of_several_gets_further_attempts(owners, sizes):
    driver, found = Driver(attempts_max=2, digest_s=5), []
    driver.publish(owners)
    driver.now_s += 11
    while items := driver.receive()[1]:
        found.append(len(items))
        driver.now_s += 11
    assert (found, driver.queue.dead_count) == (sizes, len(owners))


def test_an_extended_lease_ends_later():
    driver = Driver()
    driver.publish("ab")
    number, _ = driver.receive()
    assert (driver.leases.extend(number, [1], 50.0), driver.leases.extend(number + 1, [2], 50.0)) == (1, 0)
    driver.now_s = 11.0
    assert [item.sequence for item in driver.receive(lease_s=100)[1]] == [2]
    driver.now_s = 50.0
    assert [item.sequence for item in driver.receive()[1]] == [1]


def test_a_dead_letter_keeps_only_its_own_chunk_and_the_first():
    driver = Driver(attempts_max=1)
    driver.publish([str(number) for number in range(40)])
    number, items = driver.receive()
    driver.leases.nack(number, [30], 0, "no", 0)
    for item in items:
        if item.sequence != 30:
            driver.leases.ack(number, [item.sequence], 0)
    driver.checkpoint()
    assert {chunk for _, chunk in driver.deleted} == set(range(40)) - {0, 29}
    assert driver.outbox.usage.size_bytes == 2
