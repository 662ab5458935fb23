"""Merging small records changes nothing that a publisher or consumer can see."""

import random
import sqlite3
import time
from functools import partial

import pytest

from pubsub_cluster.coordinator.queues.backlog import merging, progress
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas, Usage
from pubsub_cluster.coordinator.queues.backlog.stored import MergeRecords
from pubsub_cluster.coordinator.queues.store import outbox_format, outbox_store
from tests.support.outbox_driver import OutboxDriver, fail_after_commit
from tests.support.outbox_queries import checkpoint, query

OWNERS = ("ann", "bob", "cy", "dee")


@pytest.fixture(autouse=True)
def _tiny(monkeypatch):
    monkeypatch.setattr(merging, "UNMERGED_MAX", 7)


def fill(driver, count):
    for name in ("daily", "weekly"):
        driver.create_queue(name, owners=OWNERS, digest_s=1e-3)
    for n in range(count):
        assert driver.publish(f"b{n}", [n], OWNERS[: 1 + n % 4]) is None
        checkpoint(driver)


def drain(driver, name):
    found, driver._now_s = [], max(driver._now_s, time.monotonic() + 1)
    while items := driver.lease(name):
        found += items
        driver.settle(name, "ack", items)
    return sorted((one.event, one.owner, one.batch_id) for one in found)


def expected(numbers):
    return [(n, owner, f"b{n}") for n in numbers for owner in OWNERS[: 1 + n % 4]]


def test_single_events_beyond_the_limit_on_shares_fit_and_keep_their_times_and_ids(tmp_path, monkeypatch):
    with monkeypatch.context() as patch, OutboxDriver(tmp_path, OutboxQuotas(shares_max=50)) as driver:
        queues, start = driver.service.outbox.queues, time.time() - 10_000
        patch.setattr(time, "time", lambda: start + max([one.next for one in queues], default=0))
        fill(driver, 80)
    assert query(tmp_path, "SELECT count(*) FROM records") == 10
    with OutboxDriver(tmp_path) as driver:
        queue = driver.service.outbox.queues.named("default", "daily")
        times = [queue.deliverable(one).since_s(one) for one in (1, 2, 3, 4, 11, 191)]
        assert [round(one - times[0]) for one in times] == [0, 1, 1, 3, 10, 190]
        driver.service.outbox.settle(queue, [1, 2, 3])
        assert driver.service.consumers.of(queue).leases.ages.oldest_s() == times[3]
        driver.publish("b5", [5], OWNERS[:2])  # a resend
        assert drain(driver, "weekly") == expected(range(80))


@pytest.mark.parametrize("reaches_disk", [False, True])
def test_a_failed_merge_loses_nothing(tmp_path, monkeypatch, reaches_disk):
    write = outbox_store._write

    def failing(connection, jobs, *more):
        if not isinstance(jobs[0], MergeRecords):
            return write(connection, jobs, *more)
        if reaches_disk:
            write(connection, jobs, *more)
        raise sqlite3.OperationalError("disk I/O error")

    monkeypatch.setattr(outbox_store, "_write", failing)
    with OutboxDriver(tmp_path) as driver:
        fill(driver, 20)
        assert drain(driver, "daily") == expected(range(20))
    with OutboxDriver(tmp_path) as driver:
        assert (drain(driver, "daily"), drain(driver, "weekly")) == ([], expected(range(20)))
        assert not driver.status()["damaged_records"]


