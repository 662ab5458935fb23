"""Searches that were stored up to 0.8.0 keep their meaning, and their alerts are not repeated."""

import json
import shutil
import sqlite3
from contextlib import closing, contextmanager

import pytest
from record_queues import start

from pubsub_cluster import Engine, search
from pubsub_cluster.coordinator.storage.change_log_format import insert_rows, scan_rows
from pubsub_cluster.language.dialects.stored_searches import unstated, with_old_defaults
from pubsub_cluster.storage import change_groups
from pubsub_cluster.storage.layout_folder import map_changes
from tests.support.layout_folders import build_folder

pytestmark = pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
TYPED, AS_WORDS, AS_OPERATOR = "python NOT senior", "Senior python, not remote", "Junior python"
QUOTED = {"text": '"Marketing" "WHO"', "stemmed": "english"}


def wrapped(given):
    return {"dialect": "search", "filter": given}


@contextmanager
def written_by_0_8_0():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(change_groups, "_MARK", b"")
        yield


@pytest.mark.parametrize(
    ("rule", "found", "missed"),
    [
        (wrapped(TYPED), AS_WORDS, AS_OPERATOR),
        (wrapped({"text": TYPED}), AS_WORDS, AS_OPERATOR),
        (
            {"and": [wrapped("search"), {"not": {"not": wrapped(TYPED)}}]},
            f"{AS_WORDS} search",
            "python search",
        ),
        ({"or": [{"filter": "filter NOT x", "dialect": "search"}] * 2}, "filter not x", "filter"),
        (wrapped(QUOTED), "who markets", "who"),
        (wrapped(QUOTED | {"syntax": "full"}), "who markets", "who"),
        (wrapped(QUOTED | {"exact_quotes": True}), "WHO marketing", "who marketing"),
        (wrapped(QUOTED | {"syntax": "full", "exact_quotes": True}), "WHO marketing", "who marketing"),
    ],
)
def test_a_saved_engine_keeps_its_meaning(rule, found, missed, tmp_path):
    engine = Engine()
    engine.subscribe(rule, id="it")
    with written_by_0_8_0():
        engine.save(tmp_path / "saved")
    for _ in ("old", "saved again"):
        engine = Engine.load(tmp_path / "saved")
        assert (engine.match({"t": found}), engine.match({"t": missed})) == (["it"], [])
        engine.save(tmp_path / "saved")
    for indent in None, 1:
        stored = json.dumps(rule, indent=indent).encode()
        assert stored != with_old_defaults(stored) and unstated([with_old_defaults(stored)]) == [stored]


def test_a_new_search_is_not_migrated(tmp_path):
    engine = Engine()
    engine.subscribe(wrapped(TYPED))
    engine.save(tmp_path / "saved")
    assert Engine.load(tmp_path / "saved").match({"t": AS_OPERATOR})


def test_stating_the_old_syntax_keeps_the_checksum():
    old, new = (
        json.dumps(search("a", syntax=one).written, separators=(",", ":")) for one in (None, "simple")
    )
    assert unstated([new.encode()]) == [old.encode()]


def test_a_change_file_keeps_its_meaning(tmp_path):
    rule = json.dumps(wrapped(TYPED))
    with written_by_0_8_0():
        made = build_folder(tmp_path, [{"id": "it", "expr": rule, "clear_when": rule}])
    mapped = map_changes(made.folder / made.changes[0].file)
    [(_, [change])] = mapped.groups
    for stored in change.expression, change.clear_when, mapped.details.clear_when["it"]:
        assert json.loads(stored) == wrapped({"text": TYPED, "syntax": "simple"})


def remove_marks(data_dir):
    shutil.rmtree(data_dir / "snapshots", ignore_errors=True)
    with closing(sqlite3.connect(data_dir / "catalogue.sqlite")) as connection, connection:
        rows = list(scan_rows(connection))
        connection.execute("DELETE FROM changes")
        insert_rows(connection, [row._replace(body=row.body[1:]) for row in rows])
        connection.execute("UPDATE meta SET value = '6' WHERE key = 'format'")


@pytest.mark.cluster
@pytest.mark.parametrize("tenant", ["default", "pytest-shop"])
def test_a_cluster_keeps_meaning_and_alerts_until_and_after_an_apply(tenant, tmp_data_dir):
    data_dir = tmp_data_dir / "data"
    rules = [{"id": "it", "expr": wrapped(TYPED)}, {"id": "open", "expr": wrapped("bike")}]

    def alerts(client, **event):
        client.publish([event])
        items = client.queue_receive("once")
        client.queue_ack("once", items)
        return len(items)

    with start(data_dir) as cluster, cluster.client(tenant=tenant) as client:
        client.queue_put("once", key="id")
        client.apply("searches", rules)
        assert alerts(client, id=1, t="bike") == 1
    remove_marks(data_dir)
    with start(data_dir) as cluster, cluster.client(tenant=tenant) as client:
        assert alerts(client, id=1, t="bike") == 0
        assert (alerts(client, id=2, t=AS_WORDS), alerts(client, id=3, t=AS_OPERATOR)) == (1, 0)
        with cluster.client() as operator:
            operator.backup(tmp_data_dir / "backup", full=False)
        assert sorted(client.apply("searches", rules).changed) == ["it", "open"]
        assert alerts(client, id=1, t="bike") == 0
    with start(data_dir) as cluster, cluster.client(tenant=tenant) as client:
        assert not client.apply("searches", rules)
        assert (alerts(client, id=4, t=AS_WORDS), alerts(client, id=5, t=AS_OPERATOR)) == (0, 1)
    engine = Engine.load(tmp_data_dir / "backup", tenant=tenant)
    assert (engine.match({"t": AS_WORDS}), engine.match({"t": AS_OPERATOR})) == (["it"], [])
