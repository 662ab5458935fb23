"""The `stats` request: counters per subscription, owner and multicast group since start-up."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import UnknownIdError
from pubsub_cluster.base.tenants import Scope, qualified, tenant_of, unqualified
from pubsub_cluster.coordinator.handlers.describe import rows_from
from pubsub_cluster.coordinator.listeners.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.listeners.match_counters import MatchCounters
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.protocol.replies import OwnerStats, SubscriptionStats
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader

MICROSECONDS = 1_000_000


def stats(
    registry: Registry,
    matched: MatchCounters,
    sent: DeliveryCounters,
    scope: Scope,
    kind: str,
    names: list[Any] | None,
    top: int,
) -> Steps[list[SubscriptionStats] | list[OwnerStats] | list[dict[str, Any]]]:
    """Return the counters of the named, or the top, subscriptions, owners or groups."""
    if kind == "group":
        return _groups(sent, names, top)
    if names is not None:
        names = [qualified(scope.tenant, name) for name in names]
    if kind == "subscription":
        if names is None:
            names = yield from _most_matched(registry, matched, top, scope)
        return _subscriptions(registry, matched, names, scope)
    owners = []
    for name in sent.most(top, scope.has_owner) if names is None else filter(scope.has_owner, names):
        owners.append((yield from _owner(registry, matched, sent, name)))
    return owners


def _subscriptions(
    registry: Registry, matched: MatchCounters, names: list[str], scope: Scope
) -> list[SubscriptionStats]:
    found = []
    for name in names:
        try:
            text, _, live = registry.live(name)
        except UnknownIdError:
            continue
        if scope.has_owner(live.owner):
            found.append((unqualified(text), live.handle, unqualified(live.owner)))
    counts, last_s = matched.of(np.array([handle for _, handle, _ in found], np.uint64))
    return [
        {"id": name, "handle": handle, "owner": owner, "matches": count, "last_match": _instant(last)}
        for (name, handle, owner), count, last in zip(found, counts.tolist(), last_s.tolist(), strict=True)
    ]


def _most_matched(registry: Registry, matched: MatchCounters, top: int, scope: Scope) -> Steps[list[str]]:
    """Return ids in a scope: those with the most matches first, and of equal ones the oldest."""
    best: list[tuple[int, str]] = []
    for rows in _pages(registry, scope):
        counts = matched.of(registry.catalogue.columns.handle[rows])[0].astype(np.int64)
        more = np.flatnonzero(counts > (best[-1][0] if len(best) == top else 0))
        more = more[np.argsort(-counts[more], kind="stable")[:top]]
        ids = map(CatalogueReader.of(registry.catalogue).subscription_id, rows[more].tolist())
        best = sorted([*best, *zip(counts[more].tolist(), ids, strict=True)], key=lambda one: -one[0])[:top]
        yield None
    return [name for _, name in best]


def _owner(
    registry: Registry, matched: MatchCounters, sent: DeliveryCounters, name: str
) -> Steps[OwnerStats]:
    count = match_count = latest_s = 0
    for rows in _pages(registry, Scope(tenant_of(name), unqualified(name))):
        counts, last_s = matched.of(registry.catalogue.columns.handle[rows])
        count, match_count = count + len(rows), match_count + int(counts.sum())
        latest_s = int(last_s.max(initial=latest_s))
        yield None
    own = sent.of(name)
    return {
        "owner": unqualified(name),
        "subscriptions": count,
        "matches": match_count,
        "last_match": _instant(latest_s),
        "notifications": own.notifications,
        "dropped": own.dropped,
        "bytes_sent": own.bytes_sent,
        "receipts": own.receipts,
        "wasted_receipts": own.wasted_receipts,
    }


def _pages(registry: Registry, scope: Scope) -> Iterator[I8]:
    """Yield the live rows of a scope. A compaction may renumber them between two pages."""
    first: int | None = 0
    while first is not None:
        rows, first = rows_from(registry, first, scope)
        yield rows


def _groups(sent: DeliveryCounters, names: list[Any] | None, top: int) -> list[dict[str, Any]]:
    groups = sent.groups()
    if names is not None:
        return [{"group": group, **groups[group]} for group in groups if group in names]
    most = sorted(groups, key=lambda group: (-groups[group]["records"], group))[:top]
    return [{"group": group, **groups[group]} for group in most]


def _instant(seconds: int) -> int | None:
    return seconds * MICROSECONDS if seconds else None
