"""Recognises a publication that is resent late or after a restart, so that it does not undo later events.

One that changes nothing needs no commit of its own. Resending it is harmless until something has changed, so
it is enough to store its origin with the next change.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Iterable
from itertools import islice

import msgspec

from pubsub_cluster.coordinator.delivery.durable.intake import Matched
from pubsub_cluster.coordinator.delivery.durable.news.pair_log import Entry

ORIGINS_KEPT = 50_000


def origin_of(matched: Matched) -> int:
    """Return a hash of a publication's publisher, batch id and content."""
    return int.from_bytes(hashlib.blake2b(msgspec.msgpack.encode(matched[:3]), digest_size=8).digest())


class Origins:
    """The latest origins in the log, and those that wait for its next entry."""

    def __init__(self) -> None:
        # The oldest first. Apart, so that neither kind pushes out the other.
        self._stored: dict[int, None] = {}
        self._passed: dict[int, None] = {}
        self._unlogged: deque[int] = deque(maxlen=ORIGINS_KEPT)

    def is_resent(self, origin: int) -> bool:
        """Return whether a publication has counted already."""
        return origin in self._stored or origin in self._passed

    def pass_over(self, origin: int) -> None:
        """Note a publication that has succeeded without an entry."""
        self._unlogged.append(origin)
        self._passed = _extended(self._passed, [origin])

    def complete(self, entry: Entry) -> None:
        """Add the origins that an entry must carry: all of them if it ends a rewrite."""
        entry.passed = list(self._unlogged)
        if entry.ends_rewrite:
            entry.origins, entry.passed = list(self._stored), list(self._passed)

    def note(self, entry: Entry) -> None:
        """Take an entry that was read at the start, or is being written."""
        self._stored = _extended(self._stored, entry.origins)
        self._passed = _extended(self._passed, entry.passed)
        self._unlogged.clear()

    def take_back(self, entry: Entry) -> None:
        """Undo `note` for an entry whose write has failed."""
        for origin in () if entry.ends_rewrite else entry.origins:
            self._stored.pop(origin, None)
        self._unlogged = deque([*entry.passed, *self._unlogged], ORIGINS_KEPT)


def _extended(known: dict[int, None], origins: Iterable[int]) -> dict[int, None]:
    for origin in origins:
        known.setdefault(origin)
    if len(known) > 2 * ORIGINS_KEPT:
        return dict(islice(known.items(), len(known) - ORIGINS_KEPT, None))
    return known
