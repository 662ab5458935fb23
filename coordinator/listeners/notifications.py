"""Groups the matches of one publication into notifications, one for each event and owner.

Each owner's notifications are numbered consecutively, so that a client can detect a lost notification. A
publication can have millions of matches, so the notifications are kept as arrays and built with NumPy,
without a Python object for each.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.coordinator.listeners.listeners import NO_OWNER, Listeners
from pubsub_cluster.shm.catalogue import CatalogueReader

RADIX_SORT_MIN = 256


class Merged(NamedTuple):
    """The matches of all shards for some events, in CSR form.

    Attributes
    ----------
    offsets : int64[event_count + 1]
    rows : int32[match_count]
        Catalogue row of each match; within an event by ascending handle, without repeats.
    """

    offsets: npt.NDArray[np.int64]
    rows: npt.NDArray[np.int32]

    def events_of(self, matches: I8) -> I8:
        """Return the event of each match."""
        return self.offsets[1:].searchsorted(matches, "right")

    def slices(self, match_count: int) -> Iterator[Merged]:
        """Yield about so many matches at a time, of whole events, which keep their indices."""
        low = 0
        while low < len(self.rows):
            high = self.offsets.item(self.offsets.searchsorted(min(low + match_count, len(self.rows))))
            yield Merged(self.offsets.clip(low, high) - low, self.rows[low:high])
            low = high


@dataclass(frozen=True, eq=False)
class NotificationBatch:
    """One notification per event and owner, sorted by event and then owner number.

    Attributes
    ----------
    event : int64[k]
        Index in the publication.
    number : int32[k]
        Of the owner (`Listeners`); from `build_stream`, its index in the catalogue.
    sequence : uint64[k]
    offsets : int64[k + 1]
        Entry i has the matches ``offsets[i]`` to ``offsets[i + 1]``.
    handles : uint64[m]
        Ascending within an entry.
    rows : int32[m]
        Catalogue row of each match.
    """

    event: npt.NDArray[np.int64]
    number: npt.NDArray[np.int32]
    sequence: npt.NDArray[np.uint64]
    offsets: npt.NDArray[np.int64]
    handles: npt.NDArray[np.uint64]
    rows: npt.NDArray[np.int32]

    @cached_property
    def starts(self) -> npt.NDArray[np.int64]:
        """The first entry of each notified event: int64[e]."""
        is_first = np.ones(len(self.event), np.bool_)
        np.not_equal(self.event[1:], self.event[:-1], out=is_first[1:])
        return np.flatnonzero(is_first)

    @cached_property
    def events(self) -> npt.NDArray[np.int64]:
        """The notified events, ascending: int64[e]."""
        return self.event[self.starts]

    def of_entries(self, of_events: npt.NDArray[np.int32]) -> npt.NDArray[np.int32]:
        """Expand per-event values, int32[e], to per-entry values, int32[k]."""
        return np.repeat(of_events, np.diff(self.starts, append=len(self.event)))

    def counts(self, is_one: npt.NDArray[np.bool_]) -> npt.NDArray[np.int64]:
        """Count, per event, the entries selected by the mask `is_one`."""
        found: npt.NDArray[np.int64] = np.add.reduceat(is_one, self.starts, dtype=np.int64)
        return found


def build_notifications(
    merged: Merged, listeners: Listeners, catalogue: CatalogueReader, owner_count: int
) -> NotificationBatch | None:
    """Build a publication's notifications and assign their sequences; None if there are none."""
    if not len(merged.rows):
        return None
    number = listeners.numbers(catalogue.columns.owner[merged.rows], catalogue, owner_count)
    chosen = np.flatnonzero(number != NO_OWNER)
    if not len(chosen):
        return None
    event, number, offsets, chosen = _by_event_and_number(merged, chosen, number.take(chosen))
    sequence = _counted(number, listeners.sequences)
    rows = merged.rows[chosen]
    return NotificationBatch(event, number, sequence, offsets, catalogue.columns.handle.take(rows), rows)


def build_stream(merged: Merged, catalogue: CatalogueReader, sequence: int) -> NotificationBatch:
    """Build the notifications of all owners, counted from `sequence`, with owner indices for numbers."""
    owner_idx = catalogue.columns.owner.take(merged.rows)
    event, number, offsets, chosen = _by_event_and_number(merged, np.arange(len(owner_idx)), owner_idx)
    sequences = np.arange(sequence, sequence + len(event), dtype=np.uint64)
    rows = merged.rows[chosen]
    return NotificationBatch(event, number, sequences, offsets, catalogue.columns.handle.take(rows), rows)


def stable_order(number: I4) -> I8:
    """Return the stable order of owner numbers."""
    if len(number) > RADIX_SORT_MIN and number.max() < 1 << 16:
        return number.astype(np.uint16).argsort(kind="stable")  # NumPy has a radix sort for 16 bits
    return number.argsort(kind="stable")


def _by_event_and_number(merged: Merged, chosen: I8, number: I4) -> tuple[I8, I4, I8, I8]:
    """Group the chosen matches; return the groups' events, numbers and offsets, and the sorted matches."""
    event = np.arange(len(merged.offsets) - 1).repeat(merged.offsets[1:] - merged.offsets[:-1]).take(chosen)
    key = (event << 32) + number
    order = key.argsort(kind="stable")  # so that handles stay ascending
    key = key.take(order)
    is_bound = np.ones(len(key) + 1, np.bool_)
    np.not_equal(key[1:], key[:-1], out=is_bound[1:-1])
    offsets = is_bound.nonzero()[0]
    first = order.take(offsets[:-1])
    return event.take(first), number.take(first), offsets, chosen.take(order)


def _counted(number: npt.NDArray[np.int32], sequences: npt.NDArray[np.uint64]) -> npt.NDArray[np.uint64]:
    """Give each entry the next sequence of its number, in order."""
    if np.all(number[1:] > number[:-1]):  # no repeats, as with a single event
        alone = sequences[number]
        sequences[number] += np.uint64(1)
        return alone
    order = stable_order(number)
    ordered = number.take(order)
    start = np.flatnonzero(np.diff(ordered, prepend=-1))
    numbers, count = ordered.take(start), np.diff(start, append=len(number))
    place = np.arange(len(number)) - start.repeat(count)
    sequence = np.empty(len(number), np.uint64)
    sequence[order] = sequences.take(numbers).repeat(count) + place.astype(np.uint64)
    sequences[numbers] += count.astype(np.uint64)
    return sequence
