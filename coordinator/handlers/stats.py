"""The `stats` request: counters per subscription, owner and multicast group since start-up."""

from __future__ import annotations

from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import ProtocolError, UnknownIdError
from pubsub_cluster.base.tenants import Scope, qualified
from pubsub_cluster.coordinator.access.scoped_changes import unqualify_results
from pubsub_cluster.coordinator.notifications.delivery_counters import DeliveryCounters
from pubsub_cluster.coordinator.notifications.match_counters import MatchCounters
from pubsub_cluster.protocol.messages import COUNTED_ITEMS, COUNTED_ITEMS_MAX, STATS_KINDS
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader

MICROSECONDS = 1_000_000


def stats(
    registry: Registry, matched: MatchCounters, sent: DeliveryCounters, header: dict[str, Any], scope: Scope
) -> list[dict[str, Any]]:
    """Return the counters of the named, or the top, subscriptions, owners or groups.

    Raises
    ------
    ProtocolError
        `kind`, `names` or `top` is invalid.
    """
    kind, names, top = header["kind"], header.get("names"), header.get("top", COUNTED_ITEMS)
    if kind not in STATS_KINDS:
        raise ProtocolError("unknown kind of counters", seen=kind, limit=list(STATS_KINDS))
    if type(top) is not int or not 0 < top <= COUNTED_ITEMS_MAX:
        raise ProtocolError(
            "`top` must be an integer in the allowed range", seen=top, limit=COUNTED_ITEMS_MAX
        )
    if names is not None and not (isinstance(names, list) and len(names) <= COUNTED_ITEMS_MAX):
        raise ProtocolError(
            "`names` must be a list within the length limit", seen=names, limit=COUNTED_ITEMS_MAX
        )
    named_by = int if kind == "group" else str
    if names is not None and any(type(name) is not named_by for name in names):
        what = "numbers" if kind == "group" else "strings"
        raise ProtocolError(f"{kind} names must be {what}", seen=names)
    if kind == "group":
        return _groups(sent, names, top)
    if names is not None:
        names = [qualified(scope.tenant, name) for name in names]
    if kind == "subscription":
        items = _subscriptions(registry, matched, names, top, scope)
    else:
        items = _owners(registry, matched, sent, sent.most(top, scope.has_owner) if names is None else names)
    items = [item for item in items if scope.has_owner(item["owner"])]
    unqualify_results(items)
    return items


def _subscriptions(
    registry: Registry, matched: MatchCounters, names: list[Any] | None, top: int, scope: Scope
) -> list[dict[str, Any]]:
    if names is None:
        found = _live(registry, _most_matched(registry, matched, top, scope).tolist(), top)
    else:
        found = []
        for name in names:
            try:
                text, _, live = registry.live(name)
            except UnknownIdError:
                continue
            found.append((text, live.handle, live.owner))
    counts, last_s = matched.of(np.array([handle for _, handle, _ in found], np.uint64))
    return [
        {"id": name, "handle": handle, "owner": owner, "matches": count, "last_match": _instant(last)}
        for (name, handle, owner), count, last in zip(found, counts.tolist(), last_s.tolist(), strict=True)
    ]


def _most_matched(
    registry: Registry, matched: MatchCounters, top: int, scope: Scope
) -> npt.NDArray[np.uint64]:
    """Return handles in a scope, those with the most matches first."""
    if registry.is_all_in(scope):
        return matched.most(2 * top + COUNTED_ITEMS_MAX)  # some may have been removed
    handles = registry.catalogue.columns.handle[registry.live_rows(scope)]
    counts = matched.of(handles)[0].astype(np.int64)
    hit = np.flatnonzero(counts)
    return handles[hit[np.lexsort((handles[hit], -counts[hit]))[:top]]]


def _live(registry: Registry, handles: list[int], count: int) -> list[tuple[str, int, str]]:
    """Return (id, handle, owner) of the first live subscriptions among some."""
    columns = registry.catalogue.columns
    handle_of = columns.handle[: registry.catalogue.counts().rows]
    while not registry.by_handle.follow(handle_of):
        pass
    reader = CatalogueReader.of(registry.catalogue)
    found: list[tuple[str, int, str]] = []
    for handle in handles:
        rows, _ = registry.by_handle.window(handle_of, handle, 1)
        rows = rows[(handle_of[rows] == np.uint64(handle)) & (columns.removed_version[rows] == 0)]
        if len(rows):
            row = int(rows[-1])
            found.append((reader.subscription_id(row), handle, reader.owner_name(int(columns.owner[row]))))
        if len(found) == count:
            break
    return found


def _owners(
    registry: Registry, matched: MatchCounters, sent: DeliveryCounters, names: list[str]
) -> list[dict[str, Any]]:
    items = []
    for name in names:
        handles = _handles_of(registry, name)
        counts, last_s = matched.of(handles)
        matches = {
            "owner": name,
            "subscriptions": len(handles),
            "matches": int(counts.sum()),
            "last_match": _instant(int(last_s.max(initial=0))),
        }
        items.append({**matches, **sent.of(name)._asdict()})
    return items


def _handles_of(registry: Registry, owner: Any) -> npt.NDArray[np.uint64]:
    """Return the handles of an owner's live subscriptions."""
    number = registry.catalogue.owner_number(owner) if isinstance(owner, str) else None
    if number is None:
        return np.zeros(0, np.uint64)
    columns, rows = registry.catalogue.columns, registry.catalogue.counts().rows
    registry.by_owner.follow(columns.owner[:rows])  # a step; `rows_of` scans what is not indexed yet
    mine = registry.by_owner.rows_of(columns.owner[:rows], number, rows)
    assert mine is not None
    handles: npt.NDArray[np.uint64] = columns.handle[mine[columns.removed_version[mine] == 0]]
    return handles


def _groups(sent: DeliveryCounters, names: list[Any] | None, top: int) -> list[dict[str, Any]]:
    groups = sent.groups()
    if names is not None:
        return [{"group": group, **groups[group]} for group in groups if group in names]
    most = sorted(groups, key=lambda group: (-groups[group]["records"], group))[:top]
    return [{"group": group, **groups[group]} for group in most]


def _instant(seconds: int) -> int | None:
    return seconds * MICROSECONDS if seconds else None
