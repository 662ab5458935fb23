"""The alert state on disk: starts, slow and full disks, expiry, warnings, and records that batches share."""

import sqlite3
from contextlib import closing

import pytest

from pubsub_cluster.base.errors import BusyError, StoreError
from pubsub_cluster.coordinator.maintenance import damage, jobs
from pubsub_cluster.coordinator.queues.deduplication import expiry, table
from pubsub_cluster.coordinator.queues.store.outbox_format import StoredRecord
from pubsub_cluster.coordinator.storage.reserve import Reserve
from pubsub_cluster.health.status import health
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_backlog import drain

RULES = 5


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, remembered_max=10_000) as running:
        yield running


@pytest.fixture(params=["default", "shop"])
def client(cluster, request):
    client = cluster.client(tenant=request.param)
    client.subscribe_many({"owner": "ann", "expr": f"price > {n}"} for n in range(RULES))
    client.queue_put("q", key="id", key_ttl_s=3_600)
    return client


def listings(*bounds, price=99):
    return [{"id": n, "price": price} for n in range(*bounds)]


def problems(cluster):
    return " ".join(health(cluster.client().status()).problems)


def test_a_start_reads_no_state_and_the_check_of_a_large_one_comes_later(cluster, client):
    reads, checks = [], []
    client.publish(listings(100))
    assert len(drain(client)) == 100
    cluster.stop()
    cluster.disk.on_read = reads.append
    cluster.patch.setattr(damage, "PROMPT_ALERTS_MAX", 10)
    cluster.patch.setattr(damage.reading, "check", lambda *_: checks.append(1) or (0, None))
    cluster.start().advance(60)
    assert not (reads or checks) and client.queue_get("q")["remembered"] == 100 * RULES
    client.publish(listings(101))
    assert reads and [one.event["id"] for one in drain(client)] == [100]
    cluster.advance(jobs.FULL_CHECK_AFTER_S + 100)
    assert checks == [1]


def test_a_cluster_that_never_restarts_checks_its_state_every_day(cluster, client):
    checks = []
    cluster.patch.setattr(damage.reading, "check", lambda *_: checks.append(1) or (0, None))
    cluster.advance(2.5 * 86_400)
    assert len(checks) == 2


def test_the_cache_has_a_limit_and_new_keys_need_no_read(cluster, client):
    cluster.patch.setattr(table, "CACHE_SIZE_BYTES", 10 * table.ENTRY_SIZE_BYTES)
    cluster.disk.on_read = (reads := []).append
    for first in range(0, 100, 10):
        client.publish(listings(first, first + 10))
    assert not reads and len(cluster.parts.durable.alert_state.table._cache) < 10
    client.publish(listings(100))
    assert reads and len(drain(client)) == 100


def test_other_tenants_are_served_while_a_read_waits(cluster, client):
    cluster.patch.setattr(table, "CACHE_SIZE_BYTES", 0)
    (other := cluster.client(tenant="other")).subscribe("price > 0")
    client.publish(listings(3))
    cluster.disk.is_paused = True
    pending = client.publish_soon(listings(3))
    cluster.advance(1)
    assert other.publish(listings(2)).counts.sum() == 2 and cluster.parts.runner.tenants()
    cluster.disk.is_paused = False
    assert pending.result().counts.sum() == 3 * RULES


@pytest.mark.long
@pytest.mark.parametrize("cause", ["expiry", "deletion", "deletion and crash", "leaver"])
def test_alerts_are_freed_on_a_full_disk_and_refused_batches_leave_none(cluster, client, cause):
    client.publish(listings(300))
    drain(client)
    if cause == "leaver":
        client.unsubscribe_owner("ann")
        client.subscribe("price > 0", owner="bob")
    cluster.disk.is_full = True
    for _ in range(5):
        with pytest.raises(StoreError):
            client.publish(listings(300, 400))
    assert cluster.parts.durable.alert_state.table.size == 300 * RULES or cause == "leaver"
    if "deletion" in cause:
        client.queue_delete("q")
    if "crash" in cause:
        cluster.crash()
        cluster.start()
    cluster.advance({"expiry": 4_500, "leaver": 700}.get(cause, 5))
    assert not cluster.parts.durable.alert_state.table.totals().row_count


