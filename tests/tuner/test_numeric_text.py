"""The verdict names attributes that come as numeric text, although rules compare them with numbers."""

import pytest

from pubsub_cluster import point
from pubsub_cluster.protocol.health import health
from tests.simulation.cluster import SimulatedCluster

YARD = point("p", "lon").inside({"type": "Polygon", "coordinates": [[[1, 1], [3, 1], [2, 3]]]})


@pytest.fixture
def cluster():
    with SimulatedCluster(workers=1) as cluster:
        yield cluster


def publish(cluster, client, *values):
    cluster.advance(2)
    client.publish([{"p": value, "lon": 2} for value in values for _ in range(40)])


def problems(cluster):
    cluster.advance(4)
    return health(cluster.client().status()).problems


def test_only_rules_that_need_a_number_count(cluster):
    client = cluster.client()
    for rule in "NUMBER(p) > 1", "p = 1 OR p = '1'", "p IN ('1', '2')", "EXISTS p", "p > 1 OR NUMBER(p) > 1":
        client.subscribe(rule)
    client.subscribe("POINT(NUMBER(p), lon) WITHIN 5 KM OF (1, 2)")
    client.subscribe("p > 1", valid_until="2001-01-01")
    for rule in "p > 1", "p IN (1, 2)", "p != 1", "lon * p > 1", "ANY p (@ > 1 AND @ < 5)", YARD, ~YARD:
        client.subscribe(rule, id="r", replace=True)
        publish(cluster, client, "1.50")
        [problem] = problems(cluster)
        assert "NUMBER(p)" in problem
        client.update("r", enabled=False)
        assert not problems(cluster)


@pytest.mark.parametrize("rule", ["p > 1", "p IN (1, 2)", "lon * p > 1"])
@pytest.mark.parametrize(
    "harmless",
    [
        "NUMBER(p) > {0}",
        "NUMBER(p) > a{0}",
        "p = {0} OR p = '{0}'",
        "p = {0} OR p CONTAINS '{0}'",
        "p IN ('{0}', 'x')",
        "p IN ('x', {0})",
    ],
)
def test_one_such_rule_is_found_among_many_others(cluster, rule, harmless):
    client = cluster.client()
    client.subscribe_many(rule if n == 51 else harmless.format(n) for n in range(100))
    publish(cluster, client, "1.50")
    [problem] = problems(cluster)
    assert "NUMBER(p)" in problem


def test_the_problem_follows_the_events(cluster):
    (client := cluster.client()).subscribe("p > 1")
    for values, count in (["2", "3", 4], 1), (["2", 3, 4], 0), (["N/A"], 0), (["2"], 1):
        publish(cluster, client, *values)
        assert len(problems(cluster)) == count


def test_an_attribute_that_no_longer_comes_is_forgotten(cluster, monkeypatch):
    (client := cluster.client()).subscribe("p > 1")
    publish(cluster, client, "2")
    assert problems(cluster)
    monkeypatch.setattr("pubsub_cluster.tuner.numeric_text.KEPT_S", 0)
    assert not problems(cluster)


def test_tenants_are_kept_apart(cluster, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.tuner.numeric_text.STEP_ROWS", 2)
    shop, other = cluster.client(tenant="shop"), cluster.client(tenant="other")
    other.subscribe_many({"expr": f"p > {n}"} for n in range(20))
    cluster.client().subscribe("p > 1")
    publish(cluster, shop, "2")
    assert not problems(cluster)
    shop.subscribe("p > 1")
    publish(cluster, other, 2)
    [problem] = problems(cluster)
    assert "shop" in problem
    assert shop.status()["numeric_text"] == [{"tenant": "shop", "attribute": "p"}]
    assert other.status()["numeric_text"] == []
    [problem] = health(cluster.parts.status() | cluster.parts.traffic_status("default")).problems
    assert "other tenants" in problem and "NUMBER(p)" not in problem
