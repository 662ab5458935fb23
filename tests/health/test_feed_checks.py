"""The verdict names feeds that cannot match: numbers that come as text, and events that no rule reads."""

import pytest

from pubsub_cluster import any_attribute, point
from pubsub_cluster.health.feeds.kept_events import KeptEvents
from pubsub_cluster.health.status import health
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


def test_only_rules_that_do_not_read_numeric_text_count(cluster):
    client = cluster.client()
    client.subscribe_many(["p > 1", "p = 1 OR p = '1'", "p IN ('1', '2')", "EXISTS p", "p = 1 OR p > 1"])
    client.subscribe_many(
        ["NUMBER(p) = 1", "lon * p = 1", "ANY p (@ > 1 AND @ < 5)", {"expr": YARD}, {"expr": ~YARD}]
    )
    client.subscribe("p = 1", valid_until="2001-01-01")
    strict = [{"dialect": "sql", "filter": one} for one in ("p > 1", "lon * p > 1")]
    for rule in "p = 1", "p IN (1, 2)", "p != 1", "ALL p (@ = 1)", *strict:
        client.subscribe(rule, id="r", replace=True)
        publish(cluster, client, "1.50")
        [problem] = problems(cluster)
        assert problem.startswith("`p` has numeric text")
        client.update("r", enabled=False)
        assert not problems(cluster)


