"""Handles the requests that change subscriptions: `subscribe`, `update`, `unsubscribe` and `apply`.

A client resends a request whose reply it has not seen, and the change must not be made twice. So the handler
first looks the request id up in the reply cache. It passes a new request to `ChangeQueue`, which validates,
commits and applies the changes, and then calls back with the answer.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from pubsub_cluster.base.errors import SegmentError
from pubsub_cluster.base.tenants import DEFAULT_TENANT, qualified, tenant_of
from pubsub_cluster.coordinator.access.audit import AuditLog
from pubsub_cluster.coordinator.access.quotas import SubscriptionQuotas
from pubsub_cluster.coordinator.access.rules import Principal
from pubsub_cluster.coordinator.access.scoped_changes import ScopedChanges, unqualify_results
from pubsub_cluster.coordinator.events.retained import RetainedService
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.storage.request_origins import RecoveredRequests
from pubsub_cluster.coordinator.subscriptions.change_queue import ChangeQueue
from pubsub_cluster.coordinator.subscriptions.set_change import SetChange
from pubsub_cluster.coordinator.transport.connections import sender_of
from pubsub_cluster.coordinator.transport.frontend import Frontend
from pubsub_cluster.coordinator.transport.refusal_log import RefusalLog
from pubsub_cluster.coordinator.transport.reply_cache import Key, Reply, ReplyCache, Waiting, change_reply
from pubsub_cluster.protocol.messages import Message, Op
from pubsub_cluster.protocol.sets import ApplyFields
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.system.histogram import LatencyHistogram

NOT_KEPT = ("store_failed", "cluster_error")  # transient errors are not cached


@dataclass(kw_only=True, eq=False, repr=False)
class ChangeHandler:
    """Deduplicates change requests, passes them to its `ChangeQueue` and sends the replies."""

    resources: Resources
    frontend: Frontend
    reply_cache: ReplyCache
    refusals: RefusalLog
    registry: Registry
    store: ChangeLog
    retained: RetainedService
    quotas: SubscriptionQuotas
    audit: AuditLog
    is_publishing: Callable[[float], bool]  # changes are throttled while it returns True

    def __post_init__(self) -> None:
        self.latency = LatencyHistogram()
        self._received_s: dict[Key, float] = {}
        recalled = RecoveredRequests(self.store, self.registry.answer_of)
        self.queue = ChangeQueue(
            self.registry, self.store, self.answer, self.retained, recalled, self.is_publishing
        )

    def submit(
        self,
        identity: bytes,
        message: Message,
        who: Principal,
        changes: list[Any] | ApplyFields,
        retained: int = 0,
    ) -> Reply | None:
        """Accept a request; return the cached reply if it is a retry.

        Raises
        ------
        LimitError, BusyError
            As `ChangeQueue.submit`.
        """
        # Replies are replayed only to the account that asked.
        request = message.request if who.account is None else f"{who.account}/{message.request}"
        op = Op(message.op)
        key: Key = ("change", op, qualified(who.scope.tenant, request))
        known = self.reply_cache.begin(key, identity, message.request)
        if isinstance(known, Reply):
            return known
        if known is Waiting.IN_PROGRESS:
            return None
        self._received_s[key] = time.monotonic()
        try:
            scoped = ScopedChanges(who, self.registry, self.quotas, self.audit)
            sender = sender_of(identity, message.request)
            if isinstance(changes, ApplyFields):
                self.queue.submit_set(sender, key, SetChange(scoped, changes, message.buffers))
            else:
                self.queue.submit(sender, key, op, changes, retained, scoped.stage_many)
        except Exception:
            self._received_s.pop(key, None)
            self.reply_cache.finish(key, Reply({}), keep=False)  # not in progress any more
            raise
        return None

    def answer(self, key: Key, fields: dict[str, Any]) -> None:
        """Send the answer of a finished request."""
        self.latency.add(time.monotonic() - self._received_s.pop(key))
        if key[1] is Op.APPLY:
            self._answer_apply(key, fields)
            return
        # Cache the reply if any item took effect, so that a retry is not applied twice.
        kept = any(result["ok"] or result["error"]["code"] not in NOT_KEPT for result in fields["results"])
        if tenant_of(key[-1]) != DEFAULT_TENANT:
            unqualify_results(fields["results"])
        reply = change_reply(**fields)
        identity, request = self.reply_cache.finish(key, reply, keep=kept or not fields["results"])
        errors = [result["error"] for result in fields["results"] if not result["ok"]]
        for error in errors:
            self.refusals.add("changes", error["code"], error["condition"])
            self._count_if_full(error)
        self.resources.count.add("changes_applied", len(fields["results"]) - len(errors))
        self.frontend.send(identity, reply.frames(request))

    def _count_if_full(self, error: dict[str, Any]) -> None:
        if error["code"] == SegmentError.code or "pool" in error:
            self.resources.count.add("changes_without_room", 1)

    def _answer_apply(self, key: Key, fields: dict[str, Any]) -> None:
        self.resources.count.add("changes_applied", fields.pop("applied_count"))
        if (error := fields.pop("error")) is not None:
            self.refusals.add("requests", error.code, error.condition)
            self._count_if_full(error.to_dict())
        reply = Reply(fields, error=error)
        identity, request = self.reply_cache.finish(key, reply, keep=error is None)
        self.frontend.send(identity, reply.frames(request))