@pytest.mark.parametrize(
    ("lost", "damage"),
    [
        (3, "UPDATE chunks SET value = x'00' WHERE number = (1 << 20) + 3"),
        (0, "UPDATE records SET body = x'00'"),
    ],
)
def test_a_damaged_chunk_loses_only_its_own_publication(tmp_path, lost, damage):
    with OutboxDriver(tmp_path) as driver:
        fill(driver, 8)
    query(tmp_path, damage)
    with OutboxDriver(tmp_path) as driver:
        driver.service.damage_found(1, [1])
        assert drain(driver, "daily") == expected(n for n in range(8) if n != lost)
        assert driver.status()["dropped"] == 2 * (1 + lost)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_what_happens_while_a_merge_is_written_counts(tmp_path, monkeypatch, seed):
    draw, waiting, dead, leased = random.Random(seed), {"a": {}, "b": {}}, set(), []
    monkeypatch.setattr(progress, "CHECKPOINT_CREDIT", draw.choice([0, 256]))
    monkeypatch.setattr(merging, "UNMERGED_MAX", 100)

    def settle(count):
        for name, item in [leased.pop() for _ in range(min(count, len(leased)))]:
            if seed % 2 and draw.random() < 0.2:
                driver.settle(name, "nack", [item])
                dead.add((name, item.sequence))
            else:
                driver.settle(name, "ack", [item])
                del waiting[name][item.sequence]

    (folder := tmp_path / "data").mkdir()
    with OutboxDriver(folder) as driver:
        driver.create_queue("a", owners=OWNERS, attempts_max=1)
        driver.create_queue("b", owners=OWNERS[:2], attempts_max=1)
        for n in range(10):
            driver.publish(f"b{n}", [n, -n][: draw.randint(1, 2)], tuple(draw.sample(OWNERS, 2)))
        for name, own in waiting.items():
            leased += [(name, one) for one in driver.lease(name)]
            own |= {one.sequence: (one.event, one.owner, one.batch_id) for at, one in leased if at == name}
        draw.shuffle(leased)
        settle(draw.choice([0, 25]))
        checkpoint(driver)
        monkeypatch.setattr(merging, "UNMERGED_MAX", 1)
        driver.service.outbox.unmerged._crowded["default"] = None
        driver.until(lambda: any(isinstance(one, partial) for one in driver.service._when_done.values()))
        settle(draw.choice([5, 15, 100]))
        if seed % 3:  # otherwise it stops before it has seen the outcome
            checkpoint(driver)
            assert len(driver.service.outbox._records) <= 1
            settle(3)
    assert query(folder, "SELECT count(*) FROM records") == any(waiting.values())
    with OutboxDriver(folder) as driver:
        for name, own in waiting.items():
            leases = driver.service.consumers.of(driver.service.outbox.queues.named("default", name)).leases
            assert driver.result_of(leases.dead_letters(0, 100)) == sorted(
                one for at, one in dead if at == name
            )
            driver.result_of(leases.replay(None))
            assert drain(driver, name) == sorted(own.values())
        assert driver.service.outbox.usage == Usage()
        assert not driver.status()["dropped"] and not driver.status()["damaged_records"]


def test_a_damaged_first_chunk_of_an_indexed_digest_is_read_only_once(tmp_path, monkeypatch):
    read, attempts = outbox_format.read_chunks, []

    def damaged(connection, keys):
        attempts.extend(key for key in keys if key == (1, 0))
        return read(connection, keys) | ({(1, 0): None} if (1, 0) in keys and len(attempts) < 9 else {})

    with OutboxDriver(tmp_path) as driver:
        fill(driver, 8)
        checkpoint(driver)
        driver._now_s = time.monotonic() + 100
        driver.settle("daily", "release", driver.lease("daily"))
        driver.service.cache.forget(1)
        monkeypatch.setattr(outbox_format, "read_chunks", damaged)
        assert drain(driver, "daily") == expected(range(1, 8)) and len(attempts) == 1


def test_a_refused_record_that_reached_the_disk_does_not_displace_a_merged_one(tmp_path, monkeypatch):
    with OutboxDriver(tmp_path) as driver:
        fill(driver, 2)
        with monkeypatch.context() as patch:
            fail_after_commit(patch)
            assert driver.publish("refused", [99]) is not None
        for n in range(2, 10):
            assert driver.publish(f"b{n}", [n], OWNERS[: 1 + n % 4]) is None
            checkpoint(driver)
    with OutboxDriver(tmp_path) as driver:
        assert drain(driver, "daily") == expected(range(10))


def test_a_merge_does_not_keep_dropping_from_freeing_space(tmp_path):
    with OutboxDriver(tmp_path) as driver:
        driver.create_queue("refusing", owners=("bob",))
        driver.create_queue("dropping", owners=("ann",), on_full="drop_oldest")
        for n in range(24):
            driver.publish(f"b{n}", ["x" * 5_000 if n % 4 else ""], ("ann" if n % 4 else "bob",))
            checkpoint(driver)
        assert driver.service.outbox.usage.pinned_bytes < 5_000


def test_at_the_size_limit_a_queue_drops_little_although_another_shares_its_merged_records(tmp_path):
    with OutboxDriver(tmp_path, OutboxQuotas(all_size_bytes_max=200_000)) as driver:
        for owner in OWNERS[:2]:
            driver.create_queue(owner, owners=(owner,), on_full="drop_oldest")
        queue = driver.service.outbox.queues.named("default", "ann")
        for n in range(60):
            driver.publish(f"b{n}", ["x" * 5_000 if n % 4 else ""], ("ann" if n % 4 else "bob",))
            checkpoint(driver)
        assert queue.dropped and queue.waiting_count > 30
    with OutboxDriver(tmp_path) as driver:
        assert (len(drain(driver, "ann")), len(drain(driver, "bob"))) == (queue.waiting_count, 15)
