"""The `describe`, `list` and `rows` requests.

Expressions are returned as originally written. They are read from the change log and not held in memory.
Pages are small enough to block the event loop for only a few milliseconds, and are ordered by handle, which
is stable across updates, epochs and restarts.
"""

from typing import Any

import msgspec
import numpy as np
import orjson

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import LimitError, ProtocolError, PubSubError, StoreError
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, MARK, Scope, prefix_of, qualified, unqualified
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.access.scoped_changes import unqualify_results
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.protocol.messages import (
    DESCRIBED_AT_LEAST,
    DESCRIBED_IDS_MAX,
    LISTED_MAX,
    LISTED_SIZE_BYTES_MAX,
)
from pubsub_cluster.protocol.replies import Listed, ListedRows
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import expired_among
from pubsub_cluster.shm.segments.owner import parse_name
from pubsub_cluster.storage.change_groups import GROUP_CHANGES, Change, encode_changes, text_size_bytes
from pubsub_cluster.storage.layout_folder import compiled_format

ROWS_PER_PAGE_MAX = 1 << 16
"""Rows scanned per page. A page may be short or empty if most are removed."""
LOG_ROWS_PER_PAGE_MAX = 64
"""Roughly the rows of the change log that a page reads; each takes up to 0.2 ms."""
FEW_IDS = 8  # looked up singly, which is quicker than with arrays


def describe(
    registry: Registry,
    store: ChangeLog,
    ids: list[Any],
    with_expressions: bool = False,
    who: Principal = LOCAL_OWNER,
) -> list[dict[str, Any]]:
    """Return a description or an error for each id; `with_expressions`, perhaps only for the first ids.

    Raises
    ------
    ProtocolError
        `ids` is too long.
    """
    if len(ids) > DESCRIBED_IDS_MAX:
        raise ProtocolError("too many ids in one request", seen=len(ids), limit=DESCRIBED_IDS_MAX)
    if with_expressions:
        return _from_log(registry, store, ids, who)
    return [_live(registry, subscription_id, who) for subscription_id in ids]


def _live(registry: Registry, subscription_id: Any, who: Principal) -> dict[str, Any]:
    """Return a subscription's description without its expressions, or an error."""
    try:
        name, row, live = registry.live(qualified(who.scope.tenant, subscription_id))
        who.check_owner(live.owner)
    except PubSubError as error:
        description = _refused(error)
    else:
        # Pass the stored JSON through: older versions accepted values that cannot be re-encoded.
        metadata = None if live.metadata is None else orjson.Fragment(live.metadata)
        version = registry.row_versions.version_of(row)
        description = {"ok": True, "id": name, **live.described(), "metadata": metadata, "revision": version}
    unqualify_results([description])
    return description


def _from_log(registry: Registry, store: ChangeLog, ids: list[Any], who: Principal) -> list[dict[str, Any]]:
    """Describe at least `DESCRIBED_AT_LEAST` ids with expressions, and more while they fit in a page."""
    versions = _versions_of(registry, ids, who.scope) if len(ids) > FEW_IDS else [0] * len(ids)
    singly = {at: _live(registry, ids[at], who) for at, version in enumerate(versions) if not version}
    for at, found in singly.items():
        versions[at] = found.get("revision", 0)
    del versions[max(_page_length(versions), DESCRIBED_AT_LEAST) :]
    try:
        stored = {one.version: one for one in store.changes_at(filter(None, versions))}
    except StoreError:  # a damaged row must not hide the others
        stored = {}
        del versions[DESCRIBED_AT_LEAST:]
    results: list[dict[str, Any]] = []
    size_bytes, room_bytes = 0, registry.limits.batch_size_bytes_max
    page_bytes = min(LISTED_SIZE_BYTES_MAX, room_bytes)
    for at, version in enumerate(versions):
        if not version:
            results.append(singly[at])
            continue
        try:
            change = stored.get(version) or next(store.changes_at([version]), None)
            if change is None:
                raise _not_logged(ids[at])
            size_bytes += (own_size_bytes := text_size_bytes(change))
            if size_bytes > page_bytes:
                if at >= DESCRIBED_AT_LEAST:
                    break
                _check_room(size_bytes, own_size_bytes, room_bytes)
            results.append(_description(change))
        except PubSubError as error:
            results.append(_refused(error))
    return results


