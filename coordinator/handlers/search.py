"""The `search` request: one step of a scan through ids, owners, expressions and `clear_when`.

There is no text index. A step reads a bounded number of rows, so it blocks the event loop only briefly, and
the client decides how far to go.
"""

import time
from collections.abc import Iterator
from typing import Any

import msgspec
import orjson

from pubsub_cluster.base.tenants import Scope, unqualified
from pubsub_cluster.coordinator.handlers.describe import written_expression
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.protocol.messages import LISTED_SIZE_BYTES_MAX
from pubsub_cluster.protocol.replies import Found
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.shm.catalogue import CatalogueReader

ROWS_PER_STEP_MAX = 1 << 16
"""Including removed rows and those of other tenants, which are skipped in bulk."""
ROWS_PER_READ = 1_000
STEP_S = 0.005
"""No further read starts after this much CPU time."""


def search(
    registry: Registry, store: ChangeLog, words: list[str], first: int, limit: int, scope: Scope
) -> Found:
    """Return the next subscriptions, from the handle `first` on, that contain all `words`."""
    handle = registry.catalogue.columns.handle[: registry.catalogue.counts().rows]
    if not registry.by_handle.follow(handle):
        return {"items": [], "next": first, "scanned": 0}
    window, following = registry.by_handle.window(handle, first, ROWS_PER_STEP_MAX)
    rows = registry.live_rows(scope, window)
    items: list[dict[str, Any]] = []
    scanned = size_bytes = 0
    deadline_s, is_full = time.thread_time() + STEP_S, False
    while scanned < len(rows) and not is_full and (not scanned or time.thread_time() < deadline_s):
        some = rows[scanned : scanned + (ROWS_PER_READ if words else limit)].tolist()
        for name, owner, expression, clear_when in _read(registry, store, some):
            scanned += 1
            written = f"{name} {owner} {_searchable(expression)} {_searchable(clear_when)}"
            text = written.replace("\\", "").casefold()
            if all(word in text for word in words):
                items.append({"id": name, "owner": owner, "expr": orjson.Fragment(expression)})
                size_bytes += len(expression) + len(name) + len(owner)
                if is_full := len(items) == limit or size_bytes > LISTED_SIZE_BYTES_MAX:
                    break
    if scanned < len(rows):
        following = int(handle[rows[scanned]])
    return {"items": items, "next": following, "scanned": scanned}


def _read(registry: Registry, store: ChangeLog, rows: list[int]) -> Iterator[tuple[str, str, bytes, bytes]]:
    """Yield the id, owner, expression and `clear_when` of each row."""
    reader = CatalogueReader.of(registry.catalogue)
    versions = [registry.row_versions.version_of(row) for row in rows]
    changes = {one.version: one for one in store.changes_at(versions)}
    expressions = {version: one.expression for version, one in changes.items() if one.expression}
    numbers = registry.catalogue.columns.owner[rows].tolist()
    owners = {number: unqualified(reader.owner_name(number)) for number in set(numbers)}
    for row, number, version in zip(rows, numbers, versions, strict=True):
        name = unqualified(reader.subscription_id(row))
        yield (
            name,
            owners[number],
            written_expression(expressions, version, name),
            changes[version].clear_when or b"",
        )


def _searchable(expression: bytes) -> str:
    if b"\\u" in expression:  # some clients escape all non-ASCII text
        expression = msgspec.json.encode(msgspec.json.decode(expression))
    return expression.decode()
