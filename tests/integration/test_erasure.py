"""`erase_owner` and `scrub`: nothing of an owner is left, and nothing of the others is lost."""

import random

import pytest

from pubsub_cluster import search
from pubsub_cluster.base.errors import CallerError, StoreError
from pubsub_cluster.client.client import run
from pubsub_cluster.coordinator.maintenance import jobs
from pubsub_cluster.protocol.health import health
from pubsub_cluster.protocol.messages import Op
from tests.simulation import limits
from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain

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
    return [
        one.name for one in cluster.data_dir.rglob("*") if one.is_file() and MARK.encode() in one.read_bytes()
    ]


def subscribe_leaver(client):
    rules = [f"n >= 0 OR {MARK}_name = '{MARK} {n}'" for n in range(3)]
    rules += [search(f"{MARK} lawyer", fields=["t"]), f"{MARK} >"]
    fields = {"owner": LEAVER, "metadata": {"note": MARK * 700}, "clear_when": f"t = '{MARK}'"}
    client.subscribe_many({"id": f"{MARK}-{at}", "expr": one, **fields} for at, one in enumerate(rules))


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        yield cluster


@pytest.mark.parametrize("seed", range(8))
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
