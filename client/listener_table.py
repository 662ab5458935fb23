"""Routes multicast records to a client's listeners."""

from __future__ import annotations

from collections.abc import Iterable

import numpy as np

from pubsub_cluster.client.listener import BaseListener
from pubsub_cluster.client.notifications import head_of, notifications_from_record
from pubsub_cluster.protocol.multicast import Record


class ListenerTable:
    """A client's multicast listeners, indexed by owner number."""

    def __init__(self) -> None:
        self._by_number: dict[int, BaseListener] = {}
        self._numbers = np.zeros(0, np.int32)  # the same, ascending

    def renew(self, listeners: Iterable[BaseListener]) -> None:
        """Rebuild the table from the current listeners."""
        self._by_number = {one.number: one for one in listeners if one.number is not None}
        self._numbers = np.array(sorted(self._by_number), np.int32)

    def hear(self, record: Record, now_s: float) -> list[BaseListener]:
        """Deliver a record to the listeners it addresses and return them. The event is decoded once."""
        entries = record.entries(self._numbers)
        if not entries.numbers:
            return []
        heard = [self._by_number[number] for number in entries.numbers]
        told = notifications_from_record([one.owner for one in heard], head_of(record), entries)
        for listener, notification in zip(heard, told, strict=True):
            listener.hear(notification, now_s)
        return heard
