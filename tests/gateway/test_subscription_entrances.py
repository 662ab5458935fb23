"""The same subscriptions through every entrance get the same verdict and are stored alike."""

import asyncio
import contextlib
import json
import uuid
from datetime import UTC, date, datetime
from random import Random
from types import MappingProxyType

import numpy as np
import pytest

from pubsub_cluster import AsyncClient, Engine, PubSubError, attr
from pubsub_cluster.language.record import ITEM_KEYS
from tests.support.commands import run
from tests.support.gateways import tenant_client
from tests.support.subscription_items import EVENT, INVALID, MATCHING, QUEUES, STORED, VALID, stored_fields

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.xdist_group("gateway"),
    pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning"),
]

ITEMS = VALID | INVALID
KEYWORDS = ITEM_KEYS - {"expr"}


@pytest.fixture
def tenant():
    return uuid.uuid4().hex


@pytest.fixture
def client(served, tenant):
    with served.client(tenant=tenant) as client:
        for name in QUEUES:
            client.queue_put(name)
        yield client
        for name in QUEUES:
            with contextlib.suppress(PubSubError):  # a subscription still names it
                client.queue_delete(name)


@pytest.fixture
def http(served, tenant):
    with tenant_client(served, tenant) as http:
        yield http


@pytest.fixture
def rules_file(tmp_path):
    path = tmp_path / "rules.ndjson"
    path.write_text("".join(json.dumps(item) + "\n" for item in ITEMS.values()))
    return path


def stored_in(target):
    ids = [one.id for one in target.subscriptions()]
    return {one["id"]: stored_fields(one) for one in target.describe_many(ids, expressions=True)}


def printed(result):
    return list(map(json.loads, result.stdout.splitlines()))


def names_at(line_numbers):
    return {list(ITEMS)[number - 1] for number in line_numbers}


def one_by_one(call):
    """Return the names of the items for which `call` raises."""
    refused = set()
    for name, item in ITEMS.items():
        try:
            call(item)
        except PubSubError as error:
            assert error.code != "defect", name
            refused.add(name)
    return refused


def subscribe_with_keywords(target, item):
    if "expr" in item and item.keys() <= KEYWORDS | {"expr"}:
        target.subscribe(item["expr"], **{name: item[name] for name in KEYWORDS & item.keys()})
    elif isinstance(result := target.subscribe_many([item])[0], PubSubError):
        raise result


@pytest.fixture(params=["engine", "client"])
def target(request, client, interpreted):
    return Engine() if request.param == "engine" else client


@pytest.mark.parametrize("replace", [False, True])
def test_subscribe_many(target, replace):
    for _ in range(1 + replace):
        results = target.subscribe_many(ITEMS.values(), replace=replace, strict=False)
        assert [isinstance(one, PubSubError) for one in results] == [name in INVALID for name in ITEMS]
        assert stored_in(target) == STORED


def test_subscribe(target):
    assert one_by_one(lambda item: subscribe_with_keywords(target, item)) == INVALID.keys()
    assert stored_in(target) == STORED


def test_python_values_are_converted_alike(target):
    moment, key = datetime(2020, 1, 1, tzinfo=UTC), uuid.uuid4()
    since = int(moment.timestamp()) * 10**6
    for id, valid_from in ((np.int64(7), moment), (key, date(2020, 1, 1)), (np.str_("x"), np.int64(since))):
        fields = {"id": id, "owner": id, "valid_from": valid_from, "metadata": MappingProxyType({"a": 1})}
        expected = {"expr": "x = 1", "owner": str(id), "valid_from": since, "valid_until": None}
        expected |= {"metadata": {"a": 1}, "enabled": True, "clear_when": None, "queue": None}
        for call in (subscribe_with_keywords, lambda target, item: target.subscribe_many([item])):
            call(target, {"expr": "x = 1", **fields})
            assert stored_in(target) == {str(id): expected}
            known = str(id) if isinstance(id, np.integer) else id
            assert target.describe(known)["id"] == target.update(known, enabled=False).id == str(id)
            target.unsubscribe(known)


