"""`apply`, `sets`, `pause` and `resume` against a real cluster."""

import asyncio
import itertools
import json
import os
import pty
import subprocess
import sys

import pytest
from click.testing import CliRunner

from pubsub_cluster import AsyncClient, CallerError, Cluster, read_subscriptions
from pubsub_cluster.cli.main import cli
from tests.support.clusters import wait_until

pytestmark = [pytest.mark.quick, pytest.mark.cluster, pytest.mark.xdist_group("apply-command")]
_tenants = (f"t{number}" for number in itertools.count())


@pytest.fixture(scope="module")
def cluster():
    with Cluster(pin=False) as started:
        yield started


@pytest.fixture
def where(cluster):
    return ["--data", str(cluster.data_dir), "--tenant", next(_tenants)]


@pytest.fixture
def client(cluster, where):
    with cluster.client(tenant=where[-1]) as connected:
        yield connected


@pytest.fixture
def run(where):
    def run(*arguments, exit_code=0, answer=None):
        done = CliRunner().invoke(cli, [*map(str, arguments), *where], input=answer)
        assert done.exit_code == exit_code, done.output
        assert "\x1b" not in done.output
        return done

    return run


def matching(client, **event):
    return sorted(client.publish([event], ids=True).ids)


def exported(name, state="ENABLED"):
    return json.dumps({"Name": name, "State": state, "EventPattern": {"n": [1]}})


def test_the_cluster_follows_a_folder(run, client, tmp_path):
    apply = ("apply", tmp_path, "--name", "s", "--dialect", "eventbridge")
    (tmp_path / "team").mkdir()
    (tmp_path / "team" / "orders.json").write_text('{"n": [1]}')
    (tmp_path / "README.md").write_text("# Rules\n\nOne file for each rule.\n")
    for name in ("deleted", "disabled"):
        (tmp_path / f"{name}.json").write_text(exported(name))
    run(*apply)
    assert "up to date, with 3 subscriptions" in run(*apply).stdout
    assert matching(client, n=1) == ["deleted", "disabled", "s/team/orders"]
    wait_until(lambda: bool(client.sample()[2]), "the event is sampled")
    (tmp_path / "deleted.json").unlink()
    (tmp_path / "disabled.json").write_text(exported("disabled", "DISABLED"))
    (tmp_path / "team" / "orders.json").write_text('{"n": [1, 2]}')
    assert run(*apply, "--dry-run").stdout.splitlines() == [
        "~ disabled       loses 1",
        "~ s/team/orders  same matches",
        "- deleted        loses 1",
        "Plan for s: 0 added, 2 changed, 1 removed, 0 unchanged. Nothing was applied.",
        "Tried on 1 recent event.",
    ]
    assert json.loads(run(*apply, "--json").stdout)["removed"] == ["deleted"]
    assert matching(client, n=1) == ["s/team/orders"]
    listed = [json.loads(line) for line in run("list", "--set", "s").stdout.splitlines()]
    assert [(one["id"], one.get("enabled")) for one in listed] == [
        ("disabled", False),
        ("s/team/orders", True),
    ]
    assert json.loads(run("sets", "--json").stdout) == [{"name": "s", "size": 2}]


@pytest.mark.parametrize(
    ("line", "lines"),
    [
        ('{"id": "c", "expr": "n >"}', [2]),
        ('{"id": "b", "expr": "n = 3"}', [1, 2]),
        ('{"id": "c", "expr"', [2]),
        ('{"id": ["c"], "expr": "n = 3"}', [2]),
    ],
)
def test_errors_have_their_lines_and_nothing_is_applied(run, client, tmp_path, line, lines):
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    (tmp_path / "rules.ndjson").write_text('{"id": "b", "expr": "n = 1"}\n' + line + "\n")
    done = run("apply", tmp_path, "--name", "s", "--json", exit_code=1)
    assert [one["line"] for one in json.loads(done.stdout)["errors"]] == lines
    assert "rules.ndjson" in done.stderr and matching(client, n=1) == ["a"]


