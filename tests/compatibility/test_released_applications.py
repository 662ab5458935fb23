"""The full backups, polygons and queue settings of 0.5.0 and later keep their meaning."""

import pytest
import record_applications as recorded
from record_applications import LISTING, QUEUES
from record_queues import start
from record_release import answers, unpack

from pubsub_cluster import Engine

pytestmark = pytest.mark.parametrize("version", recorded.VERSIONS)


@pytest.fixture
def stored(version, tmp_data_dir):
    unpack(version, tmp_data_dir)
    (tmp_data_dir / "applications.full").chmod(0o700)
    return tmp_data_dir


def assert_area(client):
    changes = [{"lon": 13.32}, {"text": "NATO U/S"}, {}, {"id": 2, "text": "Nato, US"}]
    assert answers(client, [LISTING | one for one in changes]) == [[], [], ["area"], ["area"]]


def assert_settings(client):
    assert client.quota("default")["quotas"]["pending_bytes"] == recorded.PENDING_BYTES
    for name, settings in QUEUES.items():
        assert settings.items() <= client.queue_get(name).items()


def received(client, name, attribute):
    items = client.queue_receive(name, wait_s=60)
    client.queue_ack(name, items)
    return sorted((one.event[attribute], one.state) for one in items)


@pytest.mark.cluster
def test_released_full_backup_continues_every_alert(stored):
    with start(stored / "applications.full", suspend_queues=False) as cluster, cluster.client() as client:
        assert_settings(client)
        assert_area(client)
        assert received(client, "once", "id") == [(2, None)]

        assert received(client, "buffered", "event_id") == recorded.MESSAGES
        client.publish(recorded.LATER_READINGS)
        assert received(client, "buffered", "event_id") == recorded.LATER_MESSAGES

        client.update("alive", enabled=True)
        client.queue_put("silent", **QUEUES["silent"] | {"silence_s": 0.1})
        assert received(client, "silent", "device") == [(1, "matched")]

        client.update("cheap", "price < 5")
        client.queue_replay("kept")
        assert received(client, "kept", "price") == [(4, None)]
        assert client.verify()["differences"] == 0


@pytest.mark.cluster
def test_released_backup_restores_polygons_and_settings(stored):
    with start(stored / "new") as cluster, cluster.client() as client:
        client.restore(stored / "applications.backup")
        assert_settings(client)
        assert_area(client)


def test_saved_engine_keeps_polygons(stored):
    assert_area(Engine.load(stored / "applications.engine"))
