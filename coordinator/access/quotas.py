"""Enforces each tenant's quotas. A refused request changes nothing."""

import math
from collections import Counter, OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from operator import attrgetter
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.base.errors import QuotaError
from pubsub_cluster.base.tenants import Scope, prefix_of, tenant_of, unqualified
from pubsub_cluster.coordinator.access.accounts import Accounts
from pubsub_cluster.coordinator.queues.backlog.outbox import Outbox
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.storage.summary_reader import SummaryReader
from pubsub_cluster.protocol.access import QUOTAS
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue.rows import id_ranges
from pubsub_cluster.storage.change_groups import SUBSCRIBE, UNSUBSCRIBE, Change, text_size_bytes

BACKLOG_RETRY_AFTER_S = 1.0
PERSONAL_PART_MIN = 0.2  # of a backlog quota, so that a stuck shared queue does not empty the personal ones
KEPT_PART = 0.95  # of their room; dropping a little more spares the next publications a search
_MAKE_ROOM = "Unsubscribe some (expired ones count too: `pubsub-cluster unsubscribe --expired` removes them)"


class _Staged(NamedTuple):
    """A subscription's last staged change, its size afterwards, and its size before the first."""

    version: int
    size_bytes: int
    earlier_bytes: int


@dataclass(slots=True)
class _Ledger:
    """A tenant's usage, including staged changes.

    Attributes
    ----------
    staged : dict of int to _Staged
        By handle, the oldest first. Some may have been applied by now.
    """

    rollbacks: int  # of the registry, when this was read
    count: int
    size_bytes: int
    staged: OrderedDict[int, _Staged] = field(default_factory=OrderedDict)

    def resize(self, before_bytes: int, after_bytes: int) -> None:
        """Count a subscription's change of size; 0 means that it does not exist."""
        self.count += bool(after_bytes) - bool(before_bytes)
        self.size_bytes += after_bytes - before_bytes

    def restore(self, handle: int, staged: _Staged | None, size_bytes: int) -> None:
        """Go back to a subscription's entry and size from before its last change."""
        self.resize(self.staged.pop(handle).size_bytes, size_bytes)
        if staged is not None:
            self.staged[handle] = staged

    def forget_applied(self, version: int) -> None:
        while self.staged and next(iter(self.staged.values())).version <= version:
            self.staged.popitem(last=False)


