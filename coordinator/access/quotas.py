"""Enforces each tenant's quotas. A refused request changes nothing."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

from pubsub_cluster.base.errors import QuotaError
from pubsub_cluster.base.tenants import Scope, tenant_of, unqualified
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.delivery.durable.outbox import Outbox
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.protocol.access import QUOTAS
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.files.change_groups import UNSUBSCRIBE, Change

BACKLOG_RETRY_AFTER_S = 1.0
PERSONAL_PART_MIN = 0.2  # of a backlog quota, so that a stuck shared queue does not empty the personal ones
KEPT_PART = 0.95  # of their room; dropping a little more spares the next publications a search


@dataclass(slots=True)
class _Ledger:
    """The size of each of a tenant's subscriptions by handle, including staged changes."""

    rollbacks: int  # of the registry, when this was read
    sizes: dict[int, int] = field(default_factory=dict)
    size_bytes: int = 0

    def put(self, handle: int, size_bytes: int) -> None:
        self.size_bytes += size_bytes - self.sizes.pop(handle, 0)
        if size_bytes:
            self.sizes[handle] = size_bytes


class SubscriptionQuotas:
    """The quotas ``subscriptions`` and ``bytes``. A tenant's usage is read when it is first needed."""

    def __init__(self, accounts: Accounts, registry: Registry, store: ChangeLog) -> None:
        self._accounts, self._registry, self._store = accounts, registry, store
        self._ledgers: dict[str, _Ledger] = {}

    def applies_to(self, tenant: str) -> bool:
        """Return whether a tenant's changes must be passed to `charge`."""
        limits = self._accounts.quotas.get(tenant, ())
        return tenant in self._ledgers or "subscriptions" in limits or "bytes" in limits

    def charge(self, tenant: str, change: Change) -> None:
        """Count a change that is about to be staged; raise `QuotaError` if it grows beyond a quota."""
        limits, ledger = self._accounts.quotas.get(tenant, {}), self._ledger(tenant)
        before, after = ledger.sizes.get(change.handle, 0), _size_after(change)
        if after and not before:
            _check(limits, "subscriptions", len(ledger.sizes) + 1, "Unsubscribe some")
        if after > before:
            _check(limits, "bytes", ledger.size_bytes + after - before, "Unsubscribe some")
        ledger.put(change.handle, after)

    def refund(self, tenant: str, discarded: list[Change]) -> None:
        """Undo `charge` for changes that were the only staged ones."""
        if (ledger := self._ledgers.get(tenant)) is not None:
            for change in discarded:
                ledger.put(change.handle, 0)
            rows = self._registry.rows_of([change.subscription_id for change in discarded])
            self._read_rows(ledger, [row for row in rows if row >= 0])

    def usage(self, tenant: str) -> dict[str, int | None]:
        """Return what counts against the quotas; bytes are measured only for a tenant that has one."""
        size_bytes = self._ledger(tenant).size_bytes if self.applies_to(tenant) else None
        return {"subscriptions": len(self._registry.live_rows(Scope(tenant))), "bytes": size_bytes}

    def _ledger(self, tenant: str) -> _Ledger:
        ledger = self._ledgers.get(tenant)
        if ledger is None or ledger.rollbacks != self._registry.rollbacks:
            ledger = self._ledgers[tenant] = self._read_ledger(tenant)
        return ledger

    def _read_ledger(self, tenant: str) -> _Ledger:
        registry = self._registry
        ledger = _Ledger(registry.rollbacks)
        self._read_rows(ledger, registry.live_rows(Scope(tenant)).tolist())
        for change in registry.staged_changes():
            if tenant_of(change.owner) == tenant:
                ledger.put(change.handle, _size_after(change))
        return ledger

    def _read_rows(self, ledger: _Ledger, rows: list[int]) -> None:
        registry, reader = self._registry, CatalogueReader.of(self._registry.catalogue)
        versions = [registry.row_versions.version_of(row) for row in rows]
        expressions = self._store.expressions(versions)
        for row, version in zip(rows, versions, strict=True):
            name, _, live = registry.live(reader.subscription_id(row))
            ledger.put(live.handle, _size(name, live.owner, expressions.get(version), live.metadata))


