"""Version 0.2.0 did not store who had put a queue. Its users' queues must still not block a publisher."""

from __future__ import annotations

import msgspec
import pytest

from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.queues.backlog.queues import NO_ACCOUNT, Definition
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.protocol.access import new_secrets
from tests.support.outbox_driver import OutboxDriver

SETTINGS = {"owners": ["ann"], "on_full": "drop_oldest"}
STORED = {"tenant": "default", "token": "t", "settings": SETTINGS, "sole_owner": "ann"}
WEBHOOK = {"settings": SETTINGS | {"webhook": {"url": "https://ann.invalid/"}}}


def personal_backlog_after_start(data_dir):
    with OutboxDriver(data_dir) as driver:
        queues = driver.service.outbox.queues
        WebhookAccounts(Accounts(data_dir), driver.service, WebhookFeed(queues, lambda *_: None)).store(set())
        return queues.backlog_of("default", is_personal=True).count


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

    def define(number):
        return msgspec.convert({"number": number, **STORED, **changes}, Definition)

    with OutboxDriver(tmp_path) as driver:  # it is decoded and stored again, as by a restore
        queue = driver.service.create("", "q", define, bool)
        driver.until(lambda: queue.is_open)
        driver.publish("batch", [1, 2, 3])
    assert personal_backlog_after_start(tmp_path) == 3 * is_personal
    Accounts(tmp_path).answer({"action": "revoke", "name": "user"})
    assert personal_backlog_after_start(tmp_path) == 3 * is_personal