def _versions_of(registry: Registry, ids: list[Any], scope: Scope) -> list[int]:
    """Return the version of each subscription of a scope; 0 for an id that must be looked at singly."""
    prefix = prefix_of(scope.tenant)
    names = [prefix + one if type(one) is str and not one.startswith(MARK) else "" for one in ids]
    rows = np.array(registry.rows_of(names), np.int64)
    visible = registry.live_rows(scope, rows[(rows >= 0) & (rows < registry.catalogue.counts().rows)])
    versions = np.zeros(len(rows), np.int64)
    versions[np.isin(rows, visible)] = registry.row_versions.versions_of(visible)
    return list(versions.tolist())


def _description(change: Change) -> dict[str, Any]:
    """Return what `_live` does, and the expressions. The change that made a live row has all its fields."""
    assert change.expression is not None
    description = {
        "ok": True,
        "id": unqualified(change.subscription_id),
        "handle": change.handle,
        "owner": unqualified(change.owner),
        "valid_from": None if change.valid_from == INT64_MIN else change.valid_from,
        "valid_until": None if change.valid_until == INT64_MAX else change.valid_until,
        "metadata": change.metadata and orjson.Fragment(change.metadata),
        "enabled": change.enabled,
        "queue": list(change.queue) or None,
        "set": change.member and change.member[0],
        "revision": change.version,
        "expr": orjson.Fragment(change.expression),
    }
    if change.clear_when is not None:
        description["clear_when"] = orjson.Fragment(change.clear_when)
    return description


def _refused(error: PubSubError) -> dict[str, Any]:
    return {"ok": False, "error": error.to_dict()}


def list_page(
    registry: Registry,
    store: ChangeLog,
    after: int | None,
    scope: Scope = DEFAULT_SCOPE,
    limit: int | None = None,
    expired_by_us: int | None = None,
    is_described: bool = False,
) -> Listed:
    """Return a page of live subscriptions in handle order, and the next cursor.

    Parameters
    ----------
    after : int or None
        ``next`` of the page before; None for the first.
    expired_by_us : int, optional
        List only subscriptions whose validity has ended by this time.
    is_described : bool
        The items are those of `describe` with expressions.

    Raises
    ------
    StoreError
        An expression cannot be read.
    """
    version = registry.version
    rows, following = rows_from(registry, after or 0, scope)
    if expired_by_us is not None:
        rows = expired_among(
            registry.catalogue.columns, registry.catalogue.counts().windows, rows, expired_by_us
        )
    changes, following = _page(registry, store, rows, limit or LISTED_MAX, following)
    items = list(map(_description if is_described else _item, changes))
    return {"items": items, "next": following, "version": version}


def _item(change: Change) -> dict[str, Any]:
    name, expression = unqualified(change.subscription_id), orjson.Fragment(change.expression or b"")
    return {"id": name, "handle": change.handle, "expr": expression, "revision": change.version}


def rows_page(
    registry: Registry, store: ChangeLog, first: int, scope: Scope, limit: int
) -> tuple[ListedRows, bytes]:
    """Like `list_page`, but return catalogue rows, and the group of the changes that made them."""
    rows, following = rows_from(registry, first, scope)
    stored, following = _page(registry, store, rows, limit, following)
    changes = [
        msgspec.structs.replace(
            one, subscription_id=unqualified(one.subscription_id), owner=unqualified(one.owner), member=None
        )
        for one in stored
    ]
    segment = parse_name(registry.catalogue.name)
    page: ListedRows = {
        "rows": rows[: len(changes)].tolist(),
        "next": following,
        "epoch": 0 if segment is None else segment.generation,
        "format": compiled_format(),
    }
    return page, encode_changes(changes)


