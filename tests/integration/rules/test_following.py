"""Following a cluster's subscriptions and keyed queues."""

import contextlib
import random
import shutil

import pytest

from pubsub_cluster import CallerError, Cluster
from pubsub_cluster.base.tenants import DEFAULT_SCOPE
from pubsub_cluster.client.following import changed_ids, keyed_queue_orders
from pubsub_cluster.coordinator.handlers.changed_ids import PAGE_CHANGES, changes_page
from pubsub_cluster.coordinator.storage.change_log import ChangeLog, encoded_rows
from pubsub_cluster.coordinator.storage.change_log_format import insert_rows
from pubsub_cluster.storage.change_groups import SUBSCRIBE, Change

pytestmark = pytest.mark.cluster


class Mirror:
    def __init__(self, credentials):
        self.credentials, self.cursor, self.rules = credentials, None, {}

    def follow(self, cluster):
        with cluster.client(credentials=self.credentials) as client:
            ids, self.cursor = changed_ids(client, self.cursor)
            assert changed_ids(client, self.cursor) == ([], self.cursor)
            before, self.rules = self.rules, {one.id: one for one in client.subscriptions()}
        if ids is not None:
            assert sorted(ids) == sorted({name for name, _ in before.items() ^ self.rules.items()})
        return ids


def edit(client, rng):
    def rule(name):
        return {"id": name, "expr": f"n = {rng.getrandbits(40)}", "owner": rng.choice(["ann", "bob"])}

    one, kind = rule(rng.choice("abc")), rng.randrange(6)
    with contextlib.suppress(CallerError):
        if kind == 0:
            client.subscribe_many([one])
        elif kind == 1:
            client.update(one["id"], one["expr"])
        elif kind == 2:
            client.unsubscribe(one["id"])
        else:
            client.apply("s", [rule(name) for name in rng.sample("bcde", 3)], adopt=True)


def test_a_mirror_equals_the_listing(tmp_path):
    rng = random.Random(1)

    def follow():
        return [one.follow(cluster) for one in mirrors]

    def churn():
        for _ in range(8):
            with cluster.client(credentials=rng.choice(mirrors[:2]).credentials) as editor:
                edit(editor, rng)
            assert None not in follow()

    with Cluster(data_dir=tmp_path / "d") as cluster, cluster.client() as client:
        mirrors = [Mirror(None)] + [
            Mirror(client.account_add(owner or "all", tenant="acme", roles=["subscriber"], owner=owner))
            for owner in (None, "ann")
        ]
        assert follow() == [None] * 3
        churn()
        for cursor in ("", "1.a.", "\ud800", mirrors[1].cursor):
            assert changed_ids(client, cursor)[0] is None
        client.backup(tmp_path / "backup", full=False)
        client.subscribe_many([{"expr": "n = 1", "owner": "eve"}] * 2_100)
    with Cluster(data_dir=tmp_path / "d") as cluster, cluster.client() as client:
        assert list(map(len, follow())) == [2_100, 0, 0]
        client.erase_owner("eve")
        assert len(mirrors[0].follow(cluster)) == 2_100
        client.scrub()
        assert follow() == [[], None, None]
        churn()
        client.restore(tmp_path / "backup")
        assert follow() == [None] * 3
        churn()


def test_pages_are_bounded_and_notice_older_copies_and_damage(tmp_path):
    def page(folder, cursor, name="", versions=(), damage=False):
        with contextlib.closing(ChangeLog(folder, "normal")) as log:
            changes = [Change(at, SUBSCRIBE, at, f"{name}{at}", "o", b"1", None, None) for at in versions]
            with log.reading() as connection, connection:
                insert_rows(connection, encoded_rows(changes))
                connection.execute("UPDATE changes SET checksum = 0 WHERE ? AND first_version = 2", (damage,))
            return changes_page(log, log.end.version + len(changes), cursor, DEFAULT_SCOPE)

    (first := tmp_path / "first").mkdir()
    early = page(first, None, "a", [1])["cursor"]
    copy = shutil.copytree(first, tmp_path / "copy")
    late = page(first, early, "a", range(2, 3_000))
    assert len(late["ids"]) == PAGE_CHANGES
    assert page(copy, late["cursor"])["ids"] is None
    assert page(copy, late["cursor"], "b", range(2, 3_000))["ids"] is None
    assert page(first, early, damage=True)["ids"] is None


def test_orders_and_clusters_without_the_ops(monkeypatch):
    with Cluster() as cluster, cluster.client() as client, contextlib.ExitStack() as stack:

        def login(name, role, **rights):
            made = client.account_add(name, roles=[role], **rights)
            return stack.enter_context(cluster.client(credentials=made))

        publishers = login("p", "publisher"), login("b", "publisher", owner="bob")
        client.queue_put("plain")
        assert keyed_queue_orders(client) == []
        login("a", "subscriber", owner="ann").queue_put("own", owners=["ann"], key="id", order_by="at")
        client.queue_put("keyed", key="id")
        assert list(map(keyed_queue_orders, publishers)) == [[None, "at"]] * 2
        assert keyed_queue_orders(login("t", "publisher", tenant="acme")) == []
        client.queue_delete("keyed")
        assert keyed_queue_orders(client) == ["at"]
