"""Tells the webhook process which queues need its attention, so that idle ones cost it nothing."""

import time
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from pubsub_cluster.coordinator.queues.backlog.leases import Leases
from pubsub_cluster.coordinator.queues.backlog.queues import Queue, Queues
from pubsub_cluster.coordinator.steps import Condition
from pubsub_cluster.coordinator.transport.reply_cache import Reply
from pubsub_cluster.protocol.messages import Buffer

WAIT_S = 1.0


class WebhookFeed:
    """Numbers the changes of queues with a webhook, and answers ``queue watch`` requests."""

    def __init__(self, queues: Queues, reply: Callable[[bytes, Sequence[Buffer]], None]) -> None:
        self._queues, self._reply = queues, reply
        self._webhooks = {(one.tenant, one.name) for one in queues if _has_webhook(one)}
        self._changed: dict[tuple[str, str], int] = {}  # revisions by tenant and name
        self._recalled: dict[tuple[str, str], list[int]] = {}  # sequences, until the process has seen them
        self._revision = 1
        self._seen_revision = 0
        self._waiting: tuple[bytes, str, float] | None = None

    @property
    def has_webhooks(self) -> bool:
        """Whether any queue has a webhook."""
        return bool(self._webhooks)

    def touch(self, queue: Queue) -> None:
        """Note that a queue was changed or deleted, or may have something to hand out again."""
        key = queue.tenant, queue.name
        if queue in self._queues and _has_webhook(queue):
            self._webhooks.add(key)
        elif key in self._webhooks:
            self._webhooks.remove(key)
        else:
            return
        self._revision += 1
        self._changed[key] = self._revision
        self._answer()

    def recall(self, leases: Leases, owner: str) -> Condition:
        """Keep the process from posting an owner's deleted notifications that it has fetched ahead.

        Return the condition that it begins no more requests with them. If it is dead, its leases expire.
        """
        queue = leases.queue
        sequences = [one for one in leases.leased_of(owner) if queue.deliverable(one) is None]
        if not (sequences and _has_webhook(queue)):
            return lambda: True
        self._recalled.setdefault((queue.tenant, queue.name), []).extend(sequences)
        self.touch(queue)
        revision = self._revision
        return lambda: (
            self._seen_revision >= revision or owner not in leases.lanes.leased or queue not in self._queues
        )

    def watch(self, identity: bytes, request: str, after: int, now_s: float) -> None:
        """Answer with the changes since a revision once there are any; after 0, with every backlog."""
        self._answer()
        self._changed = {key: revision for key, revision in self._changed.items() if revision > after}
        self._recalled = {key: own for key, own in self._recalled.items() if key in self._changed}
        self._seen_revision = after or self._revision  # a new process has fetched nothing
        if not after:
            queues = [self._queues.named(*key) for key in self._webhooks]
            with_backlog = [one for one in queues if one is not None and one.waiting_count > one.dead_count]
            self._changed = {(one.tenant, one.name): self._revision for one in with_backlog}
        self._waiting = identity, request, now_s + WAIT_S
        if self._changed:
            self._answer()

    def tick(self, now_s: float) -> None:
        """End a wait that is over."""
        if self._waiting is not None and now_s >= self._waiting[2]:
            self._answer()

    def _answer(self) -> None:
        if self._waiting is not None:
            (identity, request, _), self._waiting = self._waiting, None
            result = {"revision": self._revision, "queues": [self._target(*key) for key in self._changed]}
            self._reply(identity, Reply({"result": result}).frames(request))

    def _target(self, tenant: str, name: str) -> dict[str, Any]:
        queue = self._queues.named(tenant, name)
        if queue is None or not queue.is_open or not _has_webhook(queue):
            return {"tenant": tenant, "name": name, "webhook": None}
        found = queue.defined
        previous = [found.previous_secret] if time.time() < found.previous_until else []
        return {
            "tenant": tenant,
            "name": name,
            "token": found.token,
            "version": queue.version,
            "webhook": msgspec.to_builtins(found.settings.webhook),
            "secrets": [found.secret, *previous] if found.secret else [],  # see `NO_SECRET`
            "previous_until": found.previous_until,
            "attempts_max": found.settings.attempts_max,
            "digest_s": found.settings.digest_s,
            "digest_at": found.settings.digest_at,
            "is_keyed": found.settings.key is not None and not found.settings.notify_cleared,
            "suspended": found.suspension,
            "recalled": self._recalled.get((tenant, name), ()),
        }


def _has_webhook(queue: Queue) -> bool:
    return queue.definition is not None and queue.definition.settings.webhook is not None