def _page(
    registry: Registry, store: ChangeLog, rows: I8, limit: int, following: int | None
) -> tuple[list[Change], int | None]:
    """Return the changes that made a page of rows, and the next handle: `following` after the last row."""
    versions = registry.row_versions.versions_of(rows[:limit]).tolist()
    del versions[_page_length(versions) :]
    stored = {one.version: one for one in store.changes_at(versions)}
    changes: list[Change] = []
    size_bytes = 0
    for version in versions:
        if (change := stored.get(version)) is None or change.expression is None:
            reader = CatalogueReader.of(registry.catalogue)
            raise _not_logged(unqualified(reader.subscription_id(rows[len(changes)])))
        size_bytes += text_size_bytes(change) + len(change.subscription_id) + len(change.owner)
        if changes and size_bytes > LISTED_SIZE_BYTES_MAX:
            break
        changes.append(change)
    if len(changes) < len(rows):
        following = int(registry.catalogue.columns.handle[rows[len(changes)]])
    return changes, following


def _page_length(versions: list[int]) -> int:
    """Return how many of the first versions a page may read from the log."""
    log_rows = [version // GROUP_CHANGES for version in versions]
    distinct = list(dict.fromkeys(log_rows))
    return (
        log_rows.index(distinct[LOG_ROWS_PER_PAGE_MAX])
        if len(distinct) > LOG_ROWS_PER_PAGE_MAX
        else len(versions)
    )


def rows_from(registry: Registry, first: int, scope: Scope) -> tuple[I8, int | None]:
    """Return live rows of a scope in handle order from the handle `first`, and the next handle to read."""
    catalogue, no_rows = registry.catalogue, np.zeros(0, np.int64)
    handle = catalogue.columns.handle[: catalogue.counts().rows]
    if scope.owner is not None:
        number = catalogue.owner_number(qualified(scope.tenant, scope.owner))
        if number is None:
            return no_rows, None
        owner = catalogue.columns.owner[: len(handle)]
        if not registry.by_owner.follow(owner):
            return no_rows, first
        # An owner with more rows has so large a share of all that a scan finds them quickly.
        if (rows := registry.by_owner.rows_of(owner, number, ROWS_PER_PAGE_MAX)) is not None:
            rows = registry.live_rows(scope, rows[handle[rows] >= np.uint64(first)])
            return rows[np.argsort(handle[rows], kind="stable")], None
    if not registry.by_handle.follow(handle):
        return no_rows, first
    rows, following = registry.by_handle.window(handle, first, ROWS_PER_PAGE_MAX)
    return registry.live_rows(scope, rows), following


def row_expression(registry: Registry, store: ChangeLog, row: int) -> bytes:
    """Return the expression of a live row as it was written; raises `StoreError`."""
    version = registry.row_versions.version_of(row)
    name = CatalogueReader.of(registry.catalogue).subscription_id(row)
    return written_expression(store.expressions([version]), version, name)


def written_expression(expressions: dict[int, bytes], version: int, name: str) -> bytes:
    """Return one of `ChangeLog.expressions`; raise `StoreError` if it is missing."""
    if version not in expressions:
        raise _not_logged(name)
    return expressions[version]


def _not_logged(name: str) -> StoreError:
    return StoreError(
        "the change log has no expression for this subscription",
        seen=name,
        remedy="The file was changed by another program: restore it from a backup.",
    )


def _check_room(size_bytes: int, own_size_bytes: int, limit: int) -> None:
    if size_bytes > max(limit, own_size_bytes):
        raise LimitError(
            "the requested expressions exceed the reply size limit",
            seen=size_bytes,
            limit=limit,
            remedy="Ask for fewer ids at a time.",
            limit_name="batch_size_bytes_max",
        )
