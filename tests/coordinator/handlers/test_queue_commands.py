"""Each action that changes a queue is on the disk at its reply, and is recognised after a restart."""

import contextlib
import shutil
import sqlite3

import pytest
from msgspec.structs import replace

from pubsub_cluster.base.errors import PreconditionError, UnknownQueueError
from pubsub_cluster.base.tenants import Scope
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER
from pubsub_cluster.coordinator.maintenance.damage import find_damage
from pubsub_cluster.coordinator.queues.store import command_log, outbox_store
from pubsub_cluster.coordinator.queues.store.outbox_store import OUTBOX_FILE
from pubsub_cluster.protocol.queues import ACTIONS, READING_ACTIONS
from tests.support.outbox_driver import OutboxDriver
from tests.support.webhook_accounts import HERS, Running

SETTINGS = {"owners": ["ann"], "webhook": HERS}
FIELDS = {
    "put": {"settings": SETTINGS | {"attempts_max": 3}},
    "skip": {"sequences": [2, 4]},
    "discard": {"all_owners": True},
}
SETTING_A_FLAG = ("suspend", "resume")  # a resent one counts as the later request


@contextlib.contextmanager
def started(data_dir):
    with OutboxDriver(data_dir) as outbox:
        yield Running(data_dir, outbox)


def fill(one, batch_id):
    """Put the queue, and add a dead letter and a waiting notification."""
    one.ask(LOCAL_OWNER, "put", settings=SETTINGS)
    one.outbox.publish(batch_id, [1, 2])
    one.ask(LOCAL_OWNER, "skip", sequences=[one.outbox.service.outbox.queues.named("default", "q").kept - 1])


def suspend_queues(data_dir):
    """Do what ``start --suspend-queues`` does."""
    with contextlib.closing(outbox_store.OutboxStore(data_dir, "full")) as store:
        store.add_queues([replace(one, is_catching_up=True) for _, one in store.queues() if one])
        store.sync()


def state(one):
    queue = one.outbox.service.outbox.queues.named("default", "q")
    return queue and (queue.definition, queue.waiting_count, queue.dead_count)


@pytest.mark.long
@pytest.mark.parametrize(
    "action", sorted(set(ACTIONS) - {*READING_ACTIONS, "clock"})
)  # delays are not stored
def test_a_kill_at_the_reply_keeps_the_change_and_a_resend_has_no_effect(tmp_path, action):
    live, killed, fields = tmp_path / "live", tmp_path / "killed", FIELDS.get(action, {})
    live.mkdir()
    with started(live) as one:
        fill(one, "first")
        if action == "resume":
            one.ask(LOCAL_OWNER, "suspend")
    if action == "resume_all":
        suspend_queues(live)
    with started(live) as one:
        before, reply = state(one), one.handler.reply
        one.handler.reply = lambda *sent: (shutil.copytree(live, killed), reply(*sent))
        first = one.ask(LOCAL_OWNER, action, "lost", **fields)
        assert (after := state(one)) != before
    with started(killed) as one:
        assert state(one) == after
        again = one.ask(LOCAL_OWNER, action, "lost", **fields)
        assert state(one) == after and again.keys() == first.keys()
        assert all(again.get(key) == first.get(key) for key in ("count", "deleted", "created", "secret"))
        fill(one, "later")
        later = state(one)
    with started(killed) as one:
        with pytest.raises(PreconditionError) if action == "rotate" else contextlib.nullcontext():
            assert "secret" not in one.ask(LOCAL_OWNER, action, "lost", **fields)
        assert action in SETTING_A_FLAG or state(one) == later


def test_a_resent_put_does_not_revive_a_deleted_queue_and_tenants_are_apart(tmp_path):
    with started(tmp_path) as one:
        one.ask(LOCAL_OWNER, "put", "lost", settings=SETTINGS)
        fill(one, "first")
        one.ask(LOCAL_OWNER, "purge", "lost")
        one.ask(LOCAL_OWNER, "delete")
    with started(tmp_path) as one:
        with pytest.raises(PreconditionError):
            one.ask(LOCAL_OWNER, "put", "lost", settings=SETTINGS)
        with pytest.raises(UnknownQueueError):
            one.ask(LOCAL_OWNER._replace(scope=Scope("acme")), "purge", "lost")
        assert state(one) is None


def test_a_purge_is_recognised_after_a_full_disk(tmp_path, monkeypatch):
    write, failures = outbox_store._write, [sqlite3.OperationalError("database or disk is full")]

    def fail_once(*arguments):
        if failures:
            raise failures.pop()
        return write(*arguments)

    with started(tmp_path) as one:
        fill(one, "first")
        monkeypatch.setattr(outbox_store, "_write", fail_once)
        assert one.ask(LOCAL_OWNER, "purge", "lost") == {"count": 1} and not failures
        fill(one, "later")
    with started(tmp_path) as one:
        assert one.ask(LOCAL_OWNER, "purge", "lost") == {"count": 1} and state(one)[2] == 1


def test_only_the_latest_commands_are_kept_and_damage_to_them_is_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(command_log, "COMMANDS_MAX", 3)
    with started(tmp_path) as one:
        for batch_id in "abc":
            fill(one, batch_id)
    with contextlib.closing(sqlite3.connect(tmp_path / OUTBOX_FILE)) as connection, connection:
        connection.execute("UPDATE meta SET value = replace(value, 'created', 'creased')")
    assert find_damage(tmp_path).outbox == 1
    with started(tmp_path) as one:
        assert one.outbox.store.health.damaged_records == 1 and len(one.outbox.store.commands()) == 2
