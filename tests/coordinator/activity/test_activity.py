"""History, tail, search and dry runs, and their separation by tenant."""

import pytest

from pubsub_cluster.base.errors import CallerError, ProtocolError
from pubsub_cluster.coordinator.activity.recorder import HISTORY_S, History, Point
from pubsub_cluster.coordinator.activity.tail import EVENTS_PER_S
from tests.simulation.cluster import SimulatedCluster
from tests.support.clusters import next_generation, wait_until

ROLES = ("publisher", "subscriber", "operator")


@pytest.fixture
def cluster():
    with SimulatedCluster() as started:
        yield started


@pytest.fixture
def owner(cluster):
    with cluster.client(timeout_s=60) as client:
        yield client


@pytest.fixture
def tenant(cluster, owner):
    token = owner.account_add("kim", tenant="shop", roles=ROLES)["token"]
    with cluster.client(token=token, timeout_s=60, publisher="p") as client:
        yield client


def found(client, text, limit=1_000):
    ids, after = [], 0
    while after is not None:
        page = client.search(text, after=after, limit=limit)
        assert len(page["items"]) <= limit
        ids, after = ids + [item["id"] for item in page["items"]], page["next"]
    return ids


def test_history_reports_finished_seconds_and_forgets_old_ones():
    history = History(10)
    history.add(10, 3, 1, [0.001] * 99)
    history.add(10, 4, 1, [0.5])
    assert history.between(0, 10) == []
    assert history.between(0, 11) == [Point(10, 7, 2, 1.0, 500.0)]
    for second in range(11, 11 + HISTORY_S):
        history.add(second, 1, 0, [0.001])
    assert history.between(0, 5_000)[0].second == 11


def test_a_tenants_history_has_only_its_traffic(owner, tenant):
    tenant.history()
    tenant.subscribe("x = 1")
    owner.publish([{"x": 1}] * 50)
    generation = next_generation(owner)
    tenant.publish([{"x": 1}, {"x": 2}])
    wait_until(lambda: tenant.history()["points"], "the second ends")
    own, whole = tenant.history(), owner.history()
    assert [(point["events"], point["matches"]) for point in own["points"]] == [(2, 1)]
    assert own["marks"] == []
    assert sum(point["events"] for point in whole["points"]) == owner.status()["counters"]["events_matched"]
    assert generation in [mark.get("generation") for mark in whole["marks"]]
    assert owner.history(whole["until"])["points"] == []


def test_a_filtered_tail_finds_rare_events(tenant):
    tenant.subscribe("y >= 0", id="common", owner="bob")
    tenant.subscribe_many({"id": f"rare{y}", "expr": f"y = {y}", "owner": "ann"} for y in (70, 90))
    filters = [{"id": "rare70"}, {"owner": "ann"}, {"text": "ZÜRICH"}, {"owner": "ann", "text": "9"}]
    assert [tenant.tail(**one) for one in filters] == [[]] * 4
    tenant.publish(b"\n".join([*(b'{"y":%d}' % y for y in range(100)), b'{"city":"Z\\u00fcrich"}']))
    assert [[event["json"] for event in tenant.tail(**one)] for one in filters] == [
        ['{"y":70}'],
        ['{"y":70}', '{"y":90}'],
        ['{"city":"Z\\u00fcrich"}'],
        ['{"y":90}'],
    ]
    for unknown in ({"id": "nothing"}, {"owner": "nobody"}):
        with pytest.raises(CallerError, match="no subscription has"):
            tenant.tail(**unknown)


def test_the_tail_samples_both_kinds_within_the_tenant(owner, tenant):
    tenant.subscribe("x = 1", id="one")
    assert tenant.tail() == owner.tail() == []
    tenant.publish(b"\n".join([b"{broken", *[b'{"x":2}'] * 100, b'{"x":1}']), strict=False)
    events = tenant.tail()
    expected = [('{"x":2}', [], "p")] * EVENTS_PER_S + [('{"x":1}', ["one"], "p")]
    assert [(one["json"], one["ids"], one["publisher"]) for one in events] == expected
    assert tenant.tail(events[-2]["at"]) == events[-1:]
    assert owner.tail() == []


def test_search_pages_through_the_tenants_subscriptions(owner, tenant):
    owner.subscribe('city = "Zürich"', id="foreign")
    tenant.subscribe_many({"id": f"n{n}", "expr": f"x = {n}", "owner": f"team{n % 2}"} for n in range(2_500))
    tenant.update("n7", {"attr": "city", "op": "=", "value": "Zürich"})
    tenant.update("n8", r'path = "C:\\Windows"')
    tenant.unsubscribe("n1")
    assert found(tenant, 'city = "ZÜRICH"') == ["n7"]
    assert found(tenant, r"c:\windows") == ["n8"]
    assert found(tenant, "team1", limit=333) == [f"n{n}" for n in range(3, 2_500, 2)]
    assert found(owner, "") == ["foreign"]


def test_a_dry_run_answers_and_leaves_no_trace(tenant):
    tenant.subscribe("x = 1", id="one", owner="ann")
    tenant.tail()
    with tenant.listen("ann", timeout_s=60) as listener:
        for _ in range(40):  # more than there are batch buffers
            assert tenant.dry_run([{"x": 1, "real": False}]).ids_of(0) == ["one"]
        assert tenant.stats("subscription", ["one"])[0]["matches"] == 0
        assert tenant.tail() == tenant.sample()[2] == []
        tenant.publish([{"x": 1, "real": True}])
        assert next(iter(listener)).event["real"] is True


def test_invalid_fields_are_refused(owner):
    for call in (owner.search, owner.history, owner.tail, lambda bad: owner.search("", limit=bad)):
        with pytest.raises(ProtocolError):
            call(-1)