class PublishQuotas:
    """The quotas on the event rate and on the durable backlog.

    The rate is a token bucket that holds one second's events. A full bucket admits a larger batch and goes
    into debt, so that no legal batch is refused forever.

    Personal queues (`Queue.is_personal`) never get a publication refused. At a backlog quota, the largest
    of them drop their oldest notifications.
    """

    def __init__(self, accounts: Accounts, outbox: Outbox) -> None:
        self._accounts, self._outbox, self._queues = accounts, outbox, outbox.queues
        self._spent: dict[str, tuple[float, float]] = {}  # events missing from the bucket, and when
        self._events: Counter[str] = Counter()

    def check(self, tenant: str, event_count: int, now_s: float) -> None:
        """Raise `QuotaError`, with ``retry_after_s``, if the tenant may not publish these events now."""
        limits = self._accounts.quotas.get(tenant)
        if not limits:
            return
        if "durable_backlog" in limits or "durable_bytes" in limits:
            others, personal = self._queues.backlog_of(tenant), self._queues.backlog_of(tenant, True)
            limit = limits.get("durable_backlog")
            if limit and others.count + personal.count >= limit:
                self._make_room(tenant, "durable_backlog", limit, others.count, personal.count)
            limit = limits.get("durable_bytes")
            if limit and others.size_bytes + personal.size_bytes >= limit:
                self._make_room(tenant, "durable_bytes", limit, others.size_bytes, personal.size_bytes)
        if rate := limits.get("event_rate"):
            spent, at_s = self._spent.get(tenant, (0.0, now_s))
            self._spent[tenant] = (spent := max(0.0, spent - (now_s - at_s) * rate)), now_s
            if (excess := spent + min(event_count, rate) - rate) > 0:
                remedy = f"Retry in {excess / rate:.3f} s"
                raise _exceeded("event_rate", None, rate, remedy, retry_after_s=excess / rate)

    def charge(self, tenant: str, event_count: int, now_s: float) -> None:
        """Count the events of a publication that has just passed `check`."""
        self._events[tenant] += event_count
        if "event_rate" in self._accounts.quotas.get(tenant, ()):
            self._spent[tenant] = self._spent[tenant][0] + event_count, now_s

    def usage(self, tenant: str) -> dict[str, int]:
        """Return the tenant's backlog, and its accepted events since the start."""
        others, personal = self._queues.backlog_of(tenant), self._queues.backlog_of(tenant, True)
        return {
            "events": self._events[tenant],
            "durable_backlog": others.count + personal.count,
            "durable_bytes": others.size_bytes + personal.size_bytes,
        }

    def blocked_count(self) -> int:
        """Return how many tenants cannot publish, because their backlog has reached a quota."""
        return sum(
            (backlog := self._queues.backlog_of(tenant)).count >= limits.get("durable_backlog", math.inf)
            or backlog.size_bytes >= limits.get("durable_bytes", math.inf)
            for tenant, limits in self._accounts.quotas.items()
        )

    def _make_room(self, tenant: str, name: str, limit: int, others: int, personal: int) -> None:
        """Drop from the personal queues, unless the others have reached the quota by themselves."""
        if others >= limit:
            remedy = "Acknowledge or discard notifications, purge dead letters, remove unused queues"
            raise _exceeded(name, others + personal, limit, remedy, retry_after_s=BACKLOG_RETRY_AFTER_S)
        room = max(limit - others, int(limit * PERSONAL_PART_MIN))
        if personal >= room:
            self._outbox.shed(tenant, personal - int(room * KEPT_PART), in_bytes=name == "durable_bytes")


def _size_after(change: Change) -> int:
    if change.operation == UNSUBSCRIBE:
        return 0
    return _size(change.subscription_id, change.owner, change.expression, change.metadata)


def _size(name: str, owner: str, expression: bytes | None, metadata: bytes | None) -> int:
    names = unqualified(name) + unqualified(owner)
    return len(names.encode()) + len(expression or b"") + len(metadata or b"")


def _check(limits: dict[str, int], name: str, used: int, remedy: str) -> None:
    if used > limits.get(name, used):
        raise _exceeded(name, used, limits[name], remedy)


def _exceeded(name: str, used: int | None, limit: int, remedy: str, **fields: Any) -> QuotaError:
    return QuotaError(
        f"the tenant has reached its quota of {QUOTAS[name]}",
        seen=used,
        limit=limit,
        remedy=f"{remedy}, or have the quota raised with `pubsub-cluster quota`.",
        limit_name=name,
        **fields,
    )