@pytest.mark.parametrize("null", [{}, {"enabled": None, "valid_until": None}])
def test_a_read_only_member_cannot_pause_or_end_a_subscription(target, null):
    members = [{"state": "paused"}, {"valid_until_time": "2020-01-01T00:00:00Z"}]
    results = target.subscribe_many(({"expr": "x = 1"} | null | member for member in members), strict=False)
    assert [isinstance(one, PubSubError) for one in results] == [True, True]


def test_async_client(served, tenant, client):
    async def subscribe():
        async with AsyncClient(served.data_dir, tenant=tenant, timeout_s=60) as other:
            await other.subscribe_many(ITEMS.values(), strict=False)
            return [id for id in STORED if await other.explain(id, EVENT)]

    assert asyncio.run(subscribe()) == MATCHING
    assert stored_in(client) == STORED


def test_apply_call(client):
    assert one_by_one(lambda item: client.apply("all", [item], dry_run=True)) == INVALID.keys()
    client.apply("all", VALID.values())
    assert stored_in(client) == STORED
    assert not client.apply("all", VALID.values())


def test_a_null_owner_takes_the_default_that_is_given(client, http):
    item = {"id": "a", "expr": "x = 1", "owner": None}
    client.apply("all", [item], owner="ann")
    http.post("/v1/subscriptions", params={"owner": "ann"}, json=[item | {"id": "b"}]).raise_for_status()
    assert [client.describe(id)["owner"] for id in "ab"] == ["ann", "ann"]


def test_http_post(http, client):
    reply = http.post("/v1/subscriptions", content=json.dumps([*ITEMS.values()])).json()
    assert names_at(error["index"] + 1 for error in reply["errors"]) == INVALID.keys()
    assert stored_in(client) == STORED


def test_http_put(http, client):
    for name, item in ITEMS.items():
        id = item["id"] if name in VALID or item["id"] == name else "other"
        reply = http.put(
            f"/v1/subscriptions/{id}", content=json.dumps(item), headers={"content-type": "application/json"}
        )
        assert reply.status_code == 201 if name in VALID else reply.is_client_error, (name, reply.text)
    assert stored_in(client) == STORED


def test_http_set(http, client):
    for name, item in ITEMS.items():
        reply = http.put("/v1/sets/all?dry_run=true", content=json.dumps({"rules": [item]}))
        assert reply.is_success if name in VALID else reply.is_client_error, (name, reply.text)
    http.put("/v1/sets/all", json={"rules": [*VALID.values()]}).raise_for_status()
    assert stored_in(client) == STORED


def test_load_and_list(served, tenant, client, rules_file):
    cluster = ("--data", served.data_dir, "--tenant", tenant)
    for options in (["--dry-run"], cluster, [*cluster, "--replace"]):
        [summary] = printed(run("load", rules_file, "--json", *options))
        assert names_at(error["line"] for error in summary["errors"]) == INVALID.keys()
    assert stored_in(client) == STORED
    rules_file.write_text(run("list", *cluster).stdout)
    client.unsubscribe_many(STORED)
    assert run("load", rules_file, *cluster).exit_code == 0
    assert stored_in(client) == STORED


def test_apply_command(served, tenant, client, rules_file):
    for name, item in INVALID.items():
        rules_file.write_text(json.dumps(item))
        result = run("apply", rules_file, "--name", "all", "--data", served.data_dir, "--tenant", tenant)
        assert result.exit_code == 1, name
    rules_file.write_text("\n".join(map(json.dumps, VALID.values())))
    run("apply", rules_file, "--name", "all", "--data", served.data_dir, "--tenant", tenant)
    assert stored_in(client) == STORED


def test_check(rules_file, tmp_path, monkeypatch):
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "none"))
    lines = printed(run("check", rules_file, "--json"))
    assert names_at(line["line"] for line in lines if "error" in line) == INVALID.keys()
    rules_file.write_text('{"id": 1, "expr": "x = 1"}\n{"id": "1", "expr": "x = 2"}\n')
    assert [run(*command, rules_file).exit_code for command in (["check"], ["load", "--dry-run"])] == [1, 1]