@pytest.mark.long
def test_the_verdict_warns_before_the_limit_and_before_the_disk_is_full(cluster, client):
    client.publish(listings(1_400))
    assert not problems(cluster)
    client.publish(listings(1_401))
    assert "near remembered_max" in problems(cluster) and not client.queue_get("q")["not_remembered"]
    client.publish(listings(10, price=-1))
    assert not problems(cluster)
    cluster.patch.setattr(Reserve, "free_bytes", lambda _: 100)
    assert "the disk has little room" in problems(cluster)


def submit_together(cluster, client, batches):
    cluster.workers.is_paused = True
    pending = [client.publish_soon(events, batch_id=f"b{at}") for at, events in enumerate(batches)]
    cluster.advance(0.1)
    cluster.workers.is_paused = False
    return pending


def test_batches_that_are_matched_together_share_a_record_and_are_recognised_alone(cluster, client):
    client.queue_put("plain")
    cluster.disk.on_outbox_commit = (written := []).extend
    batches = [[{"id": "none"}, {"id": n % 20, "price": 1 + n % RULES}] for n in range(40)]
    results = [one.result() for one in submit_together(cluster, client, batches)]
    assert [one.counts.tolist() for one in results] == [[0, 1 + n % RULES] for n in range(40)]
    assert sum(isinstance(job, StoredRecord) for job in written) < 6
    cluster.crash()
    cluster.start()
    client.publish(batches[17], batch_id="b17")
    for name, count in (("plain", 40), ("q", 20)):
        found = [(one.batch_id, one.event_index, one.event) for one in drain(client, name)]
        assert found == [(f"b{at}", 1, batches[at][1]) for at in range(count)]


@pytest.mark.long
def test_a_group_that_does_not_fit_fills_the_queue_as_its_batches_would(cluster, client):
    client.queue_put("q", key="id", key_ttl_s=None, backlog_max=10)
    pending = submit_together(cluster, client, [listings(n, n + 1) for n in range(20)])
    assert all(one.result().counts.sum() == RULES for one in pending[:10])
    with pytest.raises(BusyError, match="is full"):
        pending[10].result()
    assert client.queue_get("q")["backlog"] == 10


@pytest.mark.parametrize("options", [{}, {"durable": "phone"}])
def test_listeners_get_their_own_events_of_a_group(cluster, client, options):
    owners = ["bob", "eve"]
    client.subscribe_many({"owner": one, "expr": f"who = '{one}'"} for one in owners)
    listeners = [client.listen(one, timeout_s=1, **options) for one in owners]
    batches = [[{"id": n, "who": owners[n % 2]}] for n in range(13)]
    for pending in submit_together(cluster, client, batches):
        pending.result()
    for first, listener in enumerate(listeners):
        expected = [(f"b{n}", batches[n][0]) for n in range(first, 13, 2)]
        assert [(one.batch_id, one.event) for one in listener] == expected


def test_discards_do_not_have_a_large_state_read_again_and_again(cluster, client):
    cluster.patch.setattr(expiry, "ALERTS_PER_S", 1)
    cluster.disk.on_read = (reads := []).append
    for first in range(0, 500, 100):
        client.publish(listings(first, first + 100))
        client.queue_discard("q", all_owners=True)
        cluster.advance(2)
    assert not reads
    client.queue_delete("q")
    cluster.advance(2)
    assert not cluster.parts.durable.alert_state.table.size


@pytest.mark.long
def test_expired_keys_make_room_at_the_limit_soon(cluster, client):
    client.queue_put("q", key="id", key_ttl_s=20)
    client.publish(listings(2_000))
    cluster.advance(25)
    client.publish(listings(2_000, 2_001))
    assert client.queue_get("q")["remembered"] == RULES


def test_missing_rows_are_reported_once_and_no_longer_counted(cluster, client):
    client.publish(listings(100))
    cluster.stop()
    with closing(sqlite3.connect(cluster.data_dir / "outbox.sqlite")) as connection, connection:
        connection.execute("DELETE FROM alerts WHERE number <= 30")
    cluster.start().advance(20)
    assert "30 damaged records" in problems(cluster) and client.queue_get("q")["remembered"] == 70 * RULES
    cluster.stop()
    cluster.start().advance(20)
    assert not problems(cluster)
