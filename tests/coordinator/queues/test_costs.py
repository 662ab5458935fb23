"""What consuming costs, in calls and bytes: it follows what is taken or changed, not what is stored."""

import sys
from contextlib import ExitStack, contextmanager, nullcontext
from types import SimpleNamespace

import pytest

from pubsub_cluster.base.errors import BusyError, CallerError
from pubsub_cluster.coordinator.queues.backlog import chunks, progress
from pubsub_cluster.coordinator.queues.backlog.receipts import read_receipts
from pubsub_cluster.coordinator.queues.consuming import consumers
from pubsub_cluster.coordinator.queues.store import chunk_cache, outbox_format
from tests.simulation.cluster import SimulatedCluster
from tests.support.outbox_driver import OutboxDriver
from tests.support.outbox_queries import checkpoint, query

OWNERS = tuple(f"u{n}" for n in range(200))


@contextmanager
def counted_calls():
    """Count the calls of Python functions."""
    count = [0]
    sys.setprofile(lambda _, event, __: count.append(count.pop() + (event == "call")))
    try:
        yield count
    finally:
        sys.setprofile(None)


def test_a_dead_letter_does_not_keep_the_bookkeeping_of_its_batch(tmp_path):
    with OutboxDriver(tmp_path) as driver:
        driver.create_queue("q", owners=OWNERS, attempts_max=1)
        driver.publish("b", list(range(200)), OWNERS)
        while items := driver.lease("q", max=10_000):
            driver.settle("q", "nack", [one for one in items if one.sequence == 12_345])
            driver.settle("q", "ack", [one for one in items if one.sequence != 12_345])
    assert query(tmp_path, "SELECT length(value) FROM records") < 2_000
    assert query(tmp_path, "SELECT count(*) FROM journal") == 0
    with OutboxDriver(tmp_path) as driver:
        queue = driver.service.outbox.queues.named("default", "q")
        share = queue.shares.oldest
        assert sum(map(sys.getsizeof, (share.states, share.places, share.offsets))) < 300
        assert driver.result_of(driver.service.consumers.of(queue).leases.replay(None)) == 1
        assert [(one.sequence, one.owner, one.event) for one in driver.lease("q")] == [(12_345, "u144", 61)]


def drain_slowly(folder, event_count):
    with OutboxDriver(folder) as driver:
        driver.create_queue("q", owners=OWNERS)
        driver.publish("b", list(range(event_count)), OWNERS)
        for _ in range(40):
            driver.settle("q", "ack", driver.lease("q", max=10))
            checkpoint(driver)


def test_checkpoints_cost_what_has_changed(tmp_path, monkeypatch):
    put, totals = outbox_format.put_progress, []

    def counted(connection, rows):
        totals[-1] += sum(len(one.states) for one in rows)
        put(connection, rows)

    monkeypatch.setattr(outbox_format, "put_progress", counted)
    for event_count in (30, 300):
        totals.append(0)
        (folder := tmp_path / str(event_count)).mkdir()
        drain_slowly(folder, event_count)
        assert query(folder, "SELECT count(*) FROM journal") < 20
        with OutboxDriver(folder) as driver:
            assert driver.lease("q")[0].sequence == 401 and not driver.status()["dropped"]
    assert totals[1] <= 2 * totals[0]


def test_a_damaged_journal_repeats_notifications_and_loses_none(tmp_path, monkeypatch):
    monkeypatch.setattr(progress, "SNAPSHOT_COST", 10**9)
    drain_slowly(tmp_path, 5)
    query(tmp_path, "UPDATE journal SET value = x'00' WHERE number = (SELECT max(number) FROM journal)")
    with OutboxDriver(tmp_path) as driver:
        found = []
        while items := driver.lease("q", max=1_000):
            found += [one.sequence for one in items]
            driver.settle("q", "ack", items)
        assert sorted(found) == list(range(391, 1_001)) and driver.status()["damaged_records"] == 1
    assert query(tmp_path, "SELECT count(*) FROM journal") == 0


def test_a_plain_queue_makes_no_call_for_each_notification(tmp_path):
    counts = []
    with OutboxDriver(tmp_path) as driver:
        driver.create_queue("q", owners=(owners := tuple(map(str, range(2_000)))))
        for size in (20, 2_000):
            driver.publish(f"b{size}", [1], owners[:size])
            checkpoint(driver)
            with counted_calls() as count:
                driver.settle("q", "ack", items := driver.lease("q", max=size))
            assert len(items) == size
            counts += count
    assert counts[1] < 2 * counts[0]


@pytest.mark.parametrize("restarts", [False, True])
def test_the_first_digest_decodes_only_its_own_rows(tmp_path, monkeypatch, restarts):
    monkeypatch.setattr(chunk_cache, "CACHE_SIZE_BYTES_MAX", 20_000)
    monkeypatch.setattr(consumers, "INDEXED_PER_TURN", 200)
    with ExitStack() as stack:
        driver = stack.enter_context(OutboxDriver(tmp_path))
        driver.create_queue("q", owners=OWNERS, digest_s=1e-3)
        for batch in range(5):
            driver.publish(f"b{batch}", list(range(10)), OWNERS)
        if restarts:
            stack.close()
            driver = stack.enter_context(OutboxDriver(tmp_path))
        driver.until(lambda: not driver.service.runner)
        decoded, list_of = [], chunks.Chunk._list_of
        monkeypatch.setattr(
            chunks.Chunk, "_list_of", lambda own, rows: decoded.extend(rows) or list_of(own, rows)
        )
        assert [one.owner for one in driver.lease("q", max=1, wait_s=60)] == ["u0"] * 50
        assert len(decoded) <= 50 + 200


@pytest.mark.long
@pytest.mark.parametrize("is_stuck", [False, True])
def test_a_receive_waits_while_the_backlog_is_being_read(is_stuck):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        cluster.patch.setattr(chunk_cache, "READ_CHUNKS_MAX", 1)
        client = cluster.client()
        client.subscribe("n >= 0", owner="ann")
        client.queue_put("daily", digest_s=1)
        for n in range(40):
            client.publish({"n": n})
        cluster.stop()
        cluster.start()
        cluster.disk.write_s, cluster.disk.is_paused, start_s = 1.0, is_stuck, cluster.clock.now_s
        with pytest.raises(BusyError) if is_stuck else nullcontext():
            assert len(cluster.client(timeout_s=10).queue_receive("daily")) == 40
        assert cluster.clock.now_s - start_s > 10
        cluster.disk.write_s, cluster.disk.is_paused = 1e-3, False


@pytest.mark.parametrize("bad", ["2", "t-a-2,3", "t-a--2", "x-a-2", "t-a-t-a-2", "t-a-2.0", "t-a-", "\ud800"])
def test_a_bad_receipt_does_not_pass_among_good_ones(bad):
    queue = SimpleNamespace(name="q", defined=SimpleNamespace(token="t"))
    assert read_receipts(queue, ["t-a-1", "t-b-2", f"t-a-{2**70}"]) == {10: [1, 2**70], 11: [2]}
    with pytest.raises(CallerError):
        read_receipts(queue, ["t-a-1", bad])
