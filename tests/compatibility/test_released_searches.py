"""Saved searches of 0.10.0 or later keep their queues, and what those know of keys and values."""

import pytest
from record_queues import start
from record_release import unpack
from record_searches import BOOKMARKS, QUEUES, RULES, VERSIONS

from pubsub_cluster.client.following import exchange_bookmarks

pytestmark = [pytest.mark.cluster, pytest.mark.long, pytest.mark.parametrize("version", VERSIONS)]


def assert_defined(client):
    for name, settings in QUEUES.items():
        assert settings.items() <= client.queue_get(name).items()
    for rule in RULES:
        assert client.describe(rule["id"])["queue"] == rule["queue"]


@pytest.mark.parametrize("folder", ["searches", "searches.full"])
def test_released_searches_continue(version, folder, tmp_data_dir):
    unpack(version, tmp_data_dir)
    (tmp_data_dir / folder).chmod(0o700)
    with start(tmp_data_dir / folder, suspend_queues=False) as cluster, cluster.client() as client:
        assert_defined(client)
        assert exchange_bookmarks(client, "", dict.fromkeys(BOOKMARKS), 60)["values"] == BOOKMARKS
        client.publish([{"id": "stock", "price": 5}, {"symbol": "ACME", "price": 1_500}])
        assert client.queue_get("monthly")["backlog"] == client.queue_get("new")["backlog"] == 1
        [cut] = client.queue_receive("cuts", wait_s=60)
        assert cut.event["previous"] == {"price": 2_000}
        client.unsubscribe("wide")
        [mail] = client.queue_receive("new", wait_s=60)
        assert (mail.ids, mail.event) == (("narrow",), {"id": "bike", "price": "5"})


def test_released_backup_restores_the_queues_that_searches_name(version, tmp_data_dir):
    unpack(version, tmp_data_dir)
    with start(tmp_data_dir / "new") as cluster, cluster.client() as client:
        client.restore(tmp_data_dir / "searches.backup")
        assert_defined(client)
