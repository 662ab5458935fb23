"""`erase_owner` and `scrub`: nothing of an owner is left, and nothing of the others is lost."""

import math
import random
import sqlite3
from contextlib import closing

import pytest

from pubsub_cluster import search
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.client.client import run
from pubsub_cluster.coordinator.maintenance import jobs
from pubsub_cluster.coordinator.queues import service
from pubsub_cluster.coordinator.queues.consuming import erasure
from pubsub_cluster.coordinator.queues.consuming.gathering import Gathering
from pubsub_cluster.coordinator.queues.store import chunk_cache, outbox_format
from pubsub_cluster.coordinator.storage import rewrite
from pubsub_cluster.health.status import health
from pubsub_cluster.protocol.messages import Op
from tests.simulation import limits
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain
from tests.support.scale import scaled

MARK, DAY_S = "zqxjw", 86_400
LEAVER = f"{MARK}@example.org"
QUEUES = {
    "plain": {"include": ["metadata", "expr"]},
    "dead": {"attempts_max": 1},
    "listed": {"owners": [LEAVER, "u1"]},
    "digest": {"key": "id", "digest_s": 3_600},
    "alarms": {"key": "id", "notify_cleared": True},
    "held": {"key": "id", "hold_s": 3_600},
}


def traces(cluster):
    with closing(sqlite3.connect(cluster.data_dir / "outbox.sqlite")) as connection:  # these are compressed
        errors = [one.errors for one in outbox_format.scan_progress(connection) if MARK in str(one.errors)]
    return errors + [
        one.name for one in cluster.data_dir.rglob("*") if one.is_file() and MARK.encode() in one.read_bytes()
    ]


def subscribe_leaver(client):
    rules = [f"n >= 0 OR {MARK}_name = '{MARK} {n}'" for n in range(3)]
    rules += [search(f"{MARK} lawyer", fields=["t"]), f"{MARK} >"]
    fields = {"owner": LEAVER, "metadata": {"note": MARK * 700}, "clear_when": f"t = '{MARK}'"}
    items = [{"id": f"{MARK}-{at}", "expr": one, **fields} for at, one in enumerate(rules)]
    client.subscribe_many(items, strict=False)


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


def test_an_erasure_is_stored_without_waiting_for_the_next_checkpoint(monkeypatch):
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        client = cluster.client()
        client.queue_put("mail")
        client.subscribe_many({"expr": "n = 1", "owner": owner} for owner in (LEAVER, "u1"))
        client.publish({"n": 1})
        cluster.advance(1)
        monkeypatch.setattr(service, "CHECKPOINT_S", math.inf)
        assert client.erase_owner(LEAVER) == {"subscriptions": 1, "notifications": 1, "queues_kept": []}
        cluster.crash()
        cluster.start()
        assert [one.owner for one in cluster.client().queue_waiting("mail")] == ["u1"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(8, at_least=4)))