class SubscriptionQuotas:
    """The quotas ``subscriptions`` and ``bytes``. A tenant's usage is read when it is first needed."""

    def __init__(self, accounts: Accounts, registry: Registry, store: ChangeLog) -> None:
        self._accounts, self._registry, self._summaries = accounts, registry, SummaryReader(registry, store)
        self._ledgers: dict[str, _Ledger] = {}

    @property
    def applies_to_any(self) -> bool:
        """Whether some tenant has one of these quotas."""
        return any(map(self.applies_to, self._accounts.quotas))

    def applies_to(self, tenant: str) -> bool:
        """Return whether a tenant's changes must be passed to `charge`."""
        limits = self._accounts.quotas.get(tenant, ())
        return tenant in self._ledgers or "subscriptions" in limits or "bytes" in limits

    def charge(self, tenant: str, change: Change) -> Callable[[], None]:
        """Count a change that is about to be staged; raise `QuotaError` if it grows beyond a quota.

        The result undoes this, if the change cannot be staged after all.
        """
        return self._charge(self._ledger(tenant), change, self._accounts.quotas.get(tenant, {}))

    def _charge(self, ledger: _Ledger, change: Change, limits: dict[str, int]) -> Callable[[], None]:
        ledger.forget_applied(self._registry.version)
        if (staged := ledger.staged.get(change.handle)) is not None:
            _, before, earlier = staged
        else:
            before = earlier = (
                0 if change.operation == SUBSCRIBE else self._applied_size(change.subscription_id)
            )
        after = _size_after(change)
        if after and not before:
            _check(limits, "subscriptions", ledger.count + 1, _MAKE_ROOM)
        if after > before:
            _check(limits, "bytes", ledger.size_bytes + after - before, _MAKE_ROOM)
        ledger.resize(before, after)
        ledger.staged[change.handle] = _Staged(change.version, after, earlier)
        ledger.staged.move_to_end(change.handle)
        return partial(ledger.restore, change.handle, staged, before)

    def refund(self, tenant: str, discarded: list[Change]) -> None:
        """Undo `charge` for changes that were the only staged ones."""
        if (ledger := self._ledgers.get(tenant)) is not None:
            ledger.forget_applied(self._registry.version)
            for change in discarded:
                if (staged := ledger.staged.pop(change.handle, None)) is not None:
                    ledger.resize(staged.size_bytes, staged.earlier_bytes)

    def usage(self, tenant: str) -> dict[str, int | None]:
        """Return what counts against the quotas; bytes are measured only for a tenant that has one."""
        size_bytes = self._ledger(tenant).size_bytes if self.applies_to(tenant) else None
        return {"subscriptions": self._registry.live_count_of(tenant), "bytes": size_bytes}

    def _ledger(self, tenant: str) -> _Ledger:
        ledger = self._ledgers.get(tenant)
        if ledger is None or ledger.rollbacks != self._registry.rollbacks:
            ledger = self._ledgers[tenant] = self._read_ledger(tenant)
        return ledger

    def _read_ledger(self, tenant: str) -> _Ledger:
        registry = self._registry
        rows, columns = registry.live_rows(Scope(tenant)).astype(np.int32), registry.catalogue.columns
        names = id_ranges(columns, rows)[1].sum() + columns.owner_name_size[columns.owner[rows]].sum()
        size_bytes = int(names) - 2 * len(prefix_of(tenant)) * len(rows) + self._text_bytes(rows)
        ledger = _Ledger(registry.rollbacks, len(rows), size_bytes)
        for change in registry.staged_changes():
            if tenant_of(change.owner) == tenant:
                self._charge(ledger, change, {})
        return ledger

    def _applied_size(self, name: str) -> int:
        _, row, live = self._registry.live(name)
        text_bytes = self._registry.summaries().size_bytes.item(row)
        return _names_size(name, live.owner) + (text_bytes or self._text_bytes(np.array([row], np.int32)))

    def _text_bytes(self, rows: I4) -> int:
        sizes = self._registry.summaries().size_bytes
        self._summaries.read(rows[sizes[rows] == 0])
        return int(sizes[rows].sum())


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

    def refund(self, tenant: str, event_count: int) -> None:
        """Give back the share of ``event_rate`` that `charge` has taken."""
        if tenant in self._spent:
            spent, at_s = self._spent[tenant]
            self._spent[tenant] = max(0.0, spent - event_count), at_s

    def usage(self, tenant: str) -> dict[str, int]:
        """Return the tenant's backlog, and its accepted events since the start."""
        others, personal = self._queues.backlog_of(tenant), self._queues.backlog_of(tenant, True)
        return {
            "events": self._events[tenant],
            "durable_backlog": others.count + personal.count,
            "durable_bytes": others.size_bytes + personal.size_bytes,
            "pending_bytes": self._outbox.pending_bytes_of(tenant),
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
            amount = attrgetter("size_bytes" if name == "durable_bytes" else "held_count")
            largest = max(self._queues.backlog_of(tenant).holders, key=amount)
            remedy = (
                f"The largest backlog is that of {largest.title}. "
                "Acknowledge or discard notifications, purge dead letters, remove unused queues"
            )
            raise _exceeded(name, others + personal, limit, remedy, retry_after_s=BACKLOG_RETRY_AFTER_S)
        room = max(limit - others, int(limit * PERSONAL_PART_MIN))
        if personal >= room:
            self._outbox.shed(tenant, personal - int(room * KEPT_PART), in_bytes=name == "durable_bytes")


def _size_after(change: Change) -> int:
    if change.operation == UNSUBSCRIBE:
        return 0
    return _names_size(change.subscription_id, change.owner) + text_size_bytes(change)


def _names_size(name: str, owner: str) -> int:
    return len((unqualified(name) + unqualified(owner)).encode())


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
