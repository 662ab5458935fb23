"""The `changes` request: the ids that have changed since a cursor, read from the change log.

Versions are consecutive, so a missing one shows that compaction has removed a change. While the log stays
open, a version identifies a state. After a restart the log may be an older copy that has grown again, so the
row at the cursor must then be the same.
"""

import contextlib
import hashlib
import re
from itertools import islice

import msgspec

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.tenants import Scope, unqualified
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.coordinator.storage.change_log_format import Row, scan_rows
from pubsub_cluster.protocol.replies import ChangedIds
from pubsub_cluster.storage.change_groups import GROUP_CHANGES, decode_changes

PAGE_ROWS, PAGE_CHANGES, PAGE_BYTES = 256, GROUP_CHANGES, 1 << 20
"""A page ends with the row that reaches one of these."""
_CURSOR = re.compile(r"([0-9]{1,19})\.([0-9a-f]+)\.([0-9a-f]*)")  # a version and its two seals


def changes_page(store: ChangeLog, version: int, cursor: str | None, scope: Scope) -> ChangedIds:
    """Return the next changed ids of a scope; `version` is that of the last applied change."""
    ids, reached = None, version
    parsed = _CURSOR.fullmatch(cursor or "")
    if parsed and (after := int(parsed[1])) <= version:
        is_same_run = parsed[2] == _seal(store, scope, after, store.opening)
        if is_same_run and after == version:
            return {"ids": [], "cursor": parsed[0], "reached": version, "version": version}
        if is_same_run or parsed[3] == _row_seal(store, scope, after):
            with contextlib.suppress(StoreError):
                ids, reached = _read(store, scope, after, version) or (None, version)
    seals = f"{_seal(store, scope, reached, store.opening)}.{_row_seal(store, scope, reached) or ''}"
    return {"ids": ids, "cursor": f"{reached}.{seals}", "reached": reached, "version": version}


def _read(store: ChangeLog, scope: Scope, after: int, version: int) -> tuple[list[str], int] | None:
    """Return a page's ids and its last version; None if a change is missing."""
    if after == version:
        return [], version
    ids: dict[str, None] = {}
    reached, size_bytes = after, 0
    with store.reading() as connection:
        for row in islice(scan_rows(connection, after), PAGE_ROWS):
            if not isinstance(row, Row):
                return None
            last = min(row.last_version, version)
            changes = [one for one in decode_changes(row.body, store.path) if reached < one.version <= last]
            if len(changes) != last - reached:
                return None
            ids |= {unqualified(one.subscription_id): None for one in changes if scope.has_owner(one.owner)}
            reached, size_bytes = last, size_bytes + len(row.body)
            if reached == version or reached - after >= PAGE_CHANGES or size_bytes >= PAGE_BYTES:
                break
    return (list(ids), reached) if reached > after else None


def _row_seal(store: ChangeLog, scope: Scope, version: int) -> str | None:
    """Seal the row that covers a version, with its request's id; None if it cannot be read."""
    if version == 0:
        return _seal(store, scope, version, None)
    with contextlib.suppress(StoreError), store.reading() as connection:
        if isinstance(row := next(scan_rows(connection, version - 1), None), Row):
            return _seal(store, scope, version, row.stored()[-1])
    return None


def _seal(store: ChangeLog, scope: Scope, version: int, evidence: str | int | None) -> str:
    """No account knows the lineage, so a seal says nothing about another's change."""
    sealed = msgspec.msgpack.encode((store.lineage, scope, version, evidence))
    return hashlib.blake2b(sealed, digest_size=12).hexdigest()
