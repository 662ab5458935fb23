"""Recognises a publication that is resent late or after a restart, so that it does not undo later events.

One that changes nothing needs no commit of its own. Resending it is harmless until something has changed, so
it is enough to store its origin with the next change.
"""

import hashlib
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import islice

import msgspec

from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.queues.store.state.jobs import Update
from pubsub_cluster.coordinator.queues.store.state.schema import ORIGINS_KEPT


def origins_of(matched: Matched) -> list[int]:
    """Return a hash of each publication's publisher, batch id and content."""
    return [
        int.from_bytes(hashlib.blake2b(msgspec.msgpack.encode(one[:3]), digest_size=8).digest())
        for one in matched.publications()
    ]


class Origins:
    """The latest origins of publications that changed alerts, and of those that `passed` without."""

    def __init__(self, stored: Iterable[int], passed: Iterable[int]) -> None:
        # The oldest first. Apart, so that neither kind pushes out the other.
        self._stored, self._passed = dict.fromkeys(stored), dict.fromkeys(passed)
        self._unwritten: deque[int] = deque(maxlen=ORIGINS_KEPT)

    def is_resent(self, origin: int) -> bool:
        """Return whether a publication has counted already."""
        return origin in self._stored or origin in self._passed

    def pass_over(self, origins: Sequence[int]) -> None:
        """Note publications that have succeeded without an update."""
        self._unwritten += origins
        self._passed = _extended(self._passed, origins)

    def stage(self, update: Update) -> Callable[[], None]:
        """Take an update that is to be written, and add the unwritten origins; return what undoes this."""
        own, earlier = update.passed, list(self._unwritten)
        self._stored, self._passed = _extended(self._stored, update.origins), _extended(self._passed, own)
        update.passed = [*earlier, *own]
        self._unwritten.clear()

        def take_back() -> None:
            for origin in (*update.origins, *own):
                self._stored.pop(origin, None)
                self._passed.pop(origin, None)
            self._unwritten = deque([*earlier, *self._unwritten], ORIGINS_KEPT)

        return take_back


def _extended(known: dict[int, None], origins: Iterable[int]) -> dict[int, None]:
    for origin in origins:
        known.setdefault(origin)
    if len(known) > 2 * ORIGINS_KEPT:
        return dict(islice(known.items(), len(known) - ORIGINS_KEPT, None))
    return known