def test_no_file_has_an_erased_owner_and_the_others_lose_nothing(seed, monkeypatch):
    def stored():
        lists = [
            read(name, max=10_000)
            for name in QUEUES
            for read in (client.queue_waiting, client.queue_dead_letters)
        ]
        return [one for own in lists for one in own] + list(client.queue_active("alarms"))

    draw = random.Random(seed)
    if seed % 2:
        limits.shrink(monkeypatch, draw)
    with SimulatedCluster(seed=seed, has_tuner=False, workers=1, snapshot_after=4) as cluster:
        client = cluster.client(tenant=draw.choice(["default", "shop"]))
        for name, settings in (QUEUES | {MARK: {"owners": [LEAVER]}}).items():
            client.queue_put(name, **settings)
        with client._session:
            run(client._session.ask(Op.LISTEN, {"owner": LEAVER, "durable": "phone"}))
        subscribe_leaver(client)
        for turn in range(6):
            client.subscribe(f"n > {turn}", owner=f"u{turn}", metadata={"turn": turn})
            client.update(f"{MARK}-0", f"n >= 0 OR t = '{MARK}{turn}'")
            client.publish(
                [{"id": draw.randrange(9), "n": draw.randrange(9)} for _ in range(draw.choice((1, 8)))]
            )
            for item in client.queue_receive("dead", max=draw.randint(1, 9)):
                client.queue_nack("dead", item, error=f"no mailbox {item.owner}")
            client.queue_ack("plain", client.queue_receive("plain", max=2))
            cluster.advance(draw.choice((0, 3)))
        expected = [one for one in stored() if one.owner != LEAVER]
        erased = client.erase_owner(LEAVER)
        assert (erased["subscriptions"], erased["queues_kept"]) == (4, []) and erased["notifications"]
        assert stored() == expected and traces(cluster)
        if seed % 3:
            cluster.crash()
            cluster.start()
        cluster.client().scrub()
        assert not traces(cluster)
        cluster.crash()
        cluster.start().advance(20)
        assert stored() == expected and len(list(client.subscriptions())) == 6
        assert not cluster.parts.durable.health.damaged_records
        cluster.clock.step_wall(3_700)
        cluster.advance(2)
        assert LEAVER not in {one.owner for name in QUEUES for one in drain(client, name)}
        assert not traces(cluster)


def test_erasures_share_a_scrub_within_a_week_despite_a_crash_and_a_full_disk(cluster):
    client = cluster.client()
    for _ in range(2):
        subscribe_leaver(client)
        client.erase_owner(LEAVER)
        cluster.crash()
        cluster.start().advance(2.5 * DAY_S)
    cluster.disk.is_full = True
    with pytest.raises(StoreError, match="full"):
        client.scrub()
    cluster.advance(1.2 * DAY_S)
    assert cluster.parts.maintenance.status()["scrub_pending"]
    assert "scrub" in str(health(client.status()).problems)
    cluster.disk.is_full = False
    cluster.advance(0.5 * DAY_S)
    assert not traces(cluster) and not cluster.parts.maintenance.status()["scrub_pending"]


def test_an_erasure_during_a_scrub_gets_another(cluster):
    subscribe_leaver(client := cluster.client())
    with client._session:
        run(client._session.ask(Op.SCRUB, {}))
    cluster.run_until(lambda: cluster.parts.maintenance.status()["working_on"])
    client.erase_owner(LEAVER)
    cluster.advance(7 * DAY_S, idle_turns=300)
    assert not traces(cluster)


def test_the_stored_index_comes_back_without_an_erased_owner(monkeypatch):
    monkeypatch.setattr(jobs, "CACHED_FROM_ROWS", 1)
    with SimulatedCluster(workers=1, snapshot_after=4) as cluster:
        subscribe_leaver(client := cluster.client())
        client.subscribe_many({"expr": f"n = {n}"} for n in range(200))
        client.tune_now()
        cluster.advance(60)
        assert "index.packed" in traces(cluster)
        client.erase_owner(LEAVER)
        client.scrub()
        cluster.advance(60)
        assert (cluster.data_dir / "index.packed").exists() and not traces(cluster)


def test_it_spares_other_tenants_and_a_queue_with_other_owners_notifications(cluster):
    mine, _ = clients = [cluster.client(tenant=name) for name in ("mine", "theirs")]
    for client in clients:
        client.queue_put("q", key="n")
        client.subscribe_many({"expr": "n = 1", "owner": owner} for owner in ("ann", "anna"))
        client.publish({"n": 1})
    mine.queue_put("q", key="n", owners=["ann"])
    for bad in (None, "", ["ann"], True):
        with pytest.raises(CallerError):
            mine.erase_owner(bad)
    assert mine.erase_owner("ann") == {"subscriptions": 1, "notifications": 1, "queues_kept": ["q"]}
    assert mine.queue_get("q")["remembered"] == 1
    assert [[one.owner for one in drain(client, "q")] for client in clients] == [["anna"], ["ann", "anna"]]


