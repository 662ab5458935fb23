"""Named sets, pausing and conditional changes in a running cluster."""

import asyncio
import itertools
import random
import threading

import orjson
import pytest
from click.testing import CliRunner

from pubsub_cluster import AsyncClient, Client, Cluster, Engine, PreconditionError, attr
from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    ExpressionError,
    ForbiddenError,
    ProtocolError,
    QuotaError,
    UnknownIdError,
)
from pubsub_cluster.calls.plans import Definition
from pubsub_cluster.cli.main import cli
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.operations.sets import SetCalls
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.messages import Op
from tests.support.clusters import WAIT_S_MAX, next_generation, wait_until

pytestmark = pytest.mark.cluster
_tenants = (f"t{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as cluster:
        yield cluster


@pytest.fixture
def tenant():
    return next(_tenants)


@pytest.fixture
def client(cluster, tenant):
    with Client(cluster.data_dir, tenant=tenant, timeout_s=WAIT_S_MAX) as client:
        yield client


def rules(**expressions):
    return [{"id": id, "expr": expression} for id, expression in expressions.items()]


def matching(client, **event):
    return sorted(client.publish([event], ids=True).ids)


def outcome(plan):
    return plan.added, plan.changed, plan.removed, plan.unchanged_count


def version(client):
    return client.publish([{}]).version


def described(client, id):
    return client.describe_many([id], expressions=True)[0]


def test_apply_adds_changes_and_removes_only_within_its_set(client):
    client.subscribe("n = 1", id="outside")
    client.apply("other", rules(theirs="n = 1"))
    assert outcome(client.apply("shop", rules(a="n = 1", b="n = 1", c="n = 1"))) == (
        ["a", "b", "c"],
        [],
        [],
        0,
    )
    handle = described(client, "b")["handle"]
    assert outcome(client.apply("shop", rules(a="n = 1", b="n = 2", d="n = 2"))) == (["d"], ["b"], ["c"], 1)
    assert (matching(client, n=1), matching(client, n=2)) == (["a", "outside", "theirs"], ["b", "d"])
    assert (described(client, "b")["handle"], described(client, "b")["set"]) == (handle, "shop")
    assert (client.sets(), client.set_members("shop")) == ({"other": 1, "shop": 3}, ["a", "b", "d"])


def test_applying_the_same_rules_again_changes_nothing(client):
    given = [{"expr": "n = 1"}, {"expr": attr("n") == 2}, {"expr": {"n": [3]}, "dialect": "eventbridge"}]
    first = client.apply("s", [*given, given[0]], owner="ann")
    before = version(client)
    again = client.apply("s", reversed(given), owner="ann")
    assert len(first.added) == 3 and all(id.startswith("s/") for id in first.added)
    assert not again and again.unchanged_count == 3 and version(client) == before


def test_trees_that_differ_only_in_their_connective_are_different_rules(client):
    client.apply("s", rules(a=parse_text("n = 1 AND m = 1")))
    assert client.apply("s", rules(a=parse_text("n = 1 OR m = 1"))).changed == ["a"]


def test_omitted_fields_are_cleared_and_an_owner_can_change(client):
    full = {"metadata": {"k": 1}, "valid_until": "2999-01-01", "enabled": False}
    client.apply("s", [{"id": id, "expr": "n = 1", "owner": "ann", **full} for id in "ab"])
    assert matching(client, n=1) == []
    client.apply(
        "s", [{"id": "a", "expr": "n = 1", "owner": "ann"}, {"id": "b", "expr": "n = 1", "owner": "bob"}]
    )
    found = [described(client, id) for id in "ab"]
    assert [(one["owner"], one["metadata"], one["valid_until"]) for one in found] == [
        ("ann", None, None),
        ("bob", None, None),
    ]
    assert matching(client, n=1) == ["a", "b"]


def test_apply_restores_what_was_changed_by_hand(client):
    given = rules(a="n = 1", b="n = 1", c="n = 1")
    client.apply("s", given)
    client.update("a", enabled=False)
    client.unsubscribe("b")
    assert outcome(client.apply("s", given)) == (["b"], ["a"], [], 1)
    assert matching(client, n=1) == ["a", "b", "c"]


@pytest.mark.parametrize(
    "bad",
    [
        {"id": "bad", "expr": "n >"},
        {"id": "bad", "expr": "n = 1", "valid_from": 5, "valid_until": 4},
        {"id": "bad", "expr": "n = 1", "enabled": "no"},
        {"id": "bad", "expr": "n = 1", "metadata": {"x": float("nan")}},
        {"id": "bad", "expr": "n = 1", "colour": "red"},
        {"id": "bad", "expr": "n = 1", "owner": ""},
        {"id": "bad"},
        {"id": "new", "expr": "n = 3"},
        {"id": "outside", "expr": "n = 1"},
        {"id": "theirs", "expr": "n = 1"},
    ],
)
def test_one_bad_rule_changes_nothing(client, bad):
    client.subscribe("n = 9", id="outside")
    client.apply("other", rules(theirs="n = 9"))
    client.apply("s", rules(a="n = 1", b="n = 1"))
    before = version(client)
    with pytest.raises(CallerError, match="nothing was applied") as caught:
        client.apply("s", [*rules(a="n = 2", new="n = 2"), bad], queues={"q": {}})
    assert [one["id"] for one in caught.value.fields["errors"]] == [bad["id"]]
    assert (version(client), matching(client, n=1), client.queue_list()) == (before, ["a", "b"], [])
    assert client.apply("s", rules(a="n = 2", new="n = 2")).added == ["new"]


def test_list_and_load_carry_sets_and_remove_nothing(cluster, client, tenant):
    def command(tenant, *words, input=None):
        result = CliRunner().invoke(cli, [*words, "--data", str(cluster.data_dir), "--tenant", tenant], input)
        assert result.exit_code == 0, result.output
        return result

    client.apply("s", [{"id": "a", "expr": "n = 1", "owner": "ann", "metadata": {"k": 1}}, *rules(b="n = 2")])
    client.apply("t", [{"id": "c", "expr": "n = 3", "enabled": False}])
    client.subscribe("n = 4", id="loose")
    listing, copy = command(tenant, "list").stdout, next(_tenants)
    assert "4 valid" in CliRunner().invoke(cli, ["load", "-", "--dry-run"], listing).stdout
    for flags in ([], ["--replace"]):
        assert "Warning" not in command(copy, "load", "-", *flags, input=listing).stderr
        assert sorted(command(copy, "list").stdout.splitlines()) == sorted(listing.splitlines())
    added = '{"id": "new", "expr": "n = 5", "enabled": true, "set": "s"}'
    assert "not in their set s" in command(tenant, "load", "-", input=added).stderr
    assert client.set_members("s") == ["a", "b"] and matching(client, n=5) == ["new"]


def test_adopting_takes_over_subscriptions_but_no_other_set_or_unnamed_owner(client):
    handle = client.subscribe("n = 9", id="a", owner="ann").handle
    client.apply("other", rules(theirs="n = 9"))
    with pytest.raises(DuplicateIdError, match="names none"):
        client.apply("s", rules(a="n = 1"), adopt=True)
    with pytest.raises(DuplicateIdError, match="another set"):
        client.apply("s", rules(theirs="n = 1"), adopt=True)
    client.apply("s", rules(a="n = 1"), owner="ann", adopt=True)
    assert (described(client, "a")["handle"], client.set_members("s")) == (handle, ["a"])


def test_emptying_a_set_needs_confirmation(client):
    client.apply("s", rules(a="n = 1"))
    with pytest.raises(CallerError, match="all 1 of the set"):
        client.apply("s", [])
    assert (
        client.apply("s", [], dry_run=True).removed
        == client.apply("s", [], allow_empty=True).removed
        == ["a"]
    )
    assert client.sets() == {}


def test_a_dry_run_reports_warnings_and_effects_and_changes_nothing(client):
    client.apply("s", rules(kept="n = 1", moved="n < 4", gone="n < 2", paused="n < 3"))
    client.publish([{"n": n} for n in range(10)])
    wait_until(lambda: bool(client.sample()[2]), "the events are sampled")
    first_handle = client.subscribe("n = 99").handle
    wanted = rules(kept="n = 1", moved="n > 0 AND n < 9", new="n > 6", never="n > 1 AND n < 0")
    plan = client.apply("s", [*wanted, {"id": "paused", "expr": "n < 3", "enabled": False}], dry_run=True)
    assert plan.event_count == 10 and [one["id"] for one in plan.warnings] == ["never"]
    assert {id: (one["gained"], one["lost"]) for id, one in plan.effects.items()} == {
        "moved": (5, 1),
        "gone": (0, 2),
        "paused": (0, 3),
        "new": (3, 0),
        "never": (0, 0),
    }
    assert matching(client, n=0) == ["gone", "moved", "paused"]
    assert client.subscribe("n = 99").handle == first_handle + 1


def test_declared_queues_are_stored_once_and_take_the_first_match(client):
    queues = {"q": {"owners": ["ann"]}, "hook": {"owners": ["x"], "webhook": {"url": "https://hooks.test/"}}}
    with pytest.raises(CallerError, match="the queue 'bad'"):
        client.apply("s", rules(a="n = 1"), queues=queues | {"bad": {"attempts_max": 0}})
    assert (client.queue_list(), client.sets()) == ([], {})
    plan = client.apply("s", rules(a="n = 1"), owner="ann", queues=queues)
    assert [(one["name"], one["change"], "secret" in one) for one in plan.queues] == [
        ("q", "added", False),
        ("hook", "added", True),
    ]
    client.publish([{"n": 1}])
    assert not client.apply("s", rules(a="n = 1"), owner="ann", queues=queues)
    changed = client.apply("s", rules(a="n = 1"), owner="ann", queues={"q": {"attempts_max": 2}})
    assert changed.queues == [{"name": "q", "change": "changed"}]
    assert [item.ids for item in client.queue_receive("q")] == [("a",)]


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ({"owners": ["ann"]}, {"owners": ["bob"]}),
        ({}, {"owners": ["bob"]}),
        ({"owner_prefix": "a"}, {}),
        ({}, {"owner_prefix": "b"}),
    ],
)
def test_a_queue_misses_no_match_while_its_rule_changes_owner(
    cluster, client, tenant, monkeypatch, before, after
):
    client.apply("s", rules(a="n = 1"), owner="ann", queues={"q": before})
    attempt, published = SetCalls._attempt, []

    async def between_publications(*arguments):
        with Client(cluster.data_dir, tenant=tenant) as other:
            published.append(other.publish([{"n": 1}]))
            plan = await attempt(*arguments)
            published.append(other.publish([{"n": 1}]))
        return plan

    monkeypatch.setattr(SetCalls, "_attempt", between_publications)
    client.apply("s", rules(a="n = 1"), owner="bob", queues={"q": after})
    monkeypatch.undo()
    assert len(client.queue_receive("q", max=100)) == len(published) > 0
    assert not client.apply("s", rules(a="n = 1"), owner="bob", queues={"q": after})


