"""The `describe` and `list` requests.

Expressions are returned as originally written. They are read from the change log and not held in memory.
Pages are small enough to block the event loop for only a few milliseconds, and are ordered by handle, which
is stable across updates, epochs and restarts.
"""

from __future__ import annotations

from typing import Any

import orjson

from pubsub_cluster.base.errors import LimitError, ProtocolError, PubSubError, StoreError
from pubsub_cluster.base.limits import INT64_MAX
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
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader

ROWS_PER_PAGE_MAX = 1 << 16
"""Rows scanned per page. A page may be short or empty if most are removed."""


def describe(
    registry: Registry,
    store: ChangeLog,
    ids: Any,
    with_expressions: bool = False,
    who: Principal = LOCAL_OWNER,
) -> list[dict[str, Any]]:
    """Return a description or an error for each id.

    Raises
    ------
    ProtocolError
        `ids` is not a list or is too long.
    """
    if not isinstance(ids, list):
        raise ProtocolError("`ids` must be a list of strings", seen=type(ids).__name__)
    limit = DESCRIBED_EXPRESSIONS_MAX if with_expressions else DESCRIBED_IDS_MAX
    if len(ids) > limit:
        raise ProtocolError("too many ids in one request", seen=len(ids), limit=limit)
    found = [_live(registry, subscription_id, who) for subscription_id in ids]
    results = [description for _, description in found]
    unqualify_results(results)
    if not with_expressions:
        return results
    versions = [version for version, _ in found if version is not None]
    try:
        # Read in bulk: subscriptions created together share a change log row.
        written = store.expressions(versions)
    except StoreError:  # a damaged row must not hide the others
        written = {}
    size_bytes = 0
    for i, (version, description) in enumerate(found):
        if version is None:
            continue
        try:
            here = written or store.expressions([version])
            expression = written_expression(here, version, description["id"])
            size_bytes += len(expression)
            _check_room(size_bytes, len(expression), registry.limits.batch_size_bytes_max)
            description["expr"] = orjson.Fragment(expression)
        except PubSubError as error:
            results[i] = _refused(error)
    return results


def _live(registry: Registry, subscription_id: Any, who: Principal) -> tuple[int | None, dict[str, Any]]:
    """Return a subscription's version and in-memory fields, or None and an error."""
    try:
        name, row, live = registry.live(qualified(who.scope.tenant, subscription_id))
        who.check_owner(live.owner)
    except PubSubError as error:
        return None, _refused(error)
    # Pass the stored JSON through: older versions accepted values that cannot be re-encoded.
    metadata = None if live.metadata is None else orjson.Fragment(live.metadata)
    description = {"ok": True, "id": name, **live._asdict(), "metadata": metadata}
    return registry.row_versions.version_of(row), description


def _refused(error: PubSubError) -> dict[str, Any]:
    return {"ok": False, "error": error.to_dict()}


def list_page(
    registry: Registry, store: ChangeLog, after: Any, scope: Scope = DEFAULT_SCOPE
) -> dict[str, Any]:
    """Return a page of live subscriptions in handle order, and the next cursor.

    Parameters
    ----------
    after : int or None
        ``next`` of the page before; None for the first.

    Raises
    ------
    ProtocolError
        The cursor is invalid.
    StoreError
        An expression cannot be read.
    """
    first = 0 if after is None else after
    if type(first) is not int or not 0 <= first <= INT64_MAX:
        raise ProtocolError(
            "`after` must be the `next` value of a previous page", seen=after, limit=INT64_MAX
        )
    columns, version = registry.catalogue.columns, registry.version
    handle = columns.handle[: registry.catalogue.counts().rows]
    if not registry.by_handle.follow(handle):
        return {"items": [], "next": first, "version": version}
    rows, following = registry.by_handle.window(handle, first, ROWS_PER_PAGE_MAX)
    page = registry.live_rows(scope, rows).tolist()
    if len(page) > LISTED_MAX:
        following = int(handle[page[LISTED_MAX]])
        del page[LISTED_MAX:]
    reader, row_versions = CatalogueReader.of(registry.catalogue), registry.row_versions
    versions = [row_versions.version_of(row) for row in page]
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
        items.append({"id": name, "handle": int(handle[row]), "expr": orjson.Fragment(expression)})
    return {"items": items, "next": following, "version": version}


def written_expression(expressions: dict[int, bytes], version: int, name: str) -> bytes:
    """Return one of `ChangeLog.expressions`; raise `StoreError` if it is missing."""
    if version not in expressions:
        raise StoreError(
            "the change log has no expression for this subscription",
            seen=name,
            remedy="The file was changed by another program: restore it from a backup.",
        )
    return expressions[version]


def _check_room(size_bytes: int, own_size_bytes: int, limit: int) -> None:
    if size_bytes > max(limit, own_size_bytes):
        raise LimitError(
            "the requested expressions exceed the reply size limit",
            seen=size_bytes,
            limit=limit,
            remedy="Ask for fewer ids at a time.",
            limit_name="batch_size_bytes_max",
        )
