"""What a site with its own table needs: joining sets, integer names, and digests on an injected clock."""

from itertools import permutations

import pytest

from pubsub_cluster import Engine, SubscriptionWarning, attr, search
from pubsub_cluster.base.errors import CallerError, DuplicateIdError
from tests.simulation.cluster import SimulatedCluster


@pytest.fixture
def cluster():
    with SimulatedCluster(has_tuner=False, workers=1, injected_clock=True) as cluster:
        yield cluster


@pytest.fixture(params=["default", "shop"])
def client(cluster, request):
    return cluster.client(tenant=request.param)


def row(id):
    return {"id": id, "owner": 5, "expr": "n > 0"}


@pytest.mark.filterwarnings("ignore:.*joins_set")
def test_a_rule_that_has_joined_a_set_is_kept_or_removed_by_apply(cluster, client):
    client.subscribe("n > 0", id=1, owner=5, set="s")
    client.subscribe_many([row(2) | {"set": "s", "enabled": False}, row(3), row(4)])
    client.subscribe_many([row(3), row(5)], set="s", replace=True)
    client.subscribe_many([client.describe(1, expression=True) | {"id": 6}])
    for name, error in (("other", DuplicateIdError), ("no name", CallerError), (7, CallerError)):
        with pytest.raises(error):
            client.subscribe("n > 9", id=1, set=name, replace=True)
    cluster.crash()
    cluster.start()
    plan = client.apply("s", [row(1), row(3)])
    assert (sorted(plan.removed), plan.unchanged_count) == (["2", "5"], 2)
    assert sorted(one.id for one in client.subscriptions()) == ["1", "3", "4", "6"]


def test_an_item_that_adds_an_id_to_an_applied_set_gets_a_warning(client):
    def codes(*items, **options):
        return [[one.code for one in made.warnings] for made in client.subscribe_many(items, **options)]

    client.apply("templates", [row("template")])
    whole = client.describe("template", expression=True)
    copy = {name: one for name, one in whole.items() if name not in ("handle", "revision", "state")}
    with pytest.warns(SubscriptionWarning, match="'copy'.*next `apply` removes it"):
        assert codes(copy | {"id": "copy"}, whole | {"id": "control"}) == [["joins_set"], []]
    with pytest.warns(SubscriptionWarning, match="joins_set"):
        assert codes(copy, copy | {"id": "second"}, replace=True) == [[], ["joins_set"]]
    assert codes(row("asked"), row("new") | {"set": "other"}, set="templates") == [[], []]
    assert sorted(client.apply("templates", [row("template")]).removed) == ["asked", "copy", "second"]


def test_integer_ids_work_in_every_call(client):
    for own in (client, Engine()):
        own.subscribe_many(map(row, (2, 1, 0)))
        assert own.update(1, "n > 1").id == own.update_many([{"id": 1, "expr": "n > 2"}])[0].id == "1"
        assert own.describe(1)["id"] == own.describe_many([1])[0]["id"] == own.explain(1, {}).id == "1"
        own.unsubscribe(1)
        assert own.unsubscribe_many([0]) == [None] and [one.id for one in own.subscriptions()] == ["2"]


def test_integer_owners_work_in_every_call(client):
    client.queue_put("q", owners=[0, 6])
    client.apply(
        "s",
        [{"expr": "n > 0"}],
        owner=0,
        queues={"q": {"owners": [0, 7], "key": "n", "notify_cleared": True}},
    )
    client.publish({"n": 1})
    found = client.subscriptions(owner=0), client.queue_waiting("q", owner=0), client.queue_active("q", 0)
    assert [len(list(one)) for one in found] == [1, 1, 1]
    assert (client.forget(0, "phone"), client.unsubscribe_expired(owner=0)) == (False, 0)
    assert client.queue_discard("q", owner=0) == client.erase_owner(0)["subscriptions"] == 1


@pytest.mark.parametrize("settings", [{"digest_at": "03:00"}, {"digest_s": 7_200}])
def test_a_digest_is_due_at_its_injected_time(client, settings):
    client.queue_put("q", key="id", **settings)
    client.subscribe("n > 0")
    for day in (0, 1):
        for second, n, expected in ((3_600, 1, []), (10_799, 2, []), (10_800, 0, [2])):
            client.publish({"id": day, "n": n} if n else [], at=(86_400 * day + second) * 10**6)
            client.queue_ack("q", items := client.queue_receive("q"))
            assert [one.event["n"] for one in items] == expected


def test_the_clock_advances_although_timers_wait_for_room(client):
    client.queue_put("q", key="n", hold_s=1, backlog_max=1)
    client.subscribe("n > 0")
    for second, event in enumerate([{"n": 1}, {"n": 2}, []]):
        client.publish(event, at=second * 10**6)
    for n in (1, 2):
        client.queue_ack("q", items := client.queue_receive("q", wait_s=5))
        assert [one.event["n"] for one in items] == [n]


@pytest.mark.long
@pytest.mark.parametrize("expr", ["n < 5", attr("n") < 5, search("bike") & (attr("n") < 5)], ids=repr)
def test_apply_leaves_a_saved_rule_alone_in_any_order_of_its_fields(client, expr):
    rule = {"id": "r", "owner": "ann", "expr": expr, "clear_when": attr("n") > 6}
    for fields in permutations(rule.items()):
        client.subscribe(expr, id="r", owner="ann", clear_when=rule["clear_when"], set="s", replace=True)
        assert not client.apply("s", [dict(fields)])
    plan = client.apply("s", [rule, {"id": "new", "expr": "n = 1"}])
    assert (plan.added, plan.changed) == (["new"], [])
    assert client.apply("s", [rule | {"clear_when": attr("n") > 7}]).changed == ["r"]
