"""Divides a publication's matches into *buckets*, each of which is about one step of work."""

from collections.abc import Callable, Iterator
from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.grouping import lengths_of, mixed, run_starts, with_end
from pubsub_cluster.coordinator.listeners.notifications import stable_order
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.system.memory import untouched_zeros

STEP_MATCHES = 8_192
_HALF = np.uint64(32)


class Bucket(NamedTuple):
    """Some consecutive items, or one of the `part_count` parts of a single item."""

    number: int
    items: slice
    part: int
    part_count: int


class Buckets:
    """The buckets of items, such as events, whose weights are in matches. A heavy item is split by a hash."""

    def __init__(self, weights: I8) -> None:
        self._part_counts = np.maximum(weights // STEP_MATCHES, 1)
        starts = run_starts((weights.cumsum() - weights) // STEP_MATCHES, (self._part_counts > 1).cumsum())
        self._bounds, counts = with_end(starts, len(weights)), self._part_counts[starts]
        self._first = (counts.cumsum() - counts).repeat(lengths_of(self._bounds))
        self.count = int(counts.sum())
        self.splits_items = self.count > len(starts)

    def __iter__(self) -> Iterator[Bucket]:
        for start, stop in zip(self._bounds[:-1].tolist(), self._bounds[1:].tolist(), strict=True):
            for part in range(count := self._part_counts.item(start)):
                yield Bucket(self._first.item(start) + part, slice(start, stop), part, count)

    def of(self, item: I8, value: np.ndarray) -> I8:
        """Return the bucket of each match, given its item and the value by which heavy items are split."""
        first: I8 = self._first[item]
        return first + part_of(value, self._part_counts[item]) if self.splits_items else first


def part_of(value: np.ndarray, part_count: I8 | int) -> I8:
    """Return the part that each value belongs to. Only its low half counts, as in `Alerts.rule`."""
    return (mixed(value.astype(np.uint32).astype(np.uint64)) >> _HALF).view(np.int64) * part_count >> 32


def ranges(count: int) -> Iterator[I8]:
    """Yield the indices below `count`, a step's worth at a time."""
    for first in range(0, count, STEP_MATCHES):
        yield np.arange(first, min(first + STEP_MATCHES, count))


class Sorted(NamedTuple):
    """Indices by bucket, ascending within each."""

    order: I4
    bounds: I8

    def of(self, bucket: Bucket) -> I8:
        """Return a bucket's indices."""
        return self.order[self.bounds[bucket.number] : self.bounds[bucket.number + 1]].astype(np.int64)


def sorted_into(buckets: Buckets, count: int, bucket_of: Callable[[I8], I8]) -> Steps[Sorted]:
    """Sort the indices below `count` by counting. Finding each bucket twice saves keeping them."""
    bounds = np.zeros(buckets.count + 1, np.int64)
    for indices in ranges(count):
        np.add.at(bounds[1:], bucket_of(indices), 1)
        yield None
    bounds = bounds.cumsum()
    order, following = untouched_zeros(max(count, 1), np.int32), bounds.copy()
    for indices in ranges(count):
        bucket = bucket_of(indices).astype(np.int32)
        own = stable_order(bucket)
        starts = run_starts(bucket[own])
        used, lengths = bucket[own[starts]], lengths_of(with_end(starts, len(own)))
        order[(following[used] - starts).repeat(lengths) + np.arange(len(own))] = indices[own]
        following[used] += lengths
        yield None
    return Sorted(order, bounds)
