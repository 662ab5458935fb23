"""Queues, accounts and quotas in a backup, without a cluster."""

import contextlib
import os
import signal
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from msgspec.structs import replace

from pubsub_cluster import Engine, StoreError
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.maintenance import backup, process, service_state
from pubsub_cluster.coordinator.queues.backlog.queues import Definition
from pubsub_cluster.coordinator.queues.backlog.stored import StoredQueue
from pubsub_cluster.coordinator.queues.store.outbox_store import (
    OUTBOX_FILE,
    AddQueue,
    OutboxStore,
    RemoveQueue,
)
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.protocol.access import new_secrets
from pubsub_cluster.protocol.queues import QueueSettings, Webhook, new_webhook_secret
from pubsub_cluster.protocol.webhook_policy import AddressPolicy
from pubsub_cluster.registry.snapshots import RESTORE_FILE
from pubsub_cluster.storage.packed_file import PackedWriter, opened
from tests.support.kept_catalogue import new_registry, task_for

HOOK = QueueSettings(webhook=Webhook("http://127.0.0.1:1/", headers={"Authorization": "Bearer hush"}))
SECRET, PREVIOUS = new_webhook_secret(), new_webhook_secret()
QUEUES = {
    ("default", "mail"): Definition(1, "default", "a", QueueSettings(owners=("ann",)), sole_owner="ann"),
    ("acme", "mail"): Definition(2, "acme", "b", HOOK, SECRET, PREVIOUS, 5.0, url_account="shop"),
}


def add_account(data_dir: Path, name: str, **settings) -> None:
    settings = {"roles": ["publisher"], **new_secrets()[0], **settings}
    Accounts(data_dir).answer({"action": "add", "name": name, "settings": settings})


def set_quota(data_dir: Path, tenant: str, count: int) -> None:
    Accounts(data_dir).answer({"action": "quota", "name": tenant, "settings": {"subscriptions": count}})


def outbox_of(data_dir: Path) -> contextlib.closing[OutboxStore]:
    return contextlib.closing(OutboxStore(data_dir, "normal"))


def add_queue(data_dir: Path, name: str, definition: Definition) -> None:
    with outbox_of(data_dir) as outbox:
        outbox.add_queues([AddQueue(StoredQueue(definition.number, "", name, 0, 1, 0), definition)])


def queues_of(data_dir: Path) -> dict[tuple[str, str], Definition]:
    with outbox_of(data_dir) as outbox:
        return {(definition.tenant, row.name): definition for row, definition in outbox.queues()}


def back_up(data_dir: Path, **options) -> dict:
    return process.do(task_for(data_dir, new_registry(), data_dir.parent / "backup", **options))


def exchange(data_dir: Path, **options) -> None:
    task = task_for(data_dir, new_registry(), data_dir.parent / "backup", **options)
    backup.exchange(data_dir, backup.prepare_restore(task)["lineage"], 0, 1)


def start(data_dir: Path, allowed=("127.0.0.1",)) -> dict | None:
    with contextlib.closing(ChangeLog(data_dir, "normal")) as log, outbox_of(data_dir) as outbox:
        return backup.finish_restore(data_dir, log.lineage, outbox, AddressPolicy(allowed).check)


def restore(data_dir: Path, **options) -> dict:
    exchange(data_dir, **options)
    return start(data_dir)


@pytest.fixture
def old(tmp_path: Path) -> Path:
    (data_dir := tmp_path / "old").mkdir()
    for (_, name), definition in QUEUES.items():
        add_queue(data_dir, name, definition)
    with outbox_of(data_dir) as outbox:
        outbox.add_queues([AddQueue(StoredQueue(3, "ann", "receiver", 0, 1, 0))])
    add_account(data_dir, "shop", tenant="acme")
    add_account(data_dir, "console", public_key=None, expires_at=1e12)
    set_quota(data_dir, "acme", 5)
    back_up(data_dir)
    return data_dir


@pytest.fixture
def new(tmp_path: Path) -> Path:
    (data_dir := tmp_path / "new").mkdir()
    return data_dir


def assert_restored(old: Path, new: Path) -> None:
    found = queues_of(new)
    assert {key: replace(one, token=QUEUES[key].token) for key, one in found.items()} == QUEUES
    assert not {one.token for one in found.values()} & {"a", "b"}, "webhook ids and receipts would repeat"
    before, after = Accounts(old), Accounts(new)
    assert after.by_name == {"shop": before.by_name["shop"]}
    assert (after.server_key, after.quotas) == (before.server_key, before.quotas)
    assert not (new / RESTORE_FILE).exists()


def test_new_directory_gets_queues_accounts_and_quotas(old: Path, new: Path) -> None:
    answer = restore(new)
    assert_restored(old, new)
    assert (answer["queues_added"], answer["accounts"], answer["warnings"]) == (2, 1, [])
    assert {"durable receivers (1)", "alert state"} <= set(answer["not_included"])
    assert (old.parent / "backup").stat().st_mode & 0o777 == 0o600
    first, again = queues_of(new), restore(new)
    assert (again["queues_added"], again["queues_kept"], again["warnings"]) == (0, 2, [])
    assert queues_of(new) == first and start(new) is None


def test_existing_queues_accounts_and_quotas_are_kept(old: Path, new: Path) -> None:
    add_queue(new, "mail", mine := Definition(7, "acme", "c", QueueSettings()))
    add_account(new, "mine")
    set_quota(new, "acme", 9)
    key, answer = Accounts(new).server_key, restore(new)
    assert queues_of(new)["acme", "mail"] == mine and queues_of(new)["default", "mail"].number == 8
    accounts = Accounts(new)
    assert (list(accounts.by_name), accounts.server_key) == (["mine"], key)
    assert accounts.quotas == {"acme": {"subscriptions": 9}}
    assert (answer["queues_kept"], answer["accounts"]) == (1, 0) and "not restored" in answer["warnings"][0]


