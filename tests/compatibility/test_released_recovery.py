"""A cluster that 0.6.0 or later has recovered keeps its suspension, its numbers and its watched devices."""

import pytest
from record_queues import start
from record_recovery import OFFER, QUEUES, VERSIONS
from record_release import answers, catalogue, unpack

from pubsub_cluster import Engine

pytestmark = pytest.mark.parametrize("version", VERSIONS)


@pytest.mark.cluster
@pytest.mark.parametrize("folder", ["recovered", "recovered.full"])
def test_released_recovery_stays_suspended_until_it_is_resumed(version, folder, tmp_data_dir):
    unpack(version, tmp_data_dir)
    (tmp_data_dir / folder).chmod(0o700)
    with start(tmp_data_dir / folder, suspend_queues=False) as cluster, cluster.client() as client:
        assert QUEUES["fleet"].items() <= client.queue_get("fleet").items()
        assert answers(client, [OFFER | {"id": 3}]) == [["near"]]
        assert not client.queue_receive("mail")
        assert client.queue_resume_all()["count"] == len(QUEUES)

        mails = client.queue_receive("mail", wait_s=60)
        assert [one.event["id"] for one in mails] == [1, 2, 3]
        assert mails[0].sequence == 1 and 10**12 < mails[1].sequence < mails[2].sequence
        client.subscribe("x = 2", id="newest")
        handles = {id: described[0] for id, described in catalogue(client).items()}
        assert handles["near"] < 10**8 < handles["after"] < handles["newest"]

        client.queue_put("fleet", **QUEUES["fleet"] | {"silence_s": 0.1, "outage_s": None})
        assert sorted(one.event["pump"] for one in client.queue_receive("fleet", wait_s=60)) == [1, 2]


def test_saved_engine_reads_numbers_from_text(version, tmp_data_dir):
    unpack(version, tmp_data_dir)
    events = [OFFER, OFFER | {"price": "ask"}, OFFER | {"lat": "48.1"}]
    assert answers(Engine.load(tmp_data_dir / "recovered.engine"), events) == [["near"], [], []]
