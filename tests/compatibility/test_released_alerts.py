"""The alert state, exact quotes and layout directories of 0.4.0 and later keep their meaning."""

import json
from pathlib import Path

import numpy as np
import pytest
from record_alerts import QUEUES, VERSIONS, reading
from record_queues import start
from record_release import answers, unpack

from pubsub_cluster import Engine
from pubsub_cluster.pipeline.directory import NO_ROW, map_directory, name_of
from pubsub_cluster.storage.layout_folder import open_folder

pytestmark = pytest.mark.parametrize("version", VERSIONS)


@pytest.fixture
def stored(version: str, tmp_data_dir: Path) -> Path:
    unpack(version, tmp_data_dir)
    (tmp_data_dir / "alerts").chmod(0o700)
    return tmp_data_dir


def assert_exact_quotes(client):
    texts = ["WHO marketing plan 6.1", "WHO market plan", "who marketing plan", "WHO marketing plan 6"]
    assert answers(client, [{"text": one} for one in texts]) == [["exact"], [], [], []]


def received(client, name):
    items = client.queue_receive(name, wait_s=60)
    client.queue_ack(name, items)
    return sorted((one.event["event_id"], one.state) for one in items)


@pytest.mark.cluster
def test_released_alarms_timers_and_digests_continue(stored):
    with start(stored / "alerts") as cluster, cluster.client() as client:
        assert [client.queue_get(name)["backlog"] for name in QUEUES] == [1, 0, 2]
        assert received(client, "open") == [(210, "matched")]
        client.queue_put("held", **QUEUES["held"] | {"hold_s": 0.001})
        assert received(client, "held") == [(110, "matched"), (210, "matched")]

        late, duplicate, clearing = reading(1, 5, 0), reading(1, 11, 10), reading(2, 11, 5)
        for event in (late, duplicate, clearing):
            client.publish([event])
        assert received(client, "open") == received(client, "held") == [(211, "cleared")]
        client.queue_put("digest", **QUEUES["digest"] | {"digest_s": 0.1})
        assert [one.event for one in client.queue_receive("digest", wait_s=60)] == [duplicate]
        assert_exact_quotes(client)


@pytest.mark.cluster
def test_released_backup_restores_holds_orders_and_exact_quotes(stored):
    with start(stored / "new") as cluster, cluster.client() as client:
        client.restore(stored / "alerts.backup")
        held = client.queue_get("held")
        assert (held["hold_s"], held["order_by"]) == (QUEUES["held"]["hold_s"], "time")
        assert_exact_quotes(client)


def test_saved_engine_keeps_exact_quotes(stored):
    assert_exact_quotes(Engine.load(stored / "alerts.engine"))


def test_released_layout_finds_its_rules_by_id(stored):
    ids = json.loads((stored / "catalogues.json").read_text())["layout"]
    names = np.array(list(map(name_of, ids)), np.uint64)
    found = sum(map_directory(path).rows_of(names) != NO_ROW for path in open_folder(stored / "layout").paths)
    assert found.tolist() == [1] * len(ids)
