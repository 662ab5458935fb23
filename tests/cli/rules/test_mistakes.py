"""The commands and a cluster refuse a new mistyped rule, and keep a stored one."""

import json

import pytest

from pubsub_cluster import CallerError, Cluster, Engine
from tests.support.commands import run
from tests.support.stored_mistakes import accepting_mistakes

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")

STORED = [
    {"id": "a", "expr": "city = Berlin", "clear_when": "rooms IN [1, 3]", "valid_from": 1767225600},
    {"id": "b", "expr": {"attr": "price", "op": ">", "value": "$100"}},
    {"id": "c", "expr": "city EXISTS", "valid_until": 1767225600},
    {"id": "d", "expr": "city EXISTS", "valid_from": 1767225600 * 10**9},
    {"id": "e", "expr": "city > TIMESTAMP 'junk' AND city != DATE 'junk'"},
]
EVENT = {"city": "x", "Berlin": "x", "price": "2"}


@pytest.mark.parametrize(("rule", "is_refused"), [("price > '$100'", True), ("price > STRING '$100'", False)])
def test_the_commands_without_a_cluster(rule, is_refused, tmp_path, monkeypatch, interpreted):
    monkeypatch.setenv("PUBSUB_CLUSTER_DATA", str(tmp_path / "none"))
    (rules := tmp_path / "rules.txt").write_text(f"{rule}\n")
    event = json.dumps(EVENT)
    for line in (
        ("check", rule),
        ("check", rules),
        ("load", "--dry-run", rules),
        ("explain", rule, "--event", event),
        ("match", "--rules", rules, event),
    ):
        done = run(*line)
        assert (done.exit_code != 0) == ('STRING "$100"' in done.stderr) == is_refused, line


@pytest.mark.long
def test_a_cluster_keeps_stored_mistakes_and_lists_them_so_that_they_load(tmp_data_dir, tmp_path):
    with accepting_mistakes():
        engine = Engine()
        engine.subscribe_many(STORED)
        engine.save(tmp_path / "rules")
    options = {"data_dir": tmp_data_dir, "shards": 1, "replicas": 1, "pin": False}
    with Cluster(**options) as cluster, cluster.client() as client:
        client.restore(tmp_path / "rules")
        client.update("a", metadata={"n": 1})
    with Cluster(**options) as cluster, cluster.client() as client:
        client.apply("old", STORED, adopt=True)
        with pytest.raises(CallerError, match="Paris"):
            client.apply("old", [STORED[0] | {"expr": "city = Paris"}, *STORED[1:]])
        assert "backquotes" in run("subscribe", "city = Berlin", "--data", tmp_data_dir).stderr
        assert sorted(client.publish([EVENT], ids=True).ids) == ["a", "b", "e"]

        listed = run("list", "--data", tmp_data_dir)
        assert listed.stderr.count("likely mistake") == 7
        client.unsubscribe_many(list("abcde"))
        (tmp_path / "all.ndjson").write_text(listed.stdout)
        assert run("load", tmp_path / "all.ndjson", "--data", tmp_data_dir).exit_code == 0
        assert sorted(client.publish([EVENT], ids=True).ids) == ["a", "b", "e"]