def test_quotas_apply_to_the_result_and_a_refusal_uses_none(cluster, client, tenant):
    with cluster.client() as admin:
        admin.quota(tenant, subscriptions=3)
    client.apply("s", rules(a="n = 1", b="n = 1"))
    with pytest.raises(QuotaError):
        client.apply("s", rules(c="n = 1", d="n = 1", e="n = 1", f="n = 1"))
    client.apply("s", [], dry_run=True)
    client.subscribe("n = 1", id="third")
    with pytest.raises(QuotaError):
        client.subscribe("n = 1")
    client.apply("s", rules(c="n = 1", d="n = 1"))
    assert matching(client, n=1) == ["c", "d", "third"]


def test_sets_belong_to_a_tenant_and_need_an_account_for_all_owners(cluster, client, tenant):
    client.apply("s", rules(a="n = 1"))
    with cluster.client() as admin:
        token = admin.account_add(tenant, roles=["subscriber"], tenant=tenant, owner="ann")["token"]
    with Client(cluster.data_dir, tenant=f"{tenant}-other") as other:
        assert other.apply("s", rules(a="n = 2", b="n = 2")).added == ["a", "b"]
    with Client(cluster.data_dir, token=token) as bound:
        for call in (bound.sets, lambda: bound.apply("s", []), lambda: bound.unsubscribe_owner("default")):
            with pytest.raises(ForbiddenError):
                call()
    assert (client.sets(), matching(client, n=1)) == ({"s": 1}, ["a"])


