"""A coordinator with accounts and webhooks."""

import time
from types import SimpleNamespace

import orjson

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.access.webhook_accounts import WebhookAccounts
from pubsub_cluster.coordinator.handlers import queues
from pubsub_cluster.coordinator.queues.consuming.webhook_feed import WebhookFeed
from pubsub_cluster.protocol.messages import Message, Op
from tests.support.requests import handled

HERS, OURS = {"url": "https://ann.invalid/"}, {"url": "https://shop.invalid/"}


class Running:
    """The parts of a coordinator that manage queues; nothing is posted."""

    def __init__(self, data_dir, outbox):
        self.outbox, self.accounts, self._replies = outbox, Accounts(data_dir), []
        feed = WebhookFeed(outbox.service.outbox.queues, lambda *_: None)
        self.handler = queues.QueueHandler(
            addressing=SimpleNamespace(check_change=lambda *_: None, coming={}),
            durable=outbox.service,
            feed=feed,
            accounts=WebhookAccounts(self.accounts, outbox.service, feed),
            limits=DEFAULT_LIMITS,
            reply=lambda _, frames: self._replies.append(orjson.loads(frames[1])["result"]),
            check_webhook=lambda _: None,
        )

    def send(self, who, action, request=None, **fields):
        header = {"request": request or str(time.monotonic_ns()), "action": action, "name": "q", **fields}
        handled(Message(Op.QUEUE, header["request"], header, []), who, queue_handler=self.handler)

    def result(self):
        self.outbox.until(lambda: self._replies)
        return self._replies.pop()

    def ask(self, who, action, request=None, **fields):
        self.send(who, action, request, **fields)
        return self.result()

    def revoke(self, name):
        self.accounts.answer({"action": "revoke", "name": name})
        return self.handler.accounts.suspend_revoked(name)

    @property
    def defined(self):
        return self.outbox.service.outbox.queues.named("default", "q").defined