def test_restore_does_not_undo_the_revocation_of_the_last_account(old: Path) -> None:
    Accounts(old).answer({"action": "revoke", "name": "shop"})
    assert restore(old)["accounts"] == 0 and "shop" not in Accounts(old).by_name


@pytest.mark.parametrize("has_moved", [False, True])
def test_deleted_webhook_returns_suspended(old: Path, new: Path, has_moved: bool) -> None:
    if has_moved:
        restore(new)
    data_dir = new if has_moved else old
    for _ in range(2):  # the second time it has another number and token than in the backup
        with outbox_of(data_dir) as outbox:
            numbers = [row.number for row, _ in outbox.queues()]
            outbox.start()
            for number in numbers:
                outbox.put(RemoveQueue(number, "default", 0))
        answer, found = restore(data_dir), queues_of(data_dir)
        assert answer["queues_suspended"] == 1 and "deleted on purpose" in answer["warnings"][0]
        assert [found[key].suspended for key in QUEUES] == [None, service_state.DELETED]
        assert found["acme", "mail"].secret == SECRET


def test_webhook_of_an_account_that_was_replaced_is_suspended(old: Path, new: Path) -> None:
    add_account(new, "shop", tenant="acme")
    assert "missing or has changed" in restore(new)["warnings"][1]
    assert queues_of(new)["acme", "mail"].suspended == service_state.OTHER_ACCOUNT


def test_backup_without_credentials_has_none_and_suspends_its_webhooks(old: Path, new: Path) -> None:
    accounts = Accounts(old)
    hidden = [SECRET, PREVIOUS, "hush", accounts.server_key.decode(), accounts.by_name["shop"].token_hash]
    assert all(text.encode() in (old.parent / "backup").read_bytes() for text in hidden)
    assert "webhook secrets" in back_up(old, credentials=False)["not_included"][0]
    assert not any(text.encode() in (old.parent / "backup").read_bytes() for text in hidden)
    answer, hook = restore(new), queues_of(new)["acme", "mail"]
    assert hook.suspended == service_state.NO_URL and hook.secret is None
    assert hook.settings.webhook.headers == {"Authorization": ""}
    assert "`account add`" in answer["warnings"][0] and "whole URL" in answer["warnings"][1]
    assert answer["queues_suspended"] == 1 and Accounts(new).quotas == accounts.quotas


def test_webhook_with_a_forbidden_address_is_suspended(old: Path, new: Path) -> None:
    exchange(new)
    assert "--webhook-allow" in start(new, allowed=())["warnings"][0]
    assert queues_of(new)["acme", "mail"].suspended == service_state.NOT_ALLOWED


def test_too_many_queues_refuse_the_restore(old: Path, new: Path) -> None:
    with pytest.raises(StoreError, match="too many queues"):
        restore(new, queues_max=1)
    assert start(new) is None and not queues_of(new)
    assert restore(old, queues_max=1)["queues_kept"] == 2


def test_prepared_restore_that_was_not_committed_adds_nothing(old: Path, new: Path) -> None:
    backup.prepare_restore(task_for(new, new_registry(), old.parent / "backup"))
    assert start(new) is None and not queues_of(new) and not Accounts(new).by_name


@pytest.mark.long
@pytest.mark.parametrize("instant", ["after.accounts.write", "after.outbox.write"])
def test_next_start_completes_a_restore_that_was_killed(old: Path, new: Path, instant: str) -> None:
    exchange(new)
    (old.parent / instant).touch()
    script = "import sys, test_service_state as test; test.start(test.Path(sys.argv[1]))"
    folders = os.pathsep.join(map(str, (Path(__file__).parent, Path(__file__).parents[3])))
    environment = os.environ | {"PUBSUB_CLUSTER_FAULT_POINTS": str(old.parent), "PYTHONPATH": folders}
    done = subprocess.run([sys.executable, "-c", script, new], env=environment, timeout=100, check=False)
    assert done.returncode == -signal.SIGKILL
    start(new)
    assert_restored(old, new)


def test_start_is_refused_until_the_accounts_can_be_written(old: Path, new: Path) -> None:
    exchange(new)
    (obstacle := new / "accounts.json.part").mkdir()
    with pytest.raises(StoreError, match="start again"):
        start(new)
    obstacle.rmdir()
    start(new)
    assert_restored(old, new)


def test_missing_outbox_does_not_give_a_backup_without_queues(old: Path) -> None:
    (old / OUTBOX_FILE).unlink()
    with pytest.raises(StoreError, match=r"outbox .* is missing"):
        back_up(old)


def test_backups_and_saved_engines_remain_interchangeable(old: Path, new: Path) -> None:
    Engine.load(path := old.parent / "backup").save(path)
    assert SECRET.encode() not in path.read_bytes()
    assert "queues" in restore(new)["not_included"][0] and not queues_of(new)


def test_state_of_a_later_release_is_refused(tmp_path: Path) -> None:
    with PackedWriter(tmp_path / "backup", "backup") as writer:
        writer.add(service_state.COLUMN, np.zeros(1, np.uint8))
        writer.finish({})
    with opened(tmp_path / "backup", "backup") as file, pytest.raises(StoreError, match="unknown format"):
        service_state.state_in(file)
