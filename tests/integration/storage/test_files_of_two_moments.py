"""An outbox beside a change log of another moment or directory gives no user another's alarms."""

import contextlib
import sqlite3

import pytest

from tests.simulation.cluster import SimulatedCluster
from tests.support.queue_items import drain


def saved_log(cluster):
    with contextlib.closing(sqlite3.connect(cluster.data_dir / "catalogue.sqlite")) as source:
        source.backup(copy := sqlite3.connect(":memory:"))
    return copy


def restart_with_log(cluster, copy):
    cluster.stop()
    with contextlib.closing(sqlite3.connect(cluster.data_dir / "catalogue.sqlite")) as target:
        copy.backup(target)
    copy.close()
    (cluster.data_dir / "marks").unlink()
    cluster.start()


def open_alarms(client):
    client.subscribe("home = 'A' AND door = 'open'", owner="ann")
    client.publish([{"home": home, "door": "open"} for home in "AC"])
    assert {one.owner for one in drain(client, "alarms")} == {"ann", "cy"}


def told_after_closing(client):
    client.publish([{"home": home, "door": "shut"} for home in "AC"])
    return [(one.owner, one.state, one.event["home"]) for one in drain(client, "alarms")]


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1) as cluster:
        client = cluster.client()
        client.queue_put("alarms", key="home", notify_cleared=True)
        client.subscribe("home = 'C' AND door = 'open'", owner="cy")
        yield cluster


@pytest.mark.parametrize("restart_count", [0, 1])
def test_an_older_log_does_not_reuse_a_handle(cluster, caplog, restart_count):
    client, older = cluster.client(), saved_log(cluster)
    open_alarms(client)
    restart_with_log(cluster, older)
    assert "the later changes of subscriptions are lost" in caplog.text
    for _ in range(restart_count):
        client.queue_put("other")
        cluster.crash()
        cluster.start()
    client.subscribe("home = 'B' AND smoke = true", owner="bob")
    assert not list(client.queue_active("alarms", "bob"))
    assert told_after_closing(client) == [("cy", "cleared", "C")]
    cluster.crash()
    cluster.start()
    assert cluster.client().verify()["differences"] == 0


def test_a_log_of_another_directory_inherits_no_alarm():
    with SimulatedCluster(has_tuner=False, workers=1) as other:
        other.client().subscribe_many({"expr": "smoke = true", "owner": "bob"} for _ in range(3))
        foreign = saved_log(other)
    with SimulatedCluster(seed=1, has_tuner=False, workers=1) as cluster:
        client = cluster.client()
        client.queue_put("alarms", key="home", notify_cleared=True)
        client.subscribe("home = 'C' AND door = 'open'", owner="cy")
        open_alarms(client)
        restart_with_log(cluster, foreign)
        assert not list(client.queue_active("alarms")) and not told_after_closing(client)


def test_open_alarms_outlast_a_restore_and_a_crash_right_after_it(cluster, tmp_path):
    open_alarms(client := cluster.client())
    client.backup(tmp_path / "backup", full=False)
    client.restore(tmp_path / "backup")
    cluster.crash()
    cluster.start()
    assert told_after_closing(client) == [("ann", "cleared", "A"), ("cy", "cleared", "C")]
