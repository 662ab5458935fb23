"""What queues remember of each pair of a key and a subscription, in a few arrays that are sorted by key.

New pairs form a *run* of their own, and runs of similar length are merged. So a lookup searches only a few
runs, and a pair needs no memory beyond its columns. A change marks the old row as removed and adds a new one.

A long merge is done in steps, one with each change, so that no turn of the coordinator takes long.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I8, U4, U8, expand_slices
from pubsub_cluster.coordinator.delivery.durable.grouping import is_uniform, mixed, run_starts
from pubsub_cluster.system.memory import release_memory, untouched_zeros

RUN_RATIO = 4  # a run is merged into the one before unless that is this many times as long
RUN_LENGTH_MIN = 1_024
DIRECTORY_PAIRS_MIN, BUCKET_PAIRS = 16_384, 4
CROWDED_PAIRS = 4 * BUCKET_PAIRS
SEARCHED_KEYS_MAX = 64  # for so few, a binary search is faster than the directory
RELEASE_PAIRS_MIN = 1 << 18  # merging this many leaves megabytes of free memory behind
REMOVED_SHARE_MAX = 0.125
STEP_PAIRS, STEP_FACTOR = 16_384, 8
"""One change merges so many pairs, or so many times those that it added if that is more."""
REMOVED = 0  # no queue has this number
Mask = npt.NDArray[np.bool_]
RuleTest = Callable[[U8], Mask]
DTYPES = (np.uint64, np.uint64, np.uint32, np.uint32, np.int64, np.int64)


class Pairs(NamedTuple):
    """Columns of pairs. A pair that neither matches nor cools down is *blank*, and is not kept.

    Attributes
    ----------
    key : uint64[n]
        A hash of the tenant, the key's name and its value.
    rule : uint64[n]
        The low half of the subscription's handle, above a checksum of its id and expression.
    queue : uint32[n]
    seen : uint32[n]
        If the key's latest event matched, its time in seconds since the epoch, rounded up; otherwise 0.
    told : int64[n]
        When a cooldown began, in microseconds since the epoch; or 0.
    sequence : int64[n]
        Of the notification that has the pair in a digest; or 0.
    """

    key: U8
    rule: U8
    queue: U4
    seen: U4
    told: I8
    sequence: I8

    @classmethod
    def zeros(cls, size: int) -> Pairs:
        """Return blank pairs."""
        columns: list[np.ndarray] = [np.zeros(size, dtype) for dtype in DTYPES]
        return cls(*columns)

    @property
    def size(self) -> int:
        """The number of pairs."""
        return len(self.key)

    def columns(self) -> list[np.ndarray]:
        """Return all columns."""
        return list(self)

    def take(self, chosen: I8 | Mask) -> Pairs:
        """Return some of the pairs."""
        return Pairs._make(column[chosen] for column in self)

    def is_blank(self) -> Mask:
        """Return which pairs have nothing to remember."""
        is_blank: Mask = (self.seen == 0) & (self.told == 0)
        return is_blank

    def blanked(self) -> Pairs:
        """Return the same pairs with nothing to remember."""
        return Pairs.zeros(self.size)._replace(key=self.key, rule=self.rule, queue=self.queue)

    def identities(self) -> U8:
        """Return a hash of each pair's key, subscription and queue."""
        return pair_identities(self.key, self.rule, self.queue)


NO_PAIRS = Pairs.zeros(0)


def pair_identities(key: U8, rule: U8, queue: U4) -> U8:
    """Return one number for each triple."""
    return key ^ mixed(mixed(rule) + queue)


def joined(parts: Sequence[Pairs]) -> Pairs:
    """Concatenate pairs."""
    parts = [part for part in parts if part.size] or [NO_PAIRS]
    return parts[0] if len(parts) == 1 else Pairs._make(map(np.concatenate, zip(*parts, strict=True)))


class Found(NamedTuple):
    """Copies of some pairs, and their places in each run. It is valid until the table changes."""

    pairs: Pairs
    places: list[tuple[Pairs, I8]]


