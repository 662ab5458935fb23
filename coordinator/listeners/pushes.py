"""Packs a publication's notifications into the bodies of pushes (`protocol.pushes`), within a size limit.

A *run* is the notifications of one owner in a publication. The arrays of all pushes are gathered at once, so
that each further connection costs only a few slices.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from itertools import accumulate, chain, pairwise

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.coordinator.listeners.notifications import NotificationBatch, stable_order
from pubsub_cluster.coordinator.listeners.rows import owner_names
from pubsub_cluster.protocol.messages import REPLY_FRAME_SIZE_BYTES_MAX
from pubsub_cluster.protocol.pushes import MATCH, NOTIFICATION, Push
from pubsub_cluster.shm.catalogue import CatalogueReader

NOTIFIED_SIZE_BYTES_MAX = 32 << 20
MATCH_SIZE_BYTES = 32
# Long names count enough to keep a push within the frame that clients accept.
_NAME_SCALE = REPLY_FRAME_SIZE_BYTES_MAX // NOTIFIED_SIZE_BYTES_MAX // 2


class Source:
    """What the pushes of one publication share.

    Parameters
    ----------
    catalogue : CatalogueReader
    skip_bytes : int
        Size of the tenant's prefix in names.
    events_json : callable
        Returns the JSON of events, given their indices.

    Attributes
    ----------
    texts : dict of int to bytes
        The JSON of the events that have been loaded.
    room_bytes : int
        What is left of `NOTIFIED_SIZE_BYTES_MAX`.
    """

    def __init__(
        self, catalogue: CatalogueReader, skip_bytes: int, events_json: Callable[[list[int]], list[bytes]]
    ) -> None:
        self.catalogue, self.skip_bytes = catalogue, skip_bytes
        self._events_json = events_json
        self.texts: dict[int, bytes] = {}
        self.room_bytes = NOTIFIED_SIZE_BYTES_MAX

    def load(self, events: list[int]) -> None:
        """Add events to `texts`; each is encoded once."""
        if missing := [event for event in events if event not in self.texts]:
            self.texts.update(zip(missing, self._events_json(missing), strict=True))

    def texts_of(self, events: set[int]) -> dict[int, bytes]:
        """Return the JSON of some loaded events."""
        return self.texts if len(events) == len(self.texts) else {one: self.texts[one] for one in events}

    def sizes(self, notified: NotificationBatch) -> I8:
        """Return about how many bytes each notification takes without its event."""
        of_matches = np.maximum(self.catalogue.id_sizes(notified.rows) // _NAME_SCALE, MATCH_SIZE_BYTES)
        sizes: I8 = np.add.reduceat(of_matches, notified.offsets[:-1])
        return sizes

    def reserve(self, count: int, size_of: Callable[[int], int]) -> int:
        """Take the room for as many of `count` items as fit; ``size_of(n)`` is the size of the first n."""
        size_bytes = size_of(count)
        if size_bytes > self.room_bytes:
            count = bisect_right(range(1, count), self.room_bytes, key=size_of)
            size_bytes = size_of(count)
        self.room_bytes -= size_bytes
        return count

    def pack(self, notified: NotificationBatch, entries: I8, bounds: list[int]) -> Iterator[list[bytes]]:
        """Yield the notifications, matches and ids of the entries between consecutive bounds."""
        first = notified.offsets.take(entries)
        match_counts = notified.offsets.take(entries + 1) - first
        offsets, match = ranges(first, match_counts)
        id_offsets, ids = self.catalogue.subscription_ids(notified.rows.take(match), self.skip_bytes)
        notifications, matches = np.empty(len(entries), NOTIFICATION), np.empty(len(match), MATCH)
        notifications["sequence"] = notified.sequence.take(entries)
        notifications["event_index"] = notified.event.take(entries)
        notifications["match_count"] = match_counts
        matches["handle"] = notified.handles.take(match)
        matches["id_size"] = id_offsets[1:] - id_offsets[:-1]
        at_match = offsets.take(bounds)
        parts = (
            (notifications.tobytes(), [bound * NOTIFICATION.itemsize for bound in bounds]),
            (matches.tobytes(), (at_match * MATCH.itemsize).tolist()),
            (ids, id_offsets.take(at_match).tolist()),
        )
        for place in range(len(bounds) - 1):
            yield [data[at[place] : at[place + 1]] for data, at in parts]


class Runs:
    """Some of a publication's notifications, by owner.

    Attributes
    ----------
    numbers, counts : list of int
        The owner's number and the count of notifications, for each run.
    """

    def __init__(self, source: Source, notified: NotificationBatch, entries: I8) -> None:
        self._source, self._notified = source, notified
        number = notified.number.take(entries)
        order = stable_order(number)
        self._entries, number = entries.take(order), number.take(order)
        is_bound = np.ones(len(number) + 1, np.bool_)
        np.not_equal(number[1:], number[:-1], out=is_bound[1:-1])
        self._bounds = is_bound.nonzero()[0]
        self._counts = self._bounds[1:] - self._bounds[:-1]
        self.numbers: list[int] = number.take(self._bounds[:-1]).tolist()
        self.counts: list[int] = self._counts.tolist()
        sizes = source.sizes(notified).take(self._entries)
        self._sizes: list[int] = np.add.reduceat(sizes, self._bounds[:-1]).tolist()

    @cached_property
    def _events(self) -> list[list[int]]:
        events = self._notified.event.take(self._entries).tolist()
        return [events[first:stop] for first, stop in pairwise(self._bounds.tolist())]

    def reserve(self, runs: list[int]) -> int:
        """Take the room for a push of these runs; return how many of them fit."""

        def size_of(count: int) -> int:
            events = self._texts_of(runs[:count]).values()
            return sum(map(self._sizes.__getitem__, runs[:count])) + sum(map(len, events))

        return self._source.reserve(len(runs), size_of)

    def pushes(self, plans: Sequence[list[int]], owners: list[str]) -> Iterator[Push]:
        """Yield a push for each list of runs; `owners` has the name for each run."""
        chosen = np.array(list(chain.from_iterable(plans)), np.int64)
        offsets, places = ranges(self._bounds.take(chosen), self._counts.take(chosen))
        bounds = offsets.take([0, *accumulate(map(len, plans))]).tolist()
        packed = self._source.pack(self._notified, self._entries.take(places), bounds)
        for runs, arrays in zip(plans, packed, strict=True):
            names, counts = [owners[run] for run in runs], [self.counts[run] for run in runs]
            yield Push(self._texts_of(runs), names, counts, *arrays)

    def _texts_of(self, runs: list[int]) -> dict[int, bytes]:
        if len(runs) == len(self.counts) and len(self._entries) == len(self._notified.event):
            return self._source.texts_of(set(self._notified.events.tolist()))
        return self._source.texts_of(set(chain.from_iterable(map(self._events.__getitem__, runs))))


def stream_pushes(source: Source, notified: NotificationBatch, connection_count: int) -> Iterator[Push]:
    """Yield a push for each connection that listens for all owners, with the notifications that fit.

    The numbers in `notified` are the catalogue's owner indices.
    """
    catalogue = source.catalogue
    sizes = source.sizes(notified) + catalogue.columns.owner_name_size.take(notified.number) // _NAME_SCALE
    sizes[notified.starts] += [len(source.texts[event]) for event in notified.events.tolist()]
    totals = np.append(0, np.cumsum(sizes))
    push = None
    for _ in range(connection_count):
        count = source.reserve(len(sizes), totals.item)
        if push is None or count != len(push.owners):
            events = notified.events[: np.searchsorted(notified.starts, count)]
            owners = owner_names(catalogue, notified.number[:count], source.skip_bytes)
            (arrays,) = source.pack(notified, np.arange(count), [0, count])
            push = Push(source.texts_of(set(events.tolist())), owners, [1] * count, *arrays)
        yield push


def ranges(first: I8, counts: I8) -> tuple[I8, I8]:
    """Concatenate ``range(first[i], first[i] + counts[i])``; return where each starts, and the result."""
    offsets = np.zeros(len(counts) + 1, np.int64)
    counts.cumsum(out=offsets[1:])
    if offsets[-1] == len(counts):  # no count is 0
        return offsets, first
    return offsets, (first - offsets[:-1]).repeat(counts) + np.arange(offsets[-1])
