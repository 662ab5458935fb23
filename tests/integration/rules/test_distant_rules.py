"""Rules that become valid much later stay out of the index, and match on time even if no build comes."""

import random
import time

import pytest

from pubsub_cluster import Cluster, Engine, SharedIndex
from pubsub_cluster.embedded.index import Index
from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.storage.watermarks import Watermarks
from tests.support.clusters import wait_until, wait_until_indexed

COUNT, DAY_US = 1_000, 86_400_000_000
NOW = time.time_ns() // 1_000
EVENTS = [{"a": a, "b": 5, "c": 3, "t": f"item {a}"} for a in range(8)]
SHAPES = ["a = {}", "a = {} AND b > c", "a + c = {} + 3", "t MATCHES 'item {}$'", "a = {} OR b < 0"]

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")


def campaigns(count=COUNT):
    """Rule `n` matches event `n % 8` from day `n % 10` on."""
    rng = random.Random(1)
    return [
        {"id": str(n), "expr": rng.choice(SHAPES).format(n % 8), "valid_from": NOW + n % 10 * DAY_US}
        for n in range(count)
    ]


def expected(at, count=COUNT):
    return [[str(n) for n in range(a, count, 8) if NOW + n % 10 * DAY_US <= at] for a in range(8)]


def answers(publish, **options):
    found = publish(EVENTS, ids=True, **options)
    return [found.ids_of(event) for event in range(len(EVENTS))]


def indexed_count(engine):
    return len(engine._matcher._index._built.layout.row_catalogue)


@pytest.mark.long
@pytest.mark.parametrize("builds", [True, False])
@pytest.mark.parametrize("singly", [True, False])
def test_engine_matches_from_the_first_microsecond(builds, singly, monkeypatch):
    engine = Engine(injected_clock=True, sampling=False)
    engine.subscribe_many(campaigns())
    engine.match({}, at=NOW)
    engine.rebuild()
    assert indexed_count(engine) == COUNT // 10
    if not builds:
        monkeypatch.setattr(Index, "_try_to_rebuild", lambda self: None)
    for at in (NOW + day * DAY_US + offset for day in range(1, 11) for offset in (-1, 0)):
        found = [engine.match(one, at=at) for one in EVENTS] if singly else answers(engine.publish, at=at)
        assert found == expected(at)
    assert indexed_count(engine) == (COUNT if builds else COUNT // 10)


def test_engine_answers_for_any_time_in_any_order_and_saves_all(tmp_path):
    rng, engine = random.Random(2), Engine()
    engine.subscribe_many(campaigns())
    engine.rebuild()
    assert indexed_count(engine) == COUNT // 10
    engine.save(tmp_path / "saved")
    for one in (engine, Engine.load(tmp_path / "saved")):
        for at in (NOW + rng.randint(-DAY_US, 10 * DAY_US) for _ in range(12)):
            assert answers(one.publish, at=at) == expected(at)
            assert one.match(EVENTS[0]) == expected(NOW)[0]


def test_spark_worker_leaves_them_out(tmp_path, monkeypatch):
    pytest.importorskip("pyarrow", reason="the extra `spark` is not installed")
    from pubsub_cluster.pipeline.matching.engine import PartsEngine
    from tests.support.layout_folders import build_folder

    monkeypatch.setattr("pubsub_cluster.tuner.policy.BuildPolicy.price_s", 0)
    parts = PartsEngine(build_folder(tmp_path, campaigns()), (0,))
    for day in (0, 1, 9):
        found = parts.match(payload_from_dicts(EVENTS), at := NOW + day * DAY_US)
        assert parts.texts(found, "id").to_pylist() == [id for ids in expected(at) for id in sorted(ids)]
        assert len(parts.parts[0].engine.layout(1).row_catalogue) == (day + 1) * COUNT // 10
    for at, indexed in (NOW, COUNT // 10), (None, COUNT), (None, COUNT):  # None stands for any time
        parts = PartsEngine(build_folder(tmp_path / "again", campaigns()), (0,)) if at else parts
        parts.match(payload_from_dicts(EVENTS), at)
        assert len(parts.parts[0].engine.layout(1).row_catalogue) == indexed


@pytest.mark.cluster
def test_cluster_that_was_stopped_for_days_matches_at_once_and_builds(tmp_data_dir):
    count, later = 10 * COUNT, NOW + 2 * DAY_US
    with Cluster(tmp_data_dir, shards=2, pin=False) as cluster, cluster.client(timeout_s=60) as client:
        client.subscribe_many(campaigns(count))
        wait_until(lambda: (tmp_data_dir / "index.packed").exists(), "the index is stored")
        report = client.verify()
        assert report["in_layout"] <= count // 10 and not report["examples"]
        assert answers(client.publish) == expected(NOW, count)
    Watermarks(tmp_data_dir).clock_us = later
    with Cluster(tmp_data_dir, shards=2, pin=False) as cluster, cluster.client(timeout_s=60) as client:
        assert answers(client.publish) == expected(later, count)
        with SharedIndex(tmp_data_dir) as index:
            assert index.match(EVENTS[2]) == expected(later, count)[2]
        wait_until_indexed(client, 3 * count // 10, "a build with the new rules")
        assert [one["reason"] for one in client.tune_show()["history"]][:2] == ["restart", "rows starting"]