def test_an_expensive_expression_goes_to_the_compiler_process(client):
    wide = " OR ".join(f"(a = {n} AND b = {n})" for n in range(600))
    assert client.apply("s", rules(a="n = 1", wide=wide, z=wide + " OR n = 1")).added == ["a", "wide", "z"]
    assert matching(client, a=599, b=599) == ["wide", "z"]


def test_a_request_for_an_outdated_set_is_refused_and_a_repeated_one_changes_nothing(client):
    def send(definition, stored):
        buffers = definition.buffers(definition.plan(stored, False), 1 << 20)
        with client._session:
            return run(client._session.ask(Op.APPLY, definition.fields(), buffers)).header["version"]

    wanted = Definition("s", rules(a="n = 1"), None)
    assert send(wanted, {}) == send(wanted, {})
    with pytest.raises(PreconditionError):
        send(Definition("s", rules(b="n = 1"), None), {})
    assert matching(client, n=1) == ["a"]
    for buffer in (b"[", orjson.dumps({"put": [[0, {"id": "b", "expr": "n = 1"}]]})):
        with pytest.raises(ProtocolError), client._session:
            run(client._session.ask(Op.APPLY, wanted.fields(), [buffer]))


def test_no_event_sees_half_of_an_apply_while_others_change_the_catalogue(cluster, client, tenant):
    size, done = 1_500, threading.Event()

    def generation(number):  # half the ids stay, and half are replaced
        ids = [f"r{n}" for n in range(size // 2)] + [f"g{number}-{n}" for n in range(size // 2)]
        return [{"id": id, "expr": f"g = {number % 2} AND x != '{number}'"} for id in ids]

    def deploy(numbers):
        with Client(cluster.data_dir, tenant=tenant, timeout_s=WAIT_S_MAX) as mine:
            for number in numbers:
                mine.apply("s", generation(number))
                mine.unsubscribe(mine.subscribe("other = 1").id)
        done.set()

    client.apply("s", generation(0))
    thread = threading.Thread(target=deploy, args=(range(1, 7),))
    thread.start()
    seen = set()
    while thread.is_alive():
        seen.add(tuple(client.publish([{"g": g, "x": ""} for g in (0, 1)], answer="counts").counts.tolist()))
        client.unsubscribe(client.subscribe("other = 2").id)
    assert done.is_set() and seen == {(size, 0), (0, size)}


def test_concurrent_applies_leave_one_of_the_definitions(cluster, client, tenant):
    async def both():
        async with AsyncClient(cluster.data_dir, tenant=tenant) as one:
            await asyncio.gather(
                one.apply("s", rules(a="n = 1", b="n = 1")), one.apply("s", rules(c="n = 1"))
            )

    asyncio.run(both())
    assert matching(client, n=1) in (["a", "b"], ["c"])


def test_a_paused_subscription_keeps_everything_and_matches_nothing(client):
    client.publish([{"n": 1}], valid_until="2999-01-01")
    made = client.subscribe("n = 1", id="a", metadata={"k": 1}, enabled=False)
    assert (made.never, made.retained.count, matching(client, n=1)) == (False, 0, [])
    client.update("a", "n = 2")
    assert (described(client, "a")["enabled"], matching(client, n=2)) == (False, [])
    assert client.update("a", enabled=True).handle == made.handle
    assert (matching(client, n=2), described(client, "a")["metadata"]) == (["a"], {"k": 1})
    assert client.update_many([{"id": "a", "expr": "n = 3"}, {"id": "a", "enabled": False}])[1].id == "a"
    assert described(client, "a")["expr"] == "n = 3"
    for arguments in ({}, {"dialect": "sql"}, {"enabled": None}):
        with pytest.raises(ExpressionError):
            client.update("a", **arguments)


def test_a_description_can_be_sent_back(client):
    client.subscribe("n = 1", id="a", enabled=False)
    item = {name: value for name, value in described(client, "a").items() if name not in ("ok", "handle")}
    assert (
        client.subscribe_many([item | {"id": "b"}])[0].id
        == Engine().subscribe_many([item | {"id": "b"}])[0].id
    )
    with client._session:
        reply = run(client._session.ask(Op.SUBSCRIBE, {"items": [item | {"id": "c"}]}))
    assert (
        reply.header["results"][0]["ok"] and [described(client, id)["enabled"] for id in "bc"] == [False] * 2
    )
    client.subscribe_many([{"id": "d", "expr": "n = 1", "set": "s"}])
    assert described(client, "d")["set"] == "s"  # this item is no description


def test_a_conditional_change_needs_the_present_revision(client):
    first = client.subscribe("n = 1", id="a").revision
    one, other = client.update_many(
        [{"id": "a", "expr": f"n = {n}", "if_revision": first} for n in (2, 3)], strict=False
    )
    assert isinstance(other, PreconditionError) and described(client, "a")["revision"] == one.revision > first
    with pytest.raises(PreconditionError):
        client.unsubscribe("a", if_revision=first)
    client.unsubscribe("a", if_revision=one.revision)
    assert isinstance(described(client, "a"), UnknownIdError)


def test_an_owners_subscriptions_are_listed_and_removed(client):
    client.subscribe_many({"id": f"s{n}", "expr": "n = 1", "owner": f"u{n % 2}"} for n in range(2_100))
    client.update("s1", "n = 2")
    assert [one.id for one in client.subscriptions(owner="u1")] == [f"s{n}" for n in range(1, 2_100, 2)]
    assert client.subscription_page(owner="nobody") == ([], None)
    for owner in (None, ""):
        with pytest.raises(CallerError):
            client.unsubscribe_owner(owner)
    assert client.unsubscribe_owner("u1") == 1_050
    assert [one.id for one in client.subscriptions()] == [f"s{n}" for n in range(0, 2_100, 2)]


def test_sets_pauses_and_revisions_survive_restarts_snapshots_and_backups(tmp_data_dir, tmp_path):
    random_, naive, wanted = random.Random(5), NaiveMatcher(), []
    events = [{"n": n} for n in range(8)]

    def state(client):
        assert not client.apply("s", wanted) and client.verify()["differences"] == 0
        found = client.publish(events, ids=True)
        assert [sorted(found.ids_of(n)) for n in range(8)] == [sorted(naive.match(one)) for one in events]
        return client.describe_many(client.set_members("s"), expressions=True)

    with Cluster(tmp_data_dir, pin=False, snapshot_after=10) as cluster, cluster.client() as client:
        for _ in range(6):
            wanted = [
                {"id": f"r{n}", "expr": f"n > {random_.randrange(8)}", "enabled": random_.random() < 0.6}
                for n in random_.sample(range(40), 30)
            ]
            client.apply("s", wanted)
        for rule in wanted:
            if rule["enabled"]:
                naive.subscribe(rule["id"], parse_text(rule["expr"]))
        next_generation(client)
        before = state(client)
        wait_until(lambda: any(tmp_data_dir.glob("snapshots/*.packed")), "a snapshot")
        client.backup(tmp_path / "backup", full=False)
    Engine.load(tmp_path / "backup").save(tmp_path / "saved")
    with Cluster(tmp_data_dir, pin=False) as cluster, cluster.client() as client:
        assert state(client) == before
        client.apply("s", [], allow_empty=True)
        client.restore(tmp_path / "backup")
        assert state(client) == before
        client.restore(tmp_path / "saved")
        assert [one["enabled"] for one in state(client)] == [one["enabled"] for one in before]
