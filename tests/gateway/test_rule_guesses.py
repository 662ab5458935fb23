"""No entrance removes, enables or gives away a rule on a guess."""

import asyncio
import json
import uuid

import pytest
from click.testing import CliRunner

from pubsub_cluster import AsyncClient, CallerError, DuplicateIdError, Engine, read_subscriptions
from pubsub_cluster.cli.main import cli
from tests.support.gateways import tenant_client

pytestmark = pytest.mark.cluster
BIG = {"id": "big", "expr": "total > 1000"}


@pytest.fixture
def tenant():
    return uuid.uuid4().hex


@pytest.fixture
def client(served, tenant):
    with served.client(tenant=tenant) as client:
        yield client


@pytest.fixture
def run(served, tenant):
    def run(*arguments, code=0):
        line = [*map(str, arguments), "--data", str(served.data_dir), "--tenant", tenant]
        result = CliRunner().invoke(cli, line)
        assert result.exit_code == code, result.output
        return result.output

    return run


def owners(client):
    return [client.describe(one.id)["owner"] for one in client.subscriptions()]


def test_the_command_refuses_a_forgotten_owner(run, client, tmp_path):
    (path := tmp_path / "shop.ndjson").write_text(json.dumps(BIG))
    run("apply", path, "--name", "shop", "--owner-from-id")
    for options in [], ["--dry-run"]:
        assert "--owner-from-id" in run("apply", path, "--name", "shop", *options, code=1)
    assert owners(client) == ["big"]
    run("apply", path, "--name", "shop", "--owner", "default")
    run("apply", path, "--name", "shop")
    assert owners(client) == ["default"]


@pytest.mark.parametrize("rule", [BIG, BIG | {"owner": None}, {"expr": "total > 1000"}])
def test_the_client_and_http_refuse_a_forgotten_owner(served, tenant, client, rule):
    client.apply("shop", [rule], owner="ann")
    with pytest.raises(DuplicateIdError, match="names none"):
        client.apply("shop", [rule], queues={"mail": {}})
    with tenant_client(served, tenant) as http:
        assert http.put("/v1/sets/shop", json={"rules": [rule]}).status_code == 409
    assert owners(client) == ["ann"] and not client.queue_list()
    client.apply("shop", [rule], owner="bob")
    assert owners(client) == ["bob"]


def test_load_replaces_no_rule_of_another_owner(run, client, tmp_path):
    client.subscribe_many([{"id": id, "expr": "n = 1", "owner": "5"} for id in "abc"])
    named = {"a": {"owner": "bob"}, "b": {"owner": 5}, "c": {}}
    lines = [json.dumps({"id": id, "expr": "n = 2"} | owner) for id, owner in named.items()]
    (path := tmp_path / "rules.ndjson").write_text("\n".join(lines))
    assert "this id has another owner" in run("load", path, "--replace", code=1)
    assert sorted(client.publish({"n": 2}, ids=True).ids_of(0)) == ["b", "c"] and owners(client) == ["5"] * 3


def test_a_page_of_an_export_is_an_error(run, tmp_path):
    page = {"Rules": [{"Name": "one", "EventPattern": '{"n": [1]}'}], "NextToken": "more"}
    (path := tmp_path / "page.json").write_text(json.dumps(page))
    with pytest.raises(CallerError, match=r"page\.json: the list has a NextToken"):
        list(read_subscriptions(path))
    assert "NextToken" in run("load", path, code=1)


def test_both_clients_refuse_an_emptied_file(served, tenant, client, tmp_path):
    async def apply():
        async with AsyncClient(served.data_dir, tenant=tenant) as other:
            await other.apply("files", read_subscriptions(tmp_path))

    (tmp_path / "a.txt").write_text("a = 1\n")
    (tmp_path / "b.txt").write_text("b = 1\n")
    client.apply("files", read_subscriptions(tmp_path))
    (tmp_path / "b.txt").write_text("# nothing\n")
    for call in lambda: client.apply("files", read_subscriptions(tmp_path)), lambda: asyncio.run(apply()):
        with pytest.raises(CallerError, match=r"b\.txt has no rules"):
            call()
    assert len(client.set_members("files")) == 2
    assert client.apply("files", read_subscriptions(tmp_path), dry_run=True).removed
    assert client.apply("files", read_subscriptions(tmp_path), allow_empty=True).removed


def test_apply_removes_no_rule_that_on_bad_has_skipped(client, tmp_path):
    (path := tmp_path / "rules.csv").write_text("id,expr,enabled\na,n = 1,yes\nb,n = 1,yes\n")
    client.apply("table", read_subscriptions(path))
    path.write_text("id,expr,enabled\na,n = 1,yes\nb,n = 1,later\n")
    with pytest.raises(CallerError, match=r"rules\.csv:3: .* not a truth value"):
        client.apply("table", read_subscriptions(path, on_bad=lambda _: None))
    assert client.set_members("table") == ["a", "b"]


def test_unknown_text_in_a_boolean_option_changes_nothing(client):
    client.apply("shop", [BIG])
    with pytest.raises(CallerError, match="`allow_empty` is neither"):
        client.apply("shop", [], allow_empty="none")
    for target in client, Engine():
        with pytest.raises(CallerError, match="`replace` is neither"):
            target.subscribe("n = 1", id="big", replace="never")
    assert client.publish({"total": 1001}).match_count == 1


@pytest.mark.parametrize(("on", "off"), ["YN", "tf"])
def test_letters_in_the_column_enabled(run, client, tmp_path, on, off):
    (path := tmp_path / "table.csv").write_text(f"id,expr,enabled\non,n = 1,{on}\noff,n = 1,{off}\n")
    run("load", path)
    assert client.publish({"n": 1}, ids=True).ids_of(0) == ["on"]


def test_a_null_resumes_no_rule(served, tenant, run, client, tmp_path):
    client.subscribe("total > 1", id="big", enabled=False)
    for name, text in (
        ("rules.yaml", "- id: big\n  expr: total > 2\n  enabled:\n"),
        ("rules.json", json.dumps(BIG | {"enabled": None})),
    ):
        (path := tmp_path / name).write_text(text)
        run("load", path, "--replace")
        assert not client.describe("big")["enabled"] and "enabled" not in next(read_subscriptions(path))
    with tenant_client(served, tenant) as http:
        http.patch("/v1/subscriptions/big", json={"enabled": None}).raise_for_status()
    assert not client.describe("big")["enabled"]


def test_a_reader_that_was_started_is_not_applied(client, tmp_path):
    (path := tmp_path / "rules.txt").write_text("a > 1\nb > 1\n")
    client.apply("shop", read_subscriptions(path))
    next(iter(rules := read_subscriptions(path)))
    with pytest.raises(CallerError, match="already been read"):
        client.apply("shop", rules, allow_empty=True)
    assert client.sets() == {"shop": 2}
