"""A cluster keeps all that it has confirmed, whenever the power fails."""

import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.coordinator.maintenance.full_backup.marker import MARKER_FILE
from pubsub_cluster.coordinator.maintenance.full_backup.recovery import RECOVERING_FILE
from tests.external.power.disk import Disk, check_each
from tests.external.power.promises import ACK_S, SETTING, SETTINGS, VALUE, Promises, check_start, contents
from tests.external.power.sync_hook import hooked

pytestmark = [pytest.mark.external, pytest.mark.cluster]
OWNERS = ("ann", "bob", "cat")
WAIT_S = 120


@pytest.fixture
def root(tmp_data_dir):
    (tmp_data_dir / "root").mkdir(0o700)
    return tmp_data_dir / "root"


def prepare(client, promises):
    with promises.changing({("queue", "mail"): True}):
        client.queue_put("mail", owners=OWNERS)
    with promises.changing({("queue", "alarms"): True}):
        client.queue_put("alarms", owners=["ann"], key="n", notify_cleared=True)
    for owner in OWNERS:
        promises.subscribe(client, owner, owner)
    promises.publish(client, [1, 2], OWNERS)
    for name in ("kept", "revoked"):
        with promises.changing({("account", name): True}):
            client.account_add(name, roles=["publisher"])
    with promises.changing({("account", "revoked"): None}):
        client.account_revoke("revoked")
    with promises.changing({("setting",): True}):
        client.tune_set(SETTING, VALUE)


def share_commits(cluster, promises):
    """Three publishers, beside changes and a consumer."""

    def send(first):
        with cluster.client() as own:
            for at in range(first, first + 24, 8):
                promises.publish(own, range(at, at + 8), OWNERS, is_buffered=True)

    def change():
        with cluster.client() as own:
            for at in range(4):
                promises.subscribe(own, f"beside-{at}")

    with ThreadPoolExecutor(4) as pool, cluster.client() as client:
        jobs = [pool.submit(change), *(pool.submit(send, first) for first in (100, 200, 300))]
        while not all(one.done() for one in jobs):
            if items := promises.receive(client, 5):
                client.queue_release("mail", items)
            time.sleep(0.02)
        for one in jobs:
            one.result()


def snapshot_and_compact(client, promises):
    for turn in range(3):
        names = [f"bulk-{turn}-{at}" for at in range(600)]
        with promises.changing({("rule", name): 9_000 for name in names}):
            made = client.subscribe_many([{"id": name, "expr": "price > 9000"} for name in names])
        promises.given(handle=max(one.handle for one in made))
        with promises.changing({("rule", name): None for name in names[5:]}):
            client.unsubscribe_many(names[5:])
        deadline_s = time.monotonic() + WAIT_S
        while client.status()["durable"]["changes_since"] >= SETTINGS["snapshot_after"]:
            assert time.monotonic() < deadline_s, "no snapshot was made"
            time.sleep(0.1)


def test_a_clusters_life(root):
    promises, backups = Promises(), []
    with (
        Disk(root, promises.now) as disk,
        hooked(disk, root.parent),
        Cluster(root / "data", **SETTINGS) as cluster,
        cluster.client() as client,
    ):
        prepare(client, promises)
        share_commits(cluster, promises)
        disk.mark("after shared commits")
        promises.acknowledge(client, 20)
        for limit in (1_000, 2_000):
            rules = [{"id": f"set-{at}", "expr": f"price > {limit}"} for at in range(3)]
            with promises.changing({("rule", one["id"]): limit for one in rules}):
                client.apply("shop", rules, owner="nobody")
        erased = dict.fromkeys([*promises.mail("cat"), ("rule", "cat")])
        with promises.changing(erased | {("scrub pending",): True}):
            client.erase_owner("cat")
        for turn in range(2):
            with promises.changing({("backup",): turn}):
                client.backup(root / "backup", full=True)
                backups.append(contents(root / "backup"))
            promises.publish(client, [400 + turn], OWNERS[:2])
        snapshot_and_compact(client, promises)
        with promises.changing({("scrub pending",): None}):
            client.scrub()
        promises.publish(client, [500], OWNERS[:2])
        client.backup(root.parent / "rules.packed", full=False)
        promises.subscribe(client, "undone")
        with promises.changing({("rule", "undone"): None}):
            client.restore(root.parent / "rules.packed")
        cluster.kill()
        cluster.start()
        promises.publish(client, [600], OWNERS[:2])
        disk.mark("at the end")
    check_each(disk.images(16), root, partial(check_start, root, backups=backups))


@pytest.mark.quick
def test_a_recovery_from_an_unpacked_backup(root):
    promises, data, backup = Promises(), root / "data", root.parent / "backup"
    with Cluster(root.parent / "lost", **SETTINGS) as cluster, cluster.client() as client:
        prepare(client, promises)
        client.backup(backup, full=True)
        facts = dict(promises.facts)
        promises.subscribe(client, "lost")
        promises.publish(client, range(50, 70), OWNERS)
        promises.receive(client, 1_000)
    promises.facts = facts  # the lost host's later numbers still count

    def promised():
        """Until the recovery has begun, the operator unpacks the backup again."""
        return (
            None
            if (data / MARKER_FILE).exists() and not (data / RECOVERING_FILE).exists()
            else promises.now()
        )

    with Disk(root, promised) as disk, hooked(disk, root.parent):
        shutil.copytree(backup, data)
        promises.facts["suspended",] = frozenset([None, True])
        with Cluster(data, suspend_queues=True, **SETTINGS) as cluster, cluster.client() as client:
            promises.facts["suspended",] = frozenset([True])
            promises.subscribe(client, "new")
            disk.mark("after the first change")
            promises.publish(client, [80], OWNERS)
            with promises.changing({("suspended",): None}):
                client.queue_resume("mail")
            promises.acknowledge(client, 1_000)
    check_each(disk.images(4), root, partial(check_start, root))


@pytest.mark.quick
def test_a_kill_between_a_write_and_its_sync(root):
    """The next coordinator finds the write in the page cache, and confirms the resent request without one."""
    promises = Promises()
    with (
        Disk(root, promises.now) as disk,
        hooked(disk, root.parent) as instead,
        Cluster(root / "data", **SETTINGS) as cluster,
        cluster.client() as client,
        ThreadPoolExecutor(1) as pool,
    ):
        prepare(client, promises)
        with promises.changing(dict.fromkeys([("queue", "mail"), *promises.mail()])):
            client.queue_delete("mail")
        time.sleep(ACK_S)
        requests = {
            "catalogue": partial(promises.subscribe, client, "resent"),
            "outbox": partial(promises.publish, client, [7], ()),
        }
        for name, request in requests.items():
            is_dead = threading.Event()
            instead[f"data/{name}.sqlite-wal"] = lambda event=is_dead: (cluster.kill(), event.set())
            reply = pool.submit(request)
            assert is_dead.wait(WAIT_S)
            cluster.start()
            reply.result()
            disk.mark(f"after the resent write to the {name}")
            time.sleep(ACK_S)
    check_each(disk.images(2), root, partial(check_start, root))
