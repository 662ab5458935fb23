"""Expired subscriptions leave the index at every entrance, and no answer changes because of that."""

import random

import pytest

from pubsub_cluster import Cluster, Engine, SharedIndex
from pubsub_cluster.protocol.batch import payload_from_dicts
from tests.support.clusters import wait_until, wait_until_indexed

COUNT, END = 2_000, 1_000
EVENTS = [{"a": a, "b": 5, "c": 3, "t": f"item {a}"} for a in range(8)]
SHAPES = ["a = {}", "a = {} AND b > c", "a + c = {} + 3", "t MATCHES 'item {}$'", "a = {} OR b < 0"]

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")


def offers(seed):
    """Rule `n` matches event `n % 8`. Most have expired at the time `END`."""
    rng = random.Random(seed)
    return [
        {
            "id": str(n),
            "expr": rng.choice(SHAPES).format(n % 8),
            "valid_until": rng.randint(1, END) if n % 10 else None,
        }
        for n in range(COUNT)
    ]


def expected(items, at):
    valid = [int(one["id"]) for one in items if one["valid_until"] is None or at < one["valid_until"]]
    return [[str(n) for n in valid if n % 8 == event["a"]] for event in EVENTS]


def answers(publish, at):
    found = publish(EVENTS, ids=True, at=at)
    return [found.ids_of(event) for event in range(len(EVENTS))]


def indexed_count(engine):
    return len(engine._matcher._index._built.layout.row_catalogue)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_engine_answers_for_any_time_in_any_order(seed):
    rng, items, engine = random.Random(seed), offers(seed), Engine()
    engine.subscribe_many(items)
    engine.rebuild()
    assert indexed_count(engine) == COUNT // 10
    for _ in range(25):
        at = rng.choice([rng.randint(0, END), END, 2**62, rng.choice(items)["valid_until"] or 0])
        assert answers(engine.publish, at) == expected(items, at)
        if rng.random() < 0.3:
            renewed = rng.choice(items)
            renewed["valid_until"] = rng.choice([rng.randint(1, END), 2**62])
            engine.update(renewed["id"], valid_until=renewed["valid_until"])
        if rng.random() < 0.4:
            engine.rebuild()
        assert engine.match(EVENTS[0]) == expected(items, END)[0]


def test_looking_back_builds_once():
    items, engine = offers(0), Engine(sampling=False)
    engine.subscribe_many(items)
    engine.rebuild()
    for at in range(END, 0, -200):
        assert answers(engine.publish, at) == expected(items, at)
    assert engine.generation == 2


@pytest.mark.long
def test_engine_drops_expired_subscriptions_by_itself_and_saves_them(tmp_path):
    items, engine = offers(0), Engine(injected_clock=True, sampling=False)
    engine.subscribe_many(items)
    engine.rebuild()
    assert indexed_count(engine) == COUNT

    def is_small():
        assert answers(engine.publish, END) == expected(items, END)
        return indexed_count(engine) == COUNT // 10

    wait_until(is_small, "a build without the expired subscriptions")
    engine.save(tmp_path / "saved")
    loaded = Engine.load(tmp_path / "saved")
    loaded.rebuild()
    assert answers(loaded.publish, 0) == expected(items, 0)


@pytest.mark.cluster
def test_cluster_drops_expired_subscriptions_by_itself():
    items = offers(0)
    with Cluster(injected_clock=True, durability="normal") as cluster, cluster.client() as client:
        client.subscribe_many(items)
        first = wait_until_indexed(client, COUNT, "the first build")
        assert answers(client.publish, END) == expected(items, END)
        wait_until_indexed(client, COUNT // 10, "a build without the expired subscriptions", after=first)
        items[1]["valid_until"] = 2 * END
        client.update("1", valid_until=2 * END)
        assert answers(client.publish, END) == expected(items, END)
        with SharedIndex(cluster.data_dir) as index:
            assert answers(index.match_many, 0) == expected(items, END)
        assert client.verify()["examples"] == []


def test_spark_worker_drops_expired_subscriptions_and_answers_for_earlier_times(tmp_path, monkeypatch):
    pytest.importorskip("pyarrow", reason="the extra `spark` is not installed")
    from pubsub_cluster.pipeline.matching import engine
    from tests.support.layout_folders import build_folder

    monkeypatch.setattr("pubsub_cluster.tuner.policy.BuildPolicy.price_s", 0)
    monkeypatch.setattr("pubsub_cluster.tuner.policy.BUILD_S_MIN", 0)
    items = offers(0)
    parts = engine.PartsEngine(build_folder(tmp_path, items), (0,))
    for at, indexed in (END, COUNT // 10), (0, COUNT), (100, COUNT), (END, COUNT // 10), (300, COUNT):
        found = parts.match(payload_from_dicts(EVENTS), at)
        wanted = [id for ids in expected(items, at) for id in sorted(ids)]  # a folder is ordered by id
        assert parts.texts(found, "id").to_pylist() == wanted
        assert len(parts.parts[0].engine.layout(1).row_catalogue) == indexed
    parts.match(payload_from_dicts(EVENTS), END)
    parts.match(payload_from_dicts(EVENTS), None)  # as for windows that follow each event's time
    assert len(parts.parts[0].engine.layout(1).row_catalogue) == COUNT