@pytest.mark.parametrize("rule", ["p = 1", "p IN (1, 2)", "ALL p (@ = 1)"])
@pytest.mark.parametrize(
    "harmless",
    [
        "p > {0}",
        "NUMBER(p) = {0}",
        "p = '2{0:03}-01-31'",
        "p * 2 > a{0}",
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
    assert problem.startswith("`p` has numeric text")


@pytest.mark.parametrize("rule", ["p > {}", "p = {}", "ANY p (@ > {})", "p[0] IN ({})"])
@pytest.mark.parametrize("value", ["2026-01-31T11:00Z", "1769857200"])
def test_a_rule_on_times_needs_no_number(cluster, rule, value):
    (client := cluster.client()).subscribe(rule.format("'2026-01-31T10:00Z'"))
    for _ in range(8):
        publish(cluster, client, value)
    assert not problems(cluster)


def test_the_problem_follows_the_events(cluster):
    (client := cluster.client()).subscribe("p = 1")
    for values, count in (["2", "3", 4], 1), ([3, 4], 0), (["2", *[3] * 9], 1), (["N/A", "", None], 0):
        for _ in range(24):
            publish(cluster, client, *values)
        assert len(problems(cluster)) == count


def test_an_attribute_that_no_longer_comes_is_forgotten(cluster, monkeypatch):
    (client := cluster.client()).subscribe("p = 1")
    publish(cluster, client, "2")
    assert problems(cluster)
    monkeypatch.setattr("pubsub_cluster.health.feeds.numeric_text.KEPT_S", 0)
    assert not problems(cluster)


def test_tenants_are_kept_apart(cluster, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.health.feeds.rules.STEP_ROWS", 2)
    shop, other = cluster.client(tenant="shop"), cluster.client(tenant="other")
    other.subscribe_many({"expr": f"p = {n}"} for n in range(20))
    cluster.client().subscribe("p = 1")
    publish(cluster, shop, "2")
    assert not problems(cluster)
    shop.subscribe("p = 1")
    publish(cluster, other, 2)
    [problem] = problems(cluster)
    assert "shop" in problem
    assert shop.status()["numeric_text"] == [{"tenant": "shop", "attribute": "p"}]
    assert other.status()["numeric_text"] == []
    [problem] = health(cluster.parts.status() | cluster.parts.traffic_status("default")).problems
    assert "other tenants" in problem and "`p`" not in problem


@pytest.mark.parametrize(
    "text", ["850 € VB", "$850.00", "850,00", "1\xa0050", "31.2 °C", "2026-01-31T10:00:00Z"]
)
def test_text_that_is_no_number_is_named_if_a_fifth_of_the_feed_has_it(cluster, text):
    client = cluster.client()
    client.subscribe_many(["p CONTAINS '8'", "p > 1 OR p = 'free'", "EXISTS p", "lon > 1"])
    for rule in "p < 900", "NUMBER(p) BETWEEN 1 AND 9", "p = 5", "p * 2 > lon", "ALL p (@ > 1)", YARD:
        client.subscribe(rule, id="r", replace=True)
        publish(cluster, client, text, 5, 6, 7, 8)
        [problem] = problems(cluster)
        assert problem.startswith("`p` has text that is no number")
        assert client.status()["unreadable_text"] == [{"tenant": "default", "attribute": "p"}]
        client.update("r", enabled=False)
        assert not problems(cluster)


def test_gaps_and_a_stray_value_are_no_problem(cluster):
    (client := cluster.client()).subscribe("p < 900")
    client.publish({"p": "850 €"})
    for _ in range(6):
        publish(cluster, client, "850.00", 3, "N/A", "", None)
    assert not problems(cluster)


WRAPPED = {"schema": {"type": "struct"}, "payload": {"price": 80, "user": {"name": "ann"}}}


def feed(cluster, client, events, count=8):
    for _ in range(count):
        cluster.advance(2)
        client.publish(events)
    return problems(cluster)


def test_a_wrapped_feed_is_named_until_a_rule_reads_it_or_none_is_left(cluster, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.health.feeds.rules.STEP_ROWS", 2)
    shop, other = cluster.client(tenant="shop"), cluster.client(tenant="other")
    other.subscribe_many({"expr": f"payload.price > {n}"} for n in range(10))
    assert not feed(cluster, shop, [WRAPPED] * 40), "it has no rules"
    shop.subscribe("price < 100", id="plain")
    [problem] = feed(cluster, shop, [WRAPPED] * 40)
    assert problem.startswith("the events of tenant shop have none of") and "`payload.price`" in problem
    assert len(shop.status()["unrelated_events"]) == 1 and other.status()["unrelated_events"] == []
    shop.unsubscribe("plain")
    cluster.advance(10)
    assert not problems(cluster)
    shop.subscribe("price < 100")
    assert feed(cluster, shop, [WRAPPED] * 40)
    shop.subscribe("payload.price < 10")
    assert not problems(cluster)


@pytest.mark.parametrize(
    "rule",
    [
        "payload.user IS PRESENT",
        "ANY payload (price > 500)",
        "payload.price * 2 > 500",
        any_attribute.contains("zzz"),
    ],
)
def test_every_way_to_name_an_attribute_counts(cluster, rule):
    client = cluster.client(tenant="shop")
    client.subscribe_many(["other = 1", {"expr": rule}])
    assert not feed(cluster, client, [WRAPPED] * 40)


@pytest.mark.parametrize(("size", "period"), [(64, 2), (1_024, 4), (320, 10), (1, 1)])
def test_unrelated_events_among_the_others_are_no_problem(cluster, size, period):
    (client := cluster.client()).subscribe("price > 500")
    events = [{"price": 1} if n % period == period - 1 else {"ping": 1} for n in range(size)]
    assert not feed(cluster, client, events, count=12)
    assert not feed(cluster, client, [{"ping": 1}] * 40), "nor is a while with only those"


def test_a_feed_that_gets_a_wrapper_is_named_after_two_hours_and_forgotten_when_it_stops(
    cluster, monkeypatch
):
    (client := cluster.client()).subscribe("price > 500")
    assert not feed(cluster, client, [{"price": 1}] * 40)
    monkeypatch.setattr("pubsub_cluster.health.feeds.unrelated_events.KEPT_S", 40)
    assert not feed(cluster, client, [WRAPPED] * 40) and feed(cluster, client, [WRAPPED] * 40, count=12)
    assert not feed(cluster, client, [{}] * 40, count=24)


@pytest.mark.parametrize("tenant", ["default", "shop"])
@pytest.mark.parametrize(
    ("rule", "matches"),
    [
        ("NOT EXISTS signature", True),
        ("TRUE", True),
        ("a = 1 OR NOT b = 2", True),
        ("NOT a * 2 > 1", True),
        (" AND ".join(f"(a{n} = 1 OR NOT EXISTS b{n})" for n in range(12)), True),
        (" AND ".join(f"(a{n} = 1 OR NOT EXISTS b{n})" for n in range(12)) + " AND c = 1", False),
        ("a = 1 AND NOT EXISTS signature", False),
        ("a * 2 > 1", False),
        ("a != 1", False),
    ],
)
def test_events_that_a_rule_matches_without_its_attributes_are_no_problem(cluster, tenant, rule, matches):
    cluster.client(tenant="other").subscribe("TRUE")
    (client := cluster.client(tenant=tenant)).subscribe("rare = 1")
    client.subscribe(rule, id="r")
    assert len(feed(cluster, client, [WRAPPED] * 40)) == (not matches)


def states(cellar):
    return [{"id": "cellar", "state": cellar}] * 3 + [{"id": "boot", "state": "2026-01-03T10:00:00Z"}] * 17


@pytest.mark.parametrize("tenant", ["default", "home"])
@pytest.mark.parametrize(
    "rule",
    [
        "id = 'cellar' AND state > 30",
        "id IN ('attic', 'cellar') AND state > 30",
        "(id = 'attic' AND state > 40) OR (id = 'cellar' AND state * 2 > 30)",
        "(id = 'cellar' AND state > 30) OR id = 'boot'",
        "(id = 'cellar' AND state > 30) OR id = 'boot'",
        "id = 'cellar' AND state > 30 AND " + " AND ".join(f"(a{n} > 1 OR b{n} > 1)" for n in range(12)),
    ],
)
def test_text_counts_only_in_events_that_a_rule_concerns(cluster, tenant, rule, monkeypatch):
    monkeypatch.setattr("pubsub_cluster.health.feeds.numeric_text.RECENT_TEXTS", 64)
    (client := cluster.client(tenant=tenant)).subscribe(rule)
    assert not feed(cluster, client, states(31.5), count=3)
    [problem] = feed(cluster, client, states("31.5 °C"), count=3)
    assert problem.startswith("`state`")
    assert not feed(cluster, client, states(31.5), count=5)


def test_a_rare_device_is_found_among_many_rules_without_decoding_them(cluster, monkeypatch):
    decoded, concerned = [], KeptEvents.concerned
    monkeypatch.setattr(KeptEvents, "concerned", lambda *given: decoded.append(1) or concerned(*given))
    (client := cluster.client()).subscribe_many(f"id = 'd{n}' AND state > {n}" for n in range(2_000))
    client.subscribe_many(f"id BETWEEN 'e{n}' AND 'e{n}' AND state > 1" for n in range(9))  # two stored ends
    others = [{"id": "boot", "state": "10:00"}] * 31
    assert not feed(cluster, client, others, count=2) and not decoded
    for n in range(1_996, 2_000):
        assert not problems(cluster)
        feed(cluster, client, [*others, {"id": f"d{n}", "state": "3 V"}], count=1)
        feed(cluster, client, others, count=2)
    assert len(problems(cluster)) == 1


def test_two_faulty_attributes_do_not_hide_each_other(cluster):
    (client := cluster.client()).subscribe("a = 1 AND b = 2")
    assert len(feed(cluster, client, [{"a": "1", "b": "2 m"}] * 8, count=1)) == 2