@pytest.fixture
def reads(cluster, monkeypatch):
    """The chunks that have been read from the disk, where no cache keeps them."""
    found, read = [], outbox_format.read_chunks
    monkeypatch.setattr(chunk_cache, "CACHE_SIZE_BYTES_MAX", 0)
    monkeypatch.setattr(chunk_cache, "READ_CHUNKS_MAX", 1)
    monkeypatch.setattr(outbox_format, "read_chunks", lambda own, keys: found.extend(keys) or read(own, keys))
    return found


@pytest.mark.long
@pytest.mark.parametrize("kind", ["digest", "plain", "dead letters"])
def test_erasures_do_not_each_read_the_backlog(cluster, reads, kind):
    client = cluster.client()
    client.queue_put("q", digest_s=3_600 if kind == "digest" else 0)
    client.subscribe_many({"owner": f"u{n}", "expr": f"town = {n}"} for n in range(50))
    for _ in range(2):
        client.publish([{"town": n, "text": "x" * 9_000} for n in range(50)])
    if kind == "digest":
        assert not client.queue_receive("q")  # a larger one is sorted into lanes without this
    elif kind == "dead letters":
        client.queue_skip("q", client.queue_waiting("q", max=100))
    counts = []
    for owner in ("u7", "u8", "nobody"):
        reads.clear()
        counts.append((client.erase_owner(owner)["notifications"], len(reads)))
    assert counts == ([(2, 0), (2, 0), (0, 0)] if kind == "digest" else [(2, 100), (2, 2), (0, 0)])


def test_an_erasure_misses_nothing_if_the_backlog_is_compacted_during_a_read(cluster, reads, monkeypatch):
    def slow_fetch(*arguments):
        yield from fetch(*arguments)
        outbox.settle(outbox.queues.named("default", "q"), [n + 1 for n in range(400) if n not in own])
        yield 2.0  # beyond the next checkpoint

    client, fetch = cluster.client(), chunk_cache.ChunkCache.fetch
    outbox, own = cluster.parts.durable.outbox, range(5, 15)
    client.queue_put("q")
    client.subscribe_many({"owner": one, "expr": f"to = '{one}'"} for one in ("ann", "bob"))
    client.publish([{"to": "ann" if n in own else "bob"} for n in range(400)])
    client.queue_skip("q", client.queue_waiting("q", owner="ann"))
    client.publish({"to": "bob"})
    client.queue_receive("q", max=1_000)  # evicts their chunk
    monkeypatch.setattr(chunk_cache.ChunkCache, "fetch", slow_fetch)
    assert client.erase_owner("ann")["notifications"] == 10
    assert not client.queue_dead_letters("q")


@pytest.mark.parametrize("settings", [{}, {"digest_s": 0.1}, {"digest_s": 0.1, "key": "n"}])
def test_an_erasure_returns_after_the_receives_that_have_read_its_mail(cluster, monkeypatch, settings):
    def slow_read(*arguments):
        yield from read(*arguments)
        order.append("read")
        yield 2.0
        order.append("sent")

    client, mailer, read, order = cluster.client(), cluster.client(), Gathering.read, []
    mailer.queue_put("q", **settings)
    client.subscribe("n = 1", owner="ann")
    client.publish({"n": 1})
    monkeypatch.setattr(Gathering, "read", slow_read)
    with mailer._session:
        run(mailer._session.send(Op.RECEIVE, {"name": "q", "wait_s": 5}, ()))
    cluster.run_until(lambda: order)
    assert client.erase_owner("ann")["notifications"] == 1
    assert order == ["read", "sent"]