def test_match_reports_each_invalid_rule(rules_file, interpreted):
    """Released versions matched with a rule whose id, owner or metadata is invalid, so those only warn."""
    for name, item in INVALID.items():
        rules_file.write_text(json.dumps(item))
        result = run("match", "--rules", rules_file, json.dumps(EVENT), "--json")
        is_descriptive = name.startswith(("id", "owner", "metadata")) and "reserved" not in name
        assert ("[not_loadable]" if is_descriptive else "Refused") in result.stderr, name
        assert (result.exit_code, len(printed(result))) == ((0, 1) if is_descriptive else (1, 0)), name
    rules_file.write_text("\n".join(map(json.dumps, VALID.values())))
    result = run("match", "--rules", rules_file, json.dumps(EVENT), "--json")
    assert sorted(line["rule_id"] for line in printed(result)) == sorted(MATCHING)
    assert result.exit_code == 0 and "not_loadable" not in result.stderr


def test_whatever_is_accepted_can_be_matched_explained_verified_and_backed_up(
    served, tenant, client, http, tmp_path, interpreted
):
    client.subscribe_many(ITEMS.values(), strict=False)
    assert client.dry_run([EVENT]).ids_of(0) == MATCHING
    with served.client() as operator:
        operator.verify()
        operator.backup(tmp_path / "backup", full=False)
    engine = Engine.load(tmp_path / "backup", tenant=tenant)
    assert stored_in(engine) == STORED
    assert engine.match(EVENT) == MATCHING
    for id in STORED:
        assert client.explain(id, EVENT) == engine.explain(id, EVENT)
        assert bool(client.explain(id, EVENT)) == (id in MATCHING)
        http.post("/v1/explain", json={"id": id, "event": EVENT}).raise_for_status()
    described = [client.describe(id, expression=True) for id in STORED]
    for again in (described, client.describe_many(STORED, expressions=True)):
        copy = Engine()
        copy.subscribe_many(again)
        assert stored_in(copy) == STORED


def condition_of(target, id="a"):
    return target.describe(id, expression=True).get("clear_when", "absent")


def test_clear_when_is_updated_by_itself(target):
    target.subscribe_many([{"id": "a", "expr": "x > 8", "clear_when": attr("x") < 6}])
    target.update("a", enabled=False)
    assert condition_of(target) == {"attr": "x", "op": "<", "value": 6}
    target.update("a", clear_when="x < 5", dialect="sql")
    for invalid in ("x <", object(), {"attr": "x", "op": "<", "value": float("nan")}):
        with pytest.raises(PubSubError, match="in `clear_when`"):
            target.update("a", clear_when=invalid)
    assert condition_of(target) == {"dialect": "sql", "filter": "x < 5"}
    wide = {"dialect": "eventbridge", "filter": {"x": [2**63 - 1, 1.0, None]}}
    target.update("a", clear_when=wide)
    assert repr(condition_of(target)) == repr(wide)
    target.update("a", clear_when=None)
    assert condition_of(target) == "absent"


def test_an_expression_and_a_clear_when_may_both_need_the_compiler(client):
    long = [f"x IN {tuple(range(first, 1_200))}" for first in range(3)]
    items = [{"id": id, "expr": long[0], "clear_when": one} for id, one in zip("ab", long[1:], strict=True)]
    client.subscribe_many(items[:1])
    client.apply("all", items[1:])
    assert [condition_of(client, id) for id in "ab"] == long[1:]
    client.apply("all", [{"id": "b", "expr": "x = 1"}])
    assert condition_of(client, "b") == "absent"


def test_a_large_set_stores_and_lints_clear_when(client):
    rule = {"expr": "x = 1", "clear_when": "x < 1 AND x > 2"}
    assert len(client.apply("all", [rule | {"id": number} for number in range(300)]).warnings) == 300
    assert condition_of(client, "299") == rule["clear_when"]


def test_clear_when_in_commands_and_tables(served, tenant, client, tmp_path):
    cluster, table = ("--data", served.data_dir, "--tenant", tenant), tmp_path / "rules.csv"
    run("subscribe", "x > 8", "--id", "a", "--clear-when", "x < 6", *cluster)
    assert condition_of(client) == "x < 6"
    run("update", "a", "--clear-when", "x < 5", "--dialect", "sql", *cluster)
    assert condition_of(client) == {"dialect": "sql", "filter": "x < 5"}
    run("update", "a", "--clear-when", "none", *cluster)
    table.write_text('id;expr;Clear when\nb;x > 8;x < 6\nc;x > 8;\nd;x > 8;{"attr":"x","op":"<","value":6}\n')
    run("load", table, *cluster)
    expected = ["absent", "x < 6", "absent", {"attr": "x", "op": "<", "value": 6}]
    assert [condition_of(client, id) for id in "abcd"] == expected
    table.write_text("id;expr;clear_when\ne;x > 8;{x\n")
    assert "in `clear_when`" in run("load", table, *cluster).stderr


