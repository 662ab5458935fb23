"""Space follows the live data while a few large subscriptions are replaced again and again."""

import contextlib
import sqlite3

import pytest

from pubsub_cluster import Cluster, Engine
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE
from pubsub_cluster.tuner.dead_bytes import DEAD_BYTES_MIN, catalogue_bytes
from tests.support.clusters import wait_until


def host(number):
    return f"{number:0500}"


def block_list(turn):
    """About 100 KB."""
    return f"host IN ({', '.join(repr(host(n)) for n in range(turn, turn + 200))})"


@pytest.mark.long
@pytest.mark.parametrize("changes_rule", [True, False])
def test_engine(changes_rule):
    engine = Engine()
    engine.rebuild()
    for turn in range(40):
        first = turn if changes_rule else 0
        engine.subscribe(block_list(first), id="list", metadata={"turn": turn}, replace=True)
        assert engine.match({"host": host(first)}) == ["list"] and not engine.match({"host": host(first - 1)})
        table = engine._table
        assert (
            catalogue_bytes(table.registry.catalogue.counts()) + table.sources.size_bytes < 2 * DEAD_BYTES_MIN
        )


def test_removing_large_rules_frees_their_space():
    engine = Engine()
    for turn in range(30):
        engine.subscribe(block_list(turn), id=str(turn))
    for turn in range(29):
        engine.unsubscribe(str(turn))
    assert engine.match({"host": host(29)}) == ["29"]
    assert catalogue_bytes(engine._table.registry.catalogue.counts()) < 2 * DEAD_BYTES_MIN


@pytest.mark.cluster
def test_cluster(tmp_data_dir):
    with Cluster(tmp_data_dir, durability="normal") as cluster, cluster.client() as client:

        def rows():
            shown = client.tune_show()
            return shown["base_rows"] + shown["delta_rows"]

        def snapshot():
            return client.status()["durable"]["snapshot_version"]

        for turn in range(45):
            client.subscribe(block_list(turn), id="list", replace=True)
        wait_until(lambda: rows() < 15, "a compaction")
        for _ in range(4):  # a change of metadata stores the rule again, but only in the log
            before = snapshot()
            for turn in range(45):
                client.update("list", metadata={"turn": turn, "text": "x" * 2_000})
            wait_until(lambda before=before: snapshot() > before, "a snapshot")
        assert client.verify()["differences"] == 0
    with contextlib.closing(sqlite3.connect(tmp_data_dir / STORE_FILE)) as log:
        [(size_bytes,)] = log.execute("SELECT sum(length(body)) FROM changes WHERE first_version <= 45")
    assert size_bytes < DEAD_BYTES_MIN
    with Cluster(tmp_data_dir) as cluster, cluster.client() as client:
        assert client.publish([{"host": host(43)}, {"host": host(44)}]).counts.tolist() == [0, 1]
