"""A request that the client has given up does not take effect after a later one."""

import pytest

from pubsub_cluster import Client
from tests.external.network.sites import OUTAGE_S, let_old_requests_arrive

pytestmark = [pytest.mark.external, pytest.mark.cluster, pytest.mark.xdist_group("network")]


def send_reading(client, celsius):
    client.send({"room": "cellar", "celsius": celsius})
    client.flush()


@pytest.mark.parametrize("exits", [False, True], ids=["same program", "after exit"])
def test_an_old_reading_opens_no_alarm(site, exits):
    site.make_alarm()
    host = site.host()
    sensor = site.program(host)
    sensor.call(send_reading, 4)
    with host.outage(OUTAGE_S):
        sensor.failure(send_reading, 9)
        if exits:
            sensor.exit()
            sensor = site.program(host)
    sensor.call(send_reading, 5)
    let_old_requests_arrive(host)
    assert list(site.local.queue_active("alarms")) == []


def test_an_old_reading_opens_no_alarm_after_an_exit_that_follows_a_short_timeout(site):
    """The program is gone before it could find its connection dead."""
    site.make_alarm()
    host = site.host()
    sensor = site.connected_program(host, timeout_s=2)
    with host.outage(OUTAGE_S):
        sensor.failure(Client.publish, {"room": "cellar", "celsius": 9})
        sensor.exit()
    site.program(host).call(send_reading, 5)
    let_old_requests_arrive(host)
    assert list(site.local.queue_active("alarms")) == []


@pytest.mark.quick
def test_an_old_update_does_not_undo_a_newer_one(site):
    site.local.subscribe("price < 100", id="cheap", owner="ann")
    host = site.host()
    app = site.connected_program(host)
    with host.outage(OUTAGE_S):
        assert app.failure(Client.update, "cheap", "price < 200").kind == "ReplyTimeoutError"
    app.call(Client.update, "cheap", "price < 300")
    let_old_requests_arrive(host)
    assert [rule.expression for rule in site.local.subscriptions()] == ["price < 300"]


def test_an_erased_owner_gets_no_rule_back(site):
    host = site.host()
    app = site.connected_program(host)
    with host.outage(OUTAGE_S):
        assert app.failure(Client.subscribe, "price < 200", owner="ann").kind == "ReplyTimeoutError"
    app.call(Client.erase_owner, "ann")
    let_old_requests_arrive(host)
    assert list(site.local.subscriptions()) == []