@pytest.mark.parametrize("id", [name for name in VALID if name.startswith("clear_when")])
def test_clear_when_survives_http_and_the_console(http, client, id):
    client.subscribe_many([VALID[id]])
    path = f"/v1/subscriptions/{id}"
    http.put(path, json=http.get(path).json()).raise_for_status()
    http.patch(path, json={"enabled": True}).raise_for_status()
    draft = http.get("/console/draft", params={"id": id}).json()
    http.put("/console/draft", json=draft).raise_for_status()
    assert stored_in(client) == {id: STORED[id]}
    assert http.get("/console/search").json()["items"][0]["clear_when"]
    http.patch(path, json={"expr": "bike", "dialect": "search"}).raise_for_status()
    assert condition_of(client, id) == STORED[id]["clear_when"]
    assert "clear_when" not in http.patch(path, json={"clear_when": None}).raise_for_status().json()
    assert condition_of(client, id) == "absent"


def test_the_console_previews_saves_and_removes_clear_when(http, client):
    draft = {"id": "a", "text": "x = 1", "clear_when": "x < 1 AND x > 2"}
    assert "clear_when" in http.post("/console/preview", json=draft).json()["warnings"][0]["message"]
    assert "clear_when" in http.post("/console/preview", json=draft | {"clear_when": "x <"}).json()["detail"]
    http.post("/console/draft", json=draft).raise_for_status()
    assert condition_of(client) == draft["clear_when"]
    http.put("/console/draft", json=draft | {"clear_when": " "}).raise_for_status()
    assert condition_of(client) == "absent"


def test_replace_agrees_with_a_dictionary(target):
    rng, model = Random(8), {}
    choices = {"owner": "ab", "metadata": [{"a": 1}, {"b": 2}], "enabled": [False], "valid_from": [1, 2]}
    choices |= {"clear_when": ["x = 3", "x = 4"], "queue": [["mail"], list(QUEUES)]}
    for _ in range(25):
        items = [
            {"id": rng.choice("pqrstuvw"), "expr": rng.choice(("x = 1", "x = 2", "x ="))}
            | {name: rng.choice(values) for name, values in choices.items() if rng.random() < 0.4}
            for _ in range(rng.randint(1, 5))
        ]
        for item, result in zip(items, target.subscribe_many(items, replace=True, strict=False), strict=True):
            owner = model.get(item["id"], {"owner": item.get("owner", "default")})["owner"]
            is_valid = item["expr"] != "x =" and item.get("owner", owner) == owner
            assert isinstance(result, PubSubError) != is_valid, items
            if is_valid:
                model[item["id"]] = stored_fields(item | {"owner": owner})
        assert stored_in(target) == model
        if model and rng.random() < 0.5:
            target.unsubscribe(model.popitem()[0])
    made = [target.subscribe(f"y = {n}", id="one", replace=True) for n in (1, 2)]
    assert made[0].handle == made[1].handle
    assert target.describe("one", expression=True)["expr"] == "y = 2"


def queues_in(target):
    return {id: fields["queue"] for id, fields in stored_in(target).items()}


def test_queue_is_updated_by_itself(target):
    target.subscribe("x = 1", id="a", queue="mail")
    target.update("a", "x = 2", enabled=False)
    assert target.describe("a")["queue"] == ["mail"]
    target.update("a", queue=QUEUES)
    assert queues_in(target) == {"a": list(QUEUES)}
    target.update("a", queue=None)
    assert queues_in(target) == {"a": None}


@pytest.mark.parametrize("count", [3, 1_200])
def test_queue_survives_saving_an_engine(tmp_path, count, interpreted):
    engine = Engine()
    engine.subscribe_many({"id": n, "expr": f"x = {n}", "queue": QUEUES[: n % 3]} for n in range(count))
    engine.save(tmp_path / "saved")
    assert queues_in(Engine.load(tmp_path / "saved")) == queues_in(engine)
    assert engine.describe(2)["queue"] == list(QUEUES)


