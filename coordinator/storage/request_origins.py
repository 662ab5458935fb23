"""Keeps change requests idempotent across restarts.

Each change log row records the request it came from. If the coordinator dies between commit and reply, the
client retries and the reply is reconstructed from the log. Successful results follow from the changes, so
only errors are stored in addition.
"""

from collections.abc import Callable
from typing import Any

import orjson

from pubsub_cluster.coordinator.storage.change_log import NO_ORIGIN, ChangeLog, Origin
from pubsub_cluster.coordinator.storage.change_log_format import Row, intact, select_rows
from pubsub_cluster.storage.change_groups import Change, decode_changes

REQUEST_SIZE_BYTES_MAX = 1_024
RECALLED_GROUPS_MAX = 4_096
RECALLED_SIZE_BYTES_MAX = 32 << 20  # limits the change data scanned at start-up
_RECENT = "WHERE request IS NOT NULL ORDER BY first_version DESC LIMIT ?"


def origin_of(op: str, request: str, first_item: int, results: list[dict[str, Any]], is_good: bool) -> Origin:
    """Return the origin of a group of changes from the results of all its items; `is_good` if all are."""
    if len(request) > REQUEST_SIZE_BYTES_MAX:
        return NO_ORIGIN
    if is_good:
        return Origin(f"{op} {request}", first_item, None)
    refused = {str(idx): result["error"] for idx, result in enumerate(results) if not result["ok"]}
    return Origin(f"{op} {request}", first_item, orjson.dumps(refused))


class RecoveredRequests:
    """The most recent requests found in the change log at start-up.

    Parameters
    ----------
    store : ChangeLog
    answer : callable
        Reconstructs an item's result from its change.

    Raises
    ------
    StoreError
        The table cannot be read.
    """

    def __init__(self, store: ChangeLog, answer: Callable[[Change], dict[str, Any]]) -> None:
        self._store = store
        self._answer = answer
        self._groups: dict[str, dict[int, int]] = {}  # first versions, by request and first item
        size_bytes = 0
        with store.reading() as connection:
            for row in select_rows(connection, _RECENT, RECALLED_GROUPS_MAX):
                if not isinstance(row, Row) or row.request is None:  # recovery or the check reports damage
                    continue
                self._groups.setdefault(row.request, {}).setdefault(row.first_item, row.first_version)
                size_bytes += len(row.body)
                if size_bytes > RECALLED_SIZE_BYTES_MAX:
                    return

    def has(self, op: str, request: str) -> bool:
        """Return whether a request was committed before the start, at least in part."""
        return f"{op} {request}" in self._groups

    def results(self, op: str, request: str, first_item: int) -> list[dict[str, Any]] | None:
        """Return the recovered results starting at `first_item`, or None if unknown.

        Raises
        ------
        PubSubError
            The group is damaged, or the present schema or limits do not allow what is in it.
        """
        if not self._groups:
            return None
        name = f"{op} {request}"
        version = self._groups.get(name, {}).get(first_item)
        if version is None:
            return None
        with self._store.reading() as connection:
            row = next(map(intact, select_rows(connection, "WHERE first_version = ?", version)), None)
        if row is None or row.request != name:  # compacted since
            return None
        changes = decode_changes(row.body, self._store.path)
        errors = orjson.loads(row.refused or b"{}")
        good = iter(changes)
        return [
            {"ok": False, "error": errors[str(idx)]} if str(idx) in errors else self._answer(next(good))
            for idx in range(len(changes) + len(errors))
        ]

    def stop_before_known(self, op: str, request: str, first_item: int, stop: int) -> int:
        """Return `stop`, or the start of an earlier group that is already committed.

        Fully refused slices are not logged, and slice sizes differ after a restart.
        """
        known = self._groups.get(f"{op} {request}", {}) if self._groups else {}
        return min([stop, *(first for first in known if first > first_item)])
