"""The body of an outbox record. Each event is stored once for all its receivers."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec
import orjson

from pubsub_cluster.coordinator.delivery.durable.outbox import RecordHeader

MATCH_SIZE_BYTES = 32


class Entry(msgspec.Struct, array_like=True):
    """An event's index in the body, and the subscriptions of one owner that it matched."""

    place: int
    handles: list[int]
    ids: list[str]


class Body(msgspec.Struct, array_like=True):
    """The contents of an outbox record.

    Attributes
    ----------
    events : list of (int, bytes)
        Index in the publication and JSON of each notified event.
    parts : dict of str to list of Entry
        By owner; events ascending.
    """

    events: list[tuple[int, bytes]]
    parts: dict[str, list[Entry]]

    def events_by_owner(self) -> dict[str, list[tuple[int, int]]]:
        """Return each owner's event indices and approximate sizes, for `Outbox.stage`."""
        found = {}
        for owner, entries in self.parts.items():
            events = [(self.events[entry.place], len(entry.ids)) for entry in entries]
            found[owner] = [(idx, len(event) + MATCH_SIZE_BYTES * n) for (idx, event), n in events]
        return found


encode_body = msgspec.msgpack.Encoder().encode
decode_body = msgspec.msgpack.Decoder(Body).decode


class OpenRecord:
    """A decoded record, from which pushes are built."""

    def __init__(self, header: RecordHeader, body: Body) -> None:
        self.publisher = header.publisher
        self.batch_id = header.batch_id
        self._shares = {share.receiver: share for share in header.shares}
        self._body = body
        self._entries: dict[str, dict[int, Entry]] = {}
        self.size_bytes = sum(len(event) for _, event in body.events) + sum(
            MATCH_SIZE_BYTES * len(entry.ids) for entries in body.parts.values() for entry in entries
        )

    def events(
        self, receiver: int, owner: str, sequence: int, count_max: int, size_bytes_max: int
    ) -> list[dict[str, Any]]:
        """Return the events of a push, from a sequence on: at least one, and within the size."""
        share = self._shares[receiver]
        found: list[dict[str, Any]] = []
        place = sequence - share.first
        for event_idx in share.event_idxs[place : place + count_max]:
            entry = self._by_event(owner)[event_idx]
            event = self._body.events[entry.place][1]
            size_bytes_max -= len(event) + MATCH_SIZE_BYTES * len(entry.ids)
            if found and size_bytes_max < 0:
                break
            found.append(
                {
                    "event_index": event_idx,
                    "sequence": sequence + len(found),
                    "handles": entry.handles,
                    "ids": entry.ids,
                    "event": orjson.Fragment(event),
                }
            )
        return found

    def _by_event(self, owner: str) -> Mapping[int, Entry]:
        known = self._entries.get(owner)
        if known is None:
            entries = self._body.parts[owner]
            known = self._entries[owner] = {self._body.events[entry.place][0]: entry for entry in entries}
        return known
