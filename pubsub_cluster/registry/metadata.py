"""Subscription metadata: an optional JSON object, such as a rule's title and tags, that matching ignores.

It is persisted with the subscription's change and held here as raw bytes.
"""

from __future__ import annotations


class MetadataTable:
    """Current metadata by subscription id."""

    def __init__(self) -> None:
        self._data: dict[str, bytes] = {}

    def get(self, subscription_id: str) -> bytes | None:
        """Return a subscription's metadata, if it has any."""
        return self._data.get(subscription_id)

    def copy(self) -> dict[str, bytes]:
        """Return all metadata, by subscription id."""
        return dict(self._data)

    def forget(self, subscription_ids: list[str]) -> None:
        """Delete the metadata of removed subscriptions."""
        if self._data:
            for name in subscription_ids:
                self._data.pop(name, None)

    def put(self, subscription_id: str, data: bytes | None) -> None:
        """Set a subscription's metadata; None deletes it."""
        if data is not None:
            self._data[subscription_id] = data
        elif self._data:
            self._data.pop(subscription_id, None)