def test_queue_in_commands_and_files(served, tenant, client, tmp_path):
    cluster, both = ("--data", served.data_dir, "--tenant", tenant), list(QUEUES)
    run("subscribe", "x > 8", "--id", "a", "--queue", "mail", "--queue", "null", *cluster)
    assert queues_in(client) == {"a": both}
    run("update", "a", "--queue", "mail", *cluster)
    assert queues_in(client) == {"a": ["mail"]}
    run("update", "a", "--queue", "none", *cluster)
    cells = {"b": "mail", "c": "mail, null", "d": '["mail","null"]', "e": "", "f": "NULL", "bad": "[mail"}
    rows = "".join(f"{id};x > 8;{cell}\n" for id, cell in cells.items())
    (tmp_path / "rules.csv").write_text("id;expr;Queue\n" + rows)
    (tmp_path / "more.yaml").write_text("- {id: g, expr: x > 8, queue: [mail]}\n")
    assert "column queue" in run("load", tmp_path, *cluster).stderr
    named = {"b": ["mail"], "c": both, "d": both, "g": ["mail"]}
    assert queues_in(client) == dict.fromkeys("aef") | named


def test_queue_survives_http_and_the_console(http, client):
    draft, path = {"id": "a", "text": "x = 1", "queue": "null, mail"}, "/v1/subscriptions/a"
    http.post("/console/draft", json=draft).raise_for_status()
    http.put(path, json=http.get(path).json()).raise_for_status()
    http.patch(path, json={"expr": "x = 2"}).raise_for_status()
    for edit in http.get("/console/draft?id=a").json() | {"text": "x = 3"}, {"id": "a", "text": "x = 4"}:
        http.put("/console/draft", json=edit).raise_for_status()
    assert http.get("/console/search").json()["items"][0]["queue"] == list(QUEUES)
    assert http.patch(path, json={"queue": "mail"}).json()["queue"] == ["mail"]
    http.put("/console/draft", json=draft | {"queue": " "}).raise_for_status()
    assert queues_in(client) == {"a": None}


def test_apply_takes_rules_that_name_its_own_queues(client):
    rules, queues = [{"id": "a", "expr": "x = 1", "queue": ["own", "mail"]}], {"own": {"owners": ["ann"]}}
    assert client.apply("s", rules, owner="ann", queues=queues, dry_run=True).added == ["a"]
    with pytest.raises(PubSubError, match=r"nothing was applied.*does not accept"):
        client.apply("s", rules, queues=queues)
    assert len(client.queue_list()) == len(QUEUES)
    client.apply("s", rules, owner="ann", queues=queues)
    assert queues_in(client) == {"a": ["mail", "own"]}
    assert not client.apply("s", rules, owner="ann", queues=queues)


def test_replace_needs_an_id(target):
    with pytest.raises(PubSubError, match="needs an `id`"):
        target.subscribe("x = 1", owner="bob", replace=True)
    items = ["x = 1", {"id": 0, "expr": "x = 1"}, {"id": None, "expr": "x = 1"}]
    results = target.subscribe_many(items, replace=True, strict=False)
    assert ["needs an `id`" in str(one) for one in results] == [True, False, True]
    assert list(stored_in(target)) == ["0"]


@pytest.mark.parametrize("headers", [{}, {"Idempotency-Key": "k"}])
def test_replace_needs_an_id_over_http(http, client, headers):
    items = [{"expr": "x = 1"}, {"id": "a", "expr": "x = 1"}]
    [error] = http.post("/v1/subscriptions?replace=true", json=items, headers=headers).json()["errors"]
    assert "needs an `id`" in error["detail"] and list(stored_in(client)) == ["a"]


def test_apply_hands_a_named_queue_to_another_owner(client):
    for owner in "ann", "bob":
        rule = {"id": "a", "expr": "x = 1", "owner": owner, "queue": "own"}
        client.apply("s", [rule], queues={"own": {"owners": [owner]}})
    assert client.queue_get("own")["owners"] == ["bob"] and client.describe("a")["owner"] == "bob"
