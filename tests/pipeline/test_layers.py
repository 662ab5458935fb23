"""A stream's layers always equal its source, and only changed rules are compiled."""

import random
import threading

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Cluster
from pubsub_cluster.pipeline import RuleFiles, RunningCluster, outputs
from pubsub_cluster.pipeline.rules import changes, layer_store
from pubsub_cluster.pipeline.rules.following import FollowedSource
from pubsub_cluster.pipeline.rules.generations import Generations
from tests.support.followed_stream import VALUES, Stream, rule


def test_layers_follow_a_cluster_through_merges_and_restarts(spark, tmp_path, monkeypatch):
    may_merge, run = threading.Event(), layer_store._Merge.run
    monkeypatch.setattr(layer_store._Merge, "run", lambda self: may_merge.wait(60) and run(self))
    monkeypatch.setattr(layer_store, "OPEN_ROWS_MAX", 4)
    monkeypatch.setattr(layer_store, "SIZE_RATIO", 3)
    rng, values = random.Random(1), {f"r{n}": n % 10 for n in range(30)}
    with Cluster(tmp_path / "data", shards=1, replicas=1, pin=False) as cluster, cluster.client() as client:
        client.subscribe_many(rule(*one) for one in values.items())
        stream = Stream(spark, tmp_path, address := RunningCluster(cluster.data_dir))
        assert stream.next() == values
        base = stream.folders[0]
        for step in range(20):
            before = dict(values)
            for name in (f"r{n}" for n in rng.sample(range(40), 2)):
                if values.pop(name, None) is not None and rng.random() < 0.5:
                    client.unsubscribe(name)
                else:
                    values[name] = rng.choice(VALUES)
                    client.subscribe_many([rule(name, values[name])], replace=True)
            assert stream.next(0) == before and stream.next() == values
            if step == 9:
                assert stream.folders[0] == base and len(stream.folders) > 4
                may_merge.set()
                stream.follower.waits_for_merges = True
        assert len(folders := stream.folders) <= 3 and not base.exists()
        stream.follower.close()
        cluster.kill()
        cluster.start()
        stream.follower = FollowedSource(address)
        assert stream.next() == values and stream.folders == folders
        stream.follower.close()


def test_executors_find_and_merge_the_changes_of_a_table(spark, tmp_path, monkeypatch):
    def store(rules):
        rows = [rule(name, str(value)) for name, value in rules.items()]
        pq.write_table(pa.Table.from_pylist(rows), tmp_path / "rules.parquet")
        return {name: value for name, value in rules.items() if value != "("}

    values = {f"r{n}": n % 10 for n in range(20)}
    stream = Stream(
        spark, tmp_path / "state", RuleFiles(str(tmp_path / "rules.parquet")), waits_for_merges=True
    )
    assert store(values) == stream.next()
    monkeypatch.setattr(changes, "DRIVER_ROWS_MAX", 10)
    monkeypatch.setattr(layer_store, "OPEN_ROWS_MAX", 5)
    del values["r0"]
    valid = store(values | {"r1": 7, "r2": "(", "new": 3})
    for open_rows_max, sizes in ((5, [20, 4]), (4, [19])):
        monkeypatch.setattr(layer_store, "OPEN_ROWS_MAX", open_rows_max)
        assert stream.next() == valid and stream.sizes == sizes
        assert stream.invalid == ["r2"]
    assert store(values) == stream.next() and not stream.invalid
    assert store(dict.fromkeys(values, "(")) == stream.next() == {} and len(stream.invalid) == len(values)
    stream.follower.close()


def test_two_streams_do_not_share_outdated_rows(spark, tmp_path, monkeypatch):
    (folder := tmp_path / "rules[1]").mkdir()  # not a pattern

    def read(count):
        pq.write_table(
            pa.table({"id": list("abc"[:count]), "expr": ["a = 1"] * count}), folder / "rules.parquet"
        )
        return changes.reading(RuleFiles(str(folder)), spark, "")

    monkeypatch.setattr(changes, "DRIVER_ROWS_MAX", 1)
    with read(2), read(3) as later:
        assert later.rows.count() == 3


def test_pruning_layers_does_not_disturb_a_merge_that_probes_the_executors(spark, tmp_path, monkeypatch):
    stored, spark_range = Generations(tmp_path), spark.range
    stored.root.mkdir(parents=True)
    (stored.folder / "unused").mkdir(parents=True)

    def prune_meanwhile(*arguments):
        stored.prune(busy={"being merged"})
        return spark_range(*arguments)

    monkeypatch.setattr(outputs, "is_local", lambda _: False)
    monkeypatch.setattr(spark, "range", prune_meanwhile)
    outputs.check_shared(stored.folder, spark)
    assert not list(stored.folder.iterdir())