class _Run:
    """Pairs that are sorted by key. A long run has a directory by the keys' leading bits.

    Keys are hashes, so each entry of the directory has a few pairs. Reading those for all keys at once lets
    the cache misses overlap, which those of a binary search cannot.
    """

    def __init__(self, pairs: Pairs) -> None:
        self.pairs, self.size = pairs, pairs.size
        self._starts: U4 | None = None
        if self.size >= DIRECTORY_PAIRS_MIN:
            self._list(pairs.key, range(self._make_directory(self.size)), 0)

    def _make_directory(self, size: int) -> int:
        """Allocate an empty directory for so many pairs; return its number of entries."""
        bits = max(size // BUCKET_PAIRS, 2).bit_length() - 1
        self._shift, self._starts = np.uint64(64 - bits), untouched_zeros(2**bits + 1, np.uint32)
        return 1 << bits

    def _list(self, keys: U8, buckets: range, first: int) -> None:
        """Fill some entries of the directory with their keys, which start at place `first`."""
        assert self._starts is not None
        counts = np.bincount((keys >> self._shift).view(np.int64) - buckets.start, minlength=len(buckets))
        self._starts[buckets.start + 1 : buckets.stop + 1] = first + counts.cumsum()

    def places(self, keys: U8, count_max: float) -> I8 | None:
        """Return where some keys are, which are ascending and distinct; see `PairTable.find_few`."""
        own = self.pairs.key
        if self._starts is None or 0 < len(keys) <= SEARCHED_KEYS_MAX <= self.size:
            start = own.searchsorted(keys)
            hit: I8 = (own.take(start, mode="clip") == keys).nonzero()[0]
            if not len(hit):
                return hit
            return _expanded(start[hit], own.searchsorted(keys[hit], "right") - start[hit], count_max)
        bucket = (keys >> self._shift).view(np.int64)
        start = self._starts.take(bucket).astype(np.int64)
        counts = np.maximum(self._starts.take(bucket + 1) - start, 0)  # a merge may not have got there yet
        if counts.sum() > CROWDED_PAIRS * len(
            keys
        ):  # some key has many pairs, and it may not be one of these
            start = own.searchsorted(keys)
            return _expanded(start, own.searchsorted(keys, "right") - start, count_max)
        near = expand_slices(start, counts)
        found: I8 = near[own.take(near) == keys.repeat(counts)]
        return found


class _Merge(_Run):
    """A run that takes over the pairs of `sources`, key range by key range.

    A pair that has moved is marked as removed in its source, so lookups need not know of the merge.
    """

    def __init__(self, sources: list[_Run]) -> None:
        super().__init__(NO_PAIRS)
        self.sources, self._size_max = sources, sum(run.size for run in sources)
        self._room = Pairs._make(untouched_zeros(self._size_max, dtype) for dtype in DTYPES)
        self._left = range(self._make_directory(self._size_max))
        self._moved = [0] * len(sources)

    def step(self, pair_count: int) -> bool:
        """Move about so many pairs; return whether none is left."""
        count = max(pair_count * self._left.stop // self._size_max, 1)
        buckets, self._left = self._left[:count], self._left[count:]
        last_key, parts = np.uint64((buckets.stop << int(self._shift)) - 1), []
        for at, run in enumerate(self.sources):
            first, self._moved[at] = self._moved[at], int(run.pairs.key.searchsorted(last_key, "right"))
            parts.append(Pairs._make(column[first : self._moved[at]] for column in run.pairs))
        moved, first = _merged(parts), self.size
        for part in parts:
            if part.size:
                part.queue[:] = REMOVED
        self.size += moved.size
        for name in Pairs._fields:
            column, values = getattr(self._room, name), getattr(moved, name)
            if values.any():  # a column that no queue uses stays unallocated
                column[first : self.size] = values
        self.pairs = Pairs._make(column[: self.size] for column in self._room)
        self._list(moved.key, buckets, first)
        return not self._left


class PairTable:
    """The pairs of all queues.

    Attributes
    ----------
    size : int
    counts : Counter of int
        By queue.
    revision : int
        Grows with every change.
    """

    def __init__(self) -> None:
        self._runs: list[_Run] = []
        self._merging: _Merge | None = None  # it is among the runs, right after its sources
        self.size = self.revision = 0
        self.counts: Counter[int] = Counter()

    def find(self, keys: U8, is_wanted: RuleTest | None = None) -> Found:
        """Return the pairs of some keys, which are ascending and distinct; or only those of some rules."""
        places = self._places(keys, math.inf) or []
        if is_wanted is not None:
            places = [(run, at[is_wanted(run.rule[at])]) for run, at in places]
        return _found(places)

    def find_few(self, keys: U8, count_max: int) -> Found | None:
        """As `find`, but return None quickly if there are more than about `count_max`."""
        places = self._places(keys, count_max)
        return None if places is None else _found(places)

    def _places(self, keys: U8, count_max: float) -> list[tuple[Pairs, I8]] | None:
        places = []
        for run in self._runs:
            if (at := run.places(keys, count_max)) is None or (count_max := count_max - len(at)) < 0:
                return None
            if len(at):
                places.append((run.pairs, at))
        return places

    def row_counts(self, keys: U8) -> I8:
        """Return the number of each key's pairs, including some that have been removed."""
        counts = np.zeros(len(keys), np.int64)
        for run in self._runs:
            counts += run.pairs.key.searchsorted(keys, "right") - run.pairs.key.searchsorted(keys)
        return counts

    def between(self, low: int, high: int) -> Found:
        """Return the pairs whose keys are from `low` to `high`, inclusive."""
        first, last = np.uint64(low), np.uint64(high)
        return _found(
            [
                (run, np.arange(run.key.searchsorted(first), run.key.searchsorted(last, "right")))
                for run in (one.pairs for one in self._runs)
            ]
        )

    def replace(self, found: Found, is_removed: Mask, added: Pairs) -> None:
        """Remove some of the pairs that were just found, and add those of `added` that are not blank."""
        first, self.revision = 0, self.revision + 1
        for run, places in found.places:
            run.queue[places[is_removed[first : first + len(places)]]] = REMOVED
            first += len(places)
        self._count(found.pairs.queue[is_removed], -1)
        kept = (~added.is_blank()).nonzero()[0]
        if len(kept):
            self._runs.append(_Run(added.take(kept[added.key[kept].argsort()])))
            self._count(self._runs[-1].pairs.queue, 1)
        self._merge(max(STEP_PAIRS, STEP_FACTOR * len(kept)))

    def put(self, pairs: Pairs, is_wanted: RuleTest | None = None) -> None:
        """Add or replace pairs, and remove those that are blank. Of repeated pairs, the last counts.

        A test that all their rules pass saves looking at the other pairs of their keys.
        """
        identities, last = np.unique(pairs.identities()[::-1], return_index=True)
        keys = np.sort(pairs.key)
        found = self.find(keys[run_starts(keys)], is_wanted)
        known = found.pairs.identities()
        is_replaced = identities.take(identities.searchsorted(known), mode="clip") == known
        self.replace(found, is_replaced, pairs.take(pairs.size - 1 - last))

    def _count(self, queues: U4, sign: int) -> None:
        self.size += sign * len(queues)
        for queue, count in counts_by_queue(queues):
            self.counts[queue] += sign * count
            if not self.counts[queue]:
                del self.counts[queue]

    def _merge(self, step_pairs: int) -> None:
        runs = self._runs
        if (count := self._count_to_merge(step_pairs)) and sum(
            run.size for run in runs[-count:]
        ) > step_pairs:
            self._merging = _Merge(runs[-count:])
            runs.append(self._merging)
        elif count:
            run = _Run(_merged([one.pairs for one in runs[-count:]]))
            runs[-count:] = [run] if run.size else []
        if (merge := self._merging) is not None and merge.step(step_pairs):
            self._runs = [run for run in runs if run.size and run not in merge.sources]
            self._merging, merge.sources = None, []
            if merge.size >= RELEASE_PAIRS_MIN:
                release_memory()

    def _count_to_merge(self, step_pairs: int) -> int:
        """Return how many of the last runs to merge, or 0. Beside a long merge, they must fit one step."""
        runs, size_max = self._runs, math.inf
        if self._merging is not None:
            runs, size_max = runs[runs.index(self._merging) + 1 :], step_pairs
        elif (total := sum(run.size for run in runs)) - self.size > REMOVED_SHARE_MAX * total:
            return len(runs)
        count, merged = 1, runs[-1].size if runs else 0
        for run in reversed(runs[:-1]):
            if run.size >= max(RUN_RATIO * merged, RUN_LENGTH_MIN) or merged + run.size > size_max:
                break
            count, merged = count + 1, merged + run.size
        return count if count > 1 else 0


def counts_by_queue(queues: U4) -> list[tuple[int, int]]:
    """Return each queue number with how often it occurs."""
    if not len(queues):
        return []
    if is_uniform(queues):
        return [(queues.item(0), len(queues))]
    numbers, counts = np.unique(queues, return_counts=True)
    return list(zip(numbers.tolist(), counts.tolist(), strict=True))


def _expanded(start: I8, counts: I8, count_max: float) -> I8 | None:
    return None if counts.sum() > count_max else expand_slices(start, counts)


def _found(places: list[tuple[Pairs, I8]]) -> Found:
    places = [(run, at[run.queue[at] != REMOVED]) for run, at in places]
    return Found(joined([run.take(at) for run, at in places]), places)


def _merged(runs: list[Pairs]) -> Pairs:
    order = np.concatenate([run.key for run in runs]).argsort(kind="stable")  # linear for sorted runs
    order = order[np.concatenate([run.queue for run in runs])[order] != REMOVED]
    return Pairs._make(_taken(np.concatenate(parts), order) for parts in zip(*runs, strict=True))


def _taken(column: np.ndarray, order: I8) -> np.ndarray:
    if len(order) < RUN_LENGTH_MIN or column.any():
        return column.take(order)
    return np.ndarray(
        len(order), column.dtype, bytes(8), strides=(0,)
    )  # no queue uses it: one zero, repeated