@pytest.mark.parametrize(
    ("text", "cause"), [("\n", "empty"), ('{"Rules": [], "NextToken": "x"}', "NextToken")]
)
def test_an_incomplete_export_removes_nothing(run, client, tmp_path, text, cause):
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    (tmp_path / "export.json").write_text(text)
    (tmp_path / "other.txt").write_text("n = 2")
    for paths in ([tmp_path], tmp_path.iterdir()):
        assert cause in run("apply", *paths, "--name", "s", exit_code=1).stderr
    assert cause in run("apply", tmp_path, "--name", "s", "--allow-empty", exit_code=1).stderr
    with pytest.raises(CallerError, match=cause):
        client.apply("s", read_subscriptions(tmp_path))
    assert matching(client, n=1) == ["a"]


@pytest.mark.parametrize(
    ("name", "before", "after"),
    [
        ("b.txt", "n = 1", ""),
        ("b.ini", "n >= 1", "n >="),
        ("b.csv", "id,expr\nb,n = 1\n", "id,expr\n"),
        ("b.json", '{"expr": "n = 1"}', "[]"),
        ("b.json", '{"Name": "r", "EventBusName": "s", "EventPattern": {"n": [1]}}', '{"Rules": []}'),
    ],
)
def test_a_file_loses_all_its_rules_only_with_confirmation(run, client, tmp_path, name, before, after):
    apply = ("apply", tmp_path, "--name", "s")
    (tmp_path / "a.txt").write_text("n = 2")
    (tmp_path / name).write_text(before)
    run(*apply)
    (tmp_path / name).write_text(after)
    assert f"{name} has no rules" in run(*apply, "--dry-run").stderr
    assert "--allow-empty" in run(*apply, exit_code=1).stderr and client.sets() == {"s": 2}
    assert "1 removed" in run(*apply, "--allow-empty").stdout
    (tmp_path / "c.json").write_text('{"expr": "n = 3"}')
    assert "1 added" in run(*apply).stdout
    (tmp_path / "c.json").unlink()
    (tmp_path / name).unlink()
    assert "1 removed" in run(*apply).stdout


def test_a_rule_is_edited_beside_a_template_and_settings(run, client, tmp_path):
    (tmp_path / "buckets.yaml").write_text("Resources:\n  Uploads:\n    Type: AWS::S3::Bucket\n")
    (tmp_path / "deploy.toml").write_text('env = "prod"\n')
    for limit in (100, 200):
        (tmp_path / "rules.txt").write_text(f"total > {limit}\n")
        run("apply", tmp_path, "--name", "s")
    assert client.sets() == {"s": 1} and not matching(client, env="prod", total=150)


@pytest.mark.filterwarnings("ignore:.*skipped")
@pytest.mark.parametrize("name", ["deployment.cfg", "application.properties"])
@pytest.mark.parametrize("by", ["command", "reader's owner", "call's owner"])
def test_a_rule_is_not_removed_because_its_file_passes_for_settings(run, client, tmp_path, name, by):
    def apply(*paths):
        if by == "reader's owner":
            return client.apply("s", read_subscriptions(paths, owner="ann"))
        if by == "call's owner":
            return client.apply("s", read_subscriptions(paths), owner="ann")
        return run("apply", *paths, "--name", "s", "--owner", "ann")

    (tmp_path / "orders.cfg").write_text("total > 100\n")
    (tmp_path / name).write_text('status = "failed"\n')
    apply(*tmp_path.iterdir())
    if by == "command":
        assert name in run("apply", tmp_path, "--name", "s", exit_code=1).stderr
    else:
        with pytest.raises(CallerError, match=name):
            apply(tmp_path)
    assert client.sets() == {"s": 2}
    (tmp_path / "orders.cfg").write_text('total > 200\nstatus = "failed"\n')
    apply(tmp_path)
    assert matching(client, status="failed") and not matching(client, total=150)


def test_a_program_keeps_a_disabled_rule_paused(run, client, cluster, where, tmp_path):
    async def deploy():
        async with AsyncClient(cluster.data_dir, tenant=where[-1]) as other:
            return await other.apply("s", read_subscriptions(tmp_path))

    (tmp_path / "a.json").write_text(exported("a"))
    (tmp_path / "b.json").write_text(exported("b", "DISABLED"))
    run("apply", tmp_path, "--name", "s")
    assert not client.apply("s", read_subscriptions(tmp_path)) and not asyncio.run(deploy())
    assert client.set_members("s") == ["a", "b"] and matching(client, n=1) == ["a"]
    (tmp_path / "a.json").write_text(exported("a", "DISABLED"))
    client.subscribe_many(read_subscriptions(tmp_path), replace=True)
    assert not matching(client, n=1)