def test_the_error_of_a_dropped_dead_letter_is_not_stored_again_after_a_scrub(cluster):
    client = cluster.client()
    client.queue_put("q", attempts_max=1, backlog_max=5, on_full="drop_oldest")
    client.subscribe_many([{"owner": LEAVER, "expr": "n = 0"}, {"owner": "bob", "expr": "n > 0"}])
    client.publish([{"n": n} for n in range(5)])
    client.queue_nack("q", client.queue_receive("q", max=1), error=f"no mailbox {LEAVER}")
    client.publish({"n": 5})
    client.erase_owner(LEAVER)
    client.scrub()
    client.queue_ack("q", client.queue_receive("q", max=1))
    cluster.advance(1)
    assert not traces(cluster)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(8, at_least=4)))
def test_an_erasure_finds_a_notification_in_every_state(seed, monkeypatch):
    def stored(name):
        found = [*client.queue_waiting(name, max=10_000), *client.queue_dead_letters(name, max=10_000)]
        return sorted((one.sequence, one.owner) for one in found)

    draw, owners = random.Random(seed), [f"u{n}" for n in range(6)]
    limits.shrink(monkeypatch, draw)
    monkeypatch.setattr(erasure, "STEP_ROWS", draw.choice((1, 3)))
    monkeypatch.setattr(erasure, "STEP_STRETCHES", 2)
    with SimulatedCluster(seed=seed, has_tuner=False, workers=1) as cluster:
        client, queues = cluster.client(), {"plain": {}, "digest": {"digest_s": 0.5}}
        for name, settings in queues.items():
            client.queue_put(name, attempts_max=2, **settings)
        client.subscribe_many({"owner": one, "expr": f"n >= {at}"} for at, one in enumerate(owners))
        for leaver in draw.sample(owners, 4):
            for _ in range(8):
                name = draw.choice(list(queues))
                client.publish([{"n": draw.randrange(6)} for _ in range(draw.choice((1, 9)))])
                items = client.queue_receive(name, max=draw.randint(1, 6), lease_s=600, wait_s=draw.random())
                match draw.randrange(6):
                    case 0:
                        client.queue_ack(name, items)
                    case 1:
                        client.queue_nack(name, items[:2], delay_s=draw.choice((0, 600)))
                    case 2:
                        client.queue_skip(name, client.queue_waiting(name, max=draw.randint(1, 20)))
                    case 3:
                        client.queue_replay(name)
            before = {name: stored(name) for name in queues}
            count = client.erase_owner(leaver)["notifications"]
            for name, own in before.items():
                assert stored(name) == [one for one in own if one[1] != leaver]
            assert count == sum(owner == leaver for own in before.values() for _, owner in own)
        cluster.advance(1_300)
        for name in queues:
            waiting = sorted(one.sequence for one in client.queue_waiting(name, max=10_000))
            assert sorted(one.sequence for one in drain(client, name)) == waiting


@pytest.mark.long
@pytest.mark.parametrize("step_count", range(0, 130, 18))
def test_a_scrub_beside_a_publisher_survives_a_kill(cluster, monkeypatch, step_count):
    monkeypatch.setattr(rewrite, "STEP_ROWS", 3)
    client = cluster.client()
    client.queue_put("q", key="n", notify_cleared=True)
    client.subscribe("n >= 0", owner="ann")
    subscribe_leaver(client)
    client.publish([{"n": n} for n in range(10)])
    client.erase_owner(LEAVER)
    with client._session:
        run(client._session.ask(Op.SCRUB, {}))
    cluster.run_until((cluster.data_dir / "scrub.part").exists)
    for n in range(10, 10 + step_count):
        client.publish({"n": n})
        if n % 5 == 0:
            client.subscribe(f"n = {-n}", owner="bob")
    cluster.crash()
    cluster.start().advance(7 * DAY_S, idle_turns=300)
    assert not traces(cluster) and not (cluster.data_dir / "scrub.part").exists()
    assert [one.event["n"] for one in drain(client, "q")] == list(range(10 + step_count))
    assert len(list(client.queue_active("q"))) == 10 + step_count
    assert len(list(client.subscriptions())) == 1 + (step_count + 4) // 5
    assert client.verify()["differences"] == 0
