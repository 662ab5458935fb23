"""A weekly digest of 0.7.0 or later keeps its schedule and its waiting listings."""

import pytest
from record_queues import start
from record_release import unpack
from record_weekly import KEYED, VERSIONS, WEEKLY

pytestmark = [pytest.mark.cluster, pytest.mark.parametrize("version", VERSIONS)]


@pytest.mark.parametrize("folder", ["weekly", "weekly.full"])
def test_released_weekly_digest_keeps_its_listings_current(version, folder, tmp_data_dir):
    unpack(version, tmp_data_dir)
    (tmp_data_dir / folder).chmod(0o700)
    with start(tmp_data_dir / folder, suspend_queues=False) as cluster, cluster.client() as client:
        assert (WEEKLY | {"backlog": 3}).items() <= client.queue_get("mail").items()
        client.publish([{"id": "cheaper", "price": 4}, {"id": "sold"}])
        client.queue_put("mail", **KEYED, digest_s=0.1)
        mail = client.queue_receive("mail", wait_s=60)
        assert {one.event["id"]: one.event["price"] for one in mail} == {"kept": 5, "cheaper": 4}


def test_released_backup_restores_a_weekly_queue(version, tmp_data_dir):
    unpack(version, tmp_data_dir)
    with start(tmp_data_dir / "new") as cluster, cluster.client() as client:
        client.restore(tmp_data_dir / "weekly.backup")
        assert WEEKLY.items() <= client.queue_get("mail").items()