def test_the_question_names_the_line_that_made_a_file_be_skipped(run, client, tmp_path):
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    (tmp_path / "a.txt").touch()
    (tmp_path / "alerts.ini").write_text('n = 1\nb = 2\nc = "3\n')
    (tmp_path / "b.txt").write_text("n = 2")
    error = run("apply", tmp_path, "--name", "s", exit_code=1).stderr.partition("nothing was applied")[2]
    assert "error in line 3" in error and "correct it" in error and matching(client, n=1) == ["a"]


def test_a_terminal_is_asked_about_a_file_without_rules(run, client, tmp_path, monkeypatch):
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    (tmp_path / "a.txt").touch()
    (tmp_path / "b.txt").write_text("n = 2")
    monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _: True)
    for answer, exit_code, left in (("n", 1, ["a"]), ("y", 0, [])):
        done = run("apply", tmp_path, "--name", "s", exit_code=exit_code, answer=answer)
        assert "Go on?" in done.stderr and matching(client, n=1) == left


def test_warnings_have_their_lines_and_ids_stay_text(run, tmp_path):
    (tmp_path / "rules.ndjson").write_text('\n{"id": "a\\u001b[2J", "expr": "n > 1 AND n < 0"}\n')
    assert "rules.ndjson:2: " in run("apply", tmp_path, "--name", "s").stderr


def test_an_empty_folder_needs_confirmation(run, client, where, tmp_path):
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    assert "--allow-empty" in run("apply", tmp_path, "--name", "s", exit_code=1).stderr
    command = [sys.executable, "-m", "pubsub_cluster.cli", "apply", str(tmp_path), "--name", "s", *where]
    for answer, left in ((b"n\n", {"s": 1}), (b"y\n", {})):
        keyboard, terminal = pty.openpty()
        os.write(keyboard, answer)
        done = subprocess.run(command, stdin=terminal, capture_output=True, timeout=100, check=False)
        os.close(keyboard)
        os.close(terminal)
        assert b"Remove the 1 subscription of s?" in done.stderr and client.sets() == left
    client.apply("s", [{"id": "a", "expr": "n = 1"}])
    run("apply", "--name", "s", exit_code=2)
    assert "1 removed" in run("apply", "--name", "s", "--allow-empty").stdout


def test_subscriptions_are_paused_resumed_and_removed_by_owner(run, client):
    run("subscribe", "n = 1", "--id", "a", "--owner", "ann", "--paused")
    run("subscribe", "n = 1", "--id", "b", "--owner", "bob")
    assert matching(client, n=1) == ["b"]
    run("resume", "a")
    assert json.loads(run("pause", "b", "unknown", "--json", exit_code=1).stdout)["paused"] == ["b"]
    run("update", "a", "--metadata", '{"k": 1}')
    assert matching(client, n=1) == ["a"]
    assert json.loads(run("list", "--owner", "ann").stdout)["metadata"] == {"k": 1}
    assert "Removed 1 subscription of ann" in run("unsubscribe", "--all-of", "ann").stdout
    assert [one.id for one in client.subscriptions()] == ["b"]


@pytest.mark.parametrize(
    ("count", "kept_count", "asks"), [(100, 3, True), (21, 10, True), (22, 11, False), (11, 1, False)]
)
def test_removing_most_of_a_set_needs_confirmation(run, client, tmp_path, count, kept_count, asks):
    rules = [{"id": f"r{n}", "expr": f"total > {n}"} for n in range(count)]
    client.apply("s", rules)
    (tmp_path / "rules.ndjson").write_text("\n".join(map(json.dumps, rules[:kept_count])))
    apply, doubt = ("apply", tmp_path, "--name", "s"), f"{count - kept_count} of the {count} rules of s"
    assert (doubt in run(*apply, "--dry-run").stderr) == asks
    assert (doubt in run(*apply, exit_code=int(asks)).stderr) == asks
    if asks:
        with pytest.raises(CallerError, match=doubt):
            client.apply("s", rules[:kept_count], queues={"q": {}})
        assert client.sets() == {"s": count} and not client.queue_list()
        run(*apply, "--allow-empty")
    assert client.sets() == {"s": kept_count}
