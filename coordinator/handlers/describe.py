"""The `describe`, `list` and `rows` requests.

Expressions are returned as originally written. They are read from the change log and not held in memory.
Pages are small enough to block the event loop for only a few milliseconds, and are ordered by handle, which
is stable across updates, epochs and restarts.
"""

from __future__ import annotations

from typing import Any

import msgspec
import numpy as np
import orjson

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.base.errors import LimitError, ProtocolError, PubSubError, StoreError
from pubsub_cluster.base.tenants import DEFAULT_SCOPE, Scope, qualified, unqualified
from pubsub_cluster.coordinator.access.rules import LOCAL_OWNER, Principal
from pubsub_cluster.coordinator.access.scoped_changes import unqualify_results
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.protocol.messages import (
    DESCRIBED_EXPRESSIONS_MAX,
    DESCRIBED_IDS_MAX,
    LISTED_MAX,
    LISTED_SIZE_BYTES_MAX,
)
from pubsub_cluster.protocol.replies import Listed, ListedRows
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.shm.catalogue.expiry import expired_among
from pubsub_cluster.shm.files.change_groups import GROUP_CHANGES, Change, encode_changes, text_size_bytes
from pubsub_cluster.shm.files.layout_folder import compiled_format
from pubsub_cluster.shm.segments.owner import parse_name

ROWS_PER_PAGE_MAX = 1 << 16
"""Rows scanned per page. A page may be short or empty if most are removed."""
LOG_ROWS_PER_PAGE_MAX = 64
"""Roughly the rows of the change log that a page reads; each takes up to 0.2 ms."""


def describe(
    registry: Registry,
    store: ChangeLog,
    ids: list[Any],
    with_expressions: bool = False,
    who: Principal = LOCAL_OWNER,
) -> list[dict[str, Any]]:
    """Return a description or an error for each id.

    Raises
    ------
    ProtocolError
        `ids` is too long.
    """
    limit = DESCRIBED_EXPRESSIONS_MAX if with_expressions else DESCRIBED_IDS_MAX
    if len(ids) > limit:
        raise ProtocolError("too many ids in one request", seen=len(ids), limit=limit)
    found = [_live(registry, subscription_id, who) for subscription_id in ids]
    results = [description for _, description, _ in found]
    unqualify_results(results)
    if not with_expressions:
        return results
    versions = [version for version, _, _ in found if version is not None]
    try:
        # Read in bulk: subscriptions created together share a change log row.
        written = store.expressions(versions)
    except StoreError:  # a damaged row must not hide the others
        written = {}
    size_bytes = 0
    for i, (version, description, condition) in enumerate(found):
        if version is None:
            continue
        try:
            here = written or store.expressions([version])
            expression = written_expression(here, version, description["id"])
            own_size_bytes = len(expression) + len(condition or b"")
            size_bytes += own_size_bytes
            _check_room(size_bytes, own_size_bytes, registry.limits.batch_size_bytes_max)
            description["expr"] = orjson.Fragment(expression)
            if condition is not None:
                description["clear_when"] = orjson.Fragment(condition)
        except PubSubError as error:
            results[i] = _refused(error)
    return results


def _live(
    registry: Registry, subscription_id: Any, who: Principal
) -> tuple[int | None, dict[str, Any], bytes | None]:
    """Return a subscription's version, description and ``clear_when``; an error has only a description."""
    try:
        name, row, live = registry.live(qualified(who.scope.tenant, subscription_id))
        who.check_owner(live.owner)
    except PubSubError as error:
        return None, _refused(error), None
    # Pass the stored JSON through: older versions accepted values that cannot be re-encoded.
    metadata = None if live.metadata is None else orjson.Fragment(live.metadata)
    version = registry.row_versions.version_of(row)
    description = {"ok": True, "id": name, **live.described(), "metadata": metadata, "revision": version}
    return version, description, live.clear_when


def _refused(error: PubSubError) -> dict[str, Any]:
    return {"ok": False, "error": error.to_dict()}


def list_page(
    registry: Registry,
    store: ChangeLog,
    after: int | None,
    scope: Scope = DEFAULT_SCOPE,
    limit: int | None = None,
    expired_by_us: int | None = None,
) -> Listed:
    """Return a page of live subscriptions in handle order, and the next cursor.

    Parameters
    ----------
    after : int or None
        ``next`` of the page before; None for the first.
    expired_by_us : int, optional
        List only subscriptions whose validity has ended by this time.

    Raises
    ------
    StoreError
        An expression cannot be read.
    """
    first, limit = after or 0, limit or LISTED_MAX
    version, handle = registry.version, registry.catalogue.columns.handle
    rows, following = rows_from(registry, first, scope)
    if expired_by_us is not None:
        rows = expired_among(
            registry.catalogue.columns, registry.catalogue.counts().windows, rows, expired_by_us
        )
    reader, versions = CatalogueReader.of(registry.catalogue), _page_versions(registry, rows, limit)
    if len(versions) < len(rows):
        following = int(handle[rows[len(versions)]])
    page = rows[: len(versions)].tolist()
    written = store.expressions(versions)
    items: list[dict[str, Any]] = []
    size_bytes = 0
    for row, made in zip(page, versions, strict=True):
        name = unqualified(reader.subscription_id(row))
        expression = written_expression(written, made, name)
        size_bytes += len(expression) + len(name)
        if items and size_bytes > LISTED_SIZE_BYTES_MAX:
            following = int(handle[row])
            break
        expr = orjson.Fragment(expression)
        items.append({"id": name, "handle": int(handle[row]), "expr": expr, "revision": made})
    return {"items": items, "next": following, "version": version}


def rows_page(
    registry: Registry, store: ChangeLog, first: int, scope: Scope, limit: int
) -> tuple[ListedRows, bytes]:
    """Like `list_page`, but return catalogue rows, and the group of the changes that made them."""
    rows, following = rows_from(registry, first, scope)
    versions = _page_versions(registry, rows, limit)
    stored = {one.version: one for one in store.changes_at(versions)}
    changes: list[Change] = []
    size_bytes = 0
    for version in versions:
        if (change := stored.get(version)) is None:
            reader = CatalogueReader.of(registry.catalogue)
            raise _not_logged(unqualified(reader.subscription_id(rows[len(changes)])))
        name, owner = unqualified(change.subscription_id), unqualified(change.owner)
        size_bytes += text_size_bytes(change) + len(name) + len(owner)
        if changes and size_bytes > LISTED_SIZE_BYTES_MAX:
            break
        changes.append(msgspec.structs.replace(change, subscription_id=name, owner=owner, member=None))
    if len(changes) < len(rows):
        following = int(registry.catalogue.columns.handle[rows[len(changes)]])
    segment = parse_name(registry.catalogue.name)
    page: ListedRows = {
        "rows": rows[: len(changes)].tolist(),
        "next": following,
        "epoch": 0 if segment is None else segment.generation,
        "format": compiled_format(),
    }
    return page, encode_changes(changes)


def _page_versions(registry: Registry, rows: I8, limit: int) -> list[int]:
    """Return the versions that made the first rows, as many as a page may read from the log."""
    versions: list[int] = []
    log_rows: set[int] = set()
    for made in map(registry.row_versions.version_of, rows[:limit].tolist()):
        log_rows.add(made // GROUP_CHANGES)
        if len(log_rows) > LOG_ROWS_PER_PAGE_MAX:
            break
        versions.append(made)
    return versions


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
