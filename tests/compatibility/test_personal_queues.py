"""What a queue does when it is full, where a release did not store who had put it or what they had chosen."""

import contextlib

import msgspec
import pytest

from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.migrations.full_queues import migrate_queues
from pubsub_cluster.coordinator.queues.backlog.queues import NO_ACCOUNT, Definition
from pubsub_cluster.coordinator.queues.store.outbox_store import OutboxStore
from pubsub_cluster.protocol.access import new_secrets
from tests.support.outbox_driver import OutboxDriver

SETTINGS = {"owners": ["ann"], "on_full": "drop_oldest"}
STORED = {"tenant": "default", "token": "t", "settings": SETTINGS, "sole_owner": "ann"}
WEBHOOK = {"settings": SETTINGS | {"webhook": {"url": "https://ann.invalid/"}}}


def store_queue(data_dir, changes):
    def define(number):
        return msgspec.convert({"number": number, **STORED, **changes}, Definition)

    with OutboxDriver(data_dir) as driver:  # it is decoded and stored again, as by a restore
        queue = driver.service.create("", "q", define, bool)
        driver.until(lambda: queue.is_open)
        driver.publish("batch", [1, 2, 3])


def queues_after_start(data_dir):
    with contextlib.closing(OutboxStore(data_dir, "full")) as store:
        migrate_queues(store, Accounts(data_dir).bound_owners())
    with OutboxDriver(data_dir) as driver:
        return driver.service.outbox.queues


def personal_backlog_after_start(data_dir):
    return queues_after_start(data_dir).backlog_of("default", is_personal=True).count


@pytest.mark.parametrize(
    ("changes", "refuses"),
    [
        (WEBHOOK, True),
        (WEBHOOK | {"is_bound": False}, True),
        (WEBHOOK | {"is_bound": True}, False),
        (WEBHOOK | {"is_on_full_chosen": True}, False),
        ({}, False),  # without a webhook, it was never the default
    ],
)
def test_a_stored_webhook_refuses_unless_it_is_personal(tmp_path, caplog, changes, refuses):
    store_queue(tmp_path, changes)
    for _ in range(2):
        [queue] = queues_after_start(tmp_path)
        assert (queue.refuses, queue.waiting_count) == (refuses, 3)
    assert caplog.text.count("the webhook q in the tenant default now refuses") == refuses


def test_a_stored_digest_keeps_only_what_was_waiting_from_being_retested(tmp_path):
    store_queue(tmp_path, {"settings": {"owners": ["ann"], "digest_s": 60}})
    assert [queue.defined.moved_through for queue in queues_after_start(tmp_path)] == [3]
    with OutboxDriver(tmp_path) as driver:
        driver.publish("later", [4])
    assert [queue.defined.moved_through for queue in queues_after_start(tmp_path)] == [3]


@pytest.mark.parametrize(
    ("changes", "account", "is_personal"),
    [
        ({}, {}, True),
        ({}, {"owner": "bob"}, False),
        ({}, {"owner": None}, False),
        ({}, {"tenant": "other"}, False),
        ({"sole_owner": None}, {"owner": None}, False),
        ({"settings": SETTINGS | {"on_full": "refuse"}}, {}, False),
        ({"is_bound": False}, {}, False),  # the site has put it under a later version
        (WEBHOOK | {"url_account": "user"}, {}, True),
        (WEBHOOK | {"url_account": NO_ACCOUNT}, {}, False),
        (WEBHOOK, {}, False),
    ],
)
def test_a_stored_queue_is_personal_if_its_owner_has_an_account(tmp_path, changes, account, is_personal):
    settings = {"roles": ["subscriber"], "owner": "ann", **new_secrets()[0], **account}
    Accounts(tmp_path).answer({"action": "add", "name": "user", "settings": settings})
    store_queue(tmp_path, changes)
    assert personal_backlog_after_start(tmp_path) == 3 * is_personal
    Accounts(tmp_path).answer({"action": "revoke", "name": "user"})
    assert personal_backlog_after_start(tmp_path) == 3 * is_personal
