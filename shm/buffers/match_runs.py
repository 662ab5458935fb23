"""The matches of a batch as *runs*, which name a row once for consecutive events of a key that it matches.

A price tick matches thousands of thresholds, and nearly the same ones as the tick before. So the events of a
batch are sorted into *chains*: those with one key and the same attributes, in the order of their arrival. A
run is a row and a stretch of one chain. Runs with the same stretch form a *block*.

Most runs are also the same as in the batch before. So the largest block of a chain is a *base*, which a
worker keeps unchanged over many batches, and from which it *drops* the rows that do not match the whole
chain. A base has a random *token*, under which its reader may remember what it has derived from the rows.

A worker appends the runs to its result (`results`) as a *trailer*, which is a list of integer arrays.
"""

from collections.abc import Iterator, Sequence
from itertools import accumulate, chain, pairwise
from typing import NamedTuple

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import I4, I8, U8, expand_slices
from pubsub_cluster.base.grouping import is_among, lengths_of
from pubsub_cluster.shm.catalogue.rows import HANDLE_BITS


class MatchRuns(NamedTuple):
    """All matches of n events, in b blocks. A *position* is an index into `order`.

    Attributes
    ----------
    order : int64[n]
        The events, one chain after another.
    shapes : int64[n]
        By event. Events with equal numbers have the same kinds of value in the attributes that rules read.
    start, stop : int64[b]
        The positions of each block's stretch.
    bounds : int64[b + 1]
        Block i has the runs from ``bounds[i]`` up to ``bounds[i + 1]``.
    dropped : int64[]
        The runs of bases that do not count, ascending.
    rows : int32[runs]
    tokens : int64[bases]
        The bases are the first blocks.
    """

    order: I8
    shapes: I8
    start: I8
    stop: I8
    bounds: I8
    dropped: I8
    rows: I4
    tokens: I8

    @classmethod
    def of_matches(cls, offsets: I8, rows: I4) -> MatchRuns:
        """Return plain matches as runs of one event each."""
        events = np.arange(len(offsets) - 1)
        return cls(events, events, events, events + 1, offsets, events[:0], rows, events[:0])

    @classmethod
    def of_trailer(cls, arrays: Sequence[I4]) -> MatchRuns:
        """Return the runs whose fields a worker has written."""
        return cls._make(
            [*[one.astype(np.int64) for one in arrays[:-2]], arrays[-2], arrays[-1].copy().view(np.int64)]
        )

    def blocks_of(self, runs: I8) -> I8:
        """Return the block of each of some runs."""
        return self.bounds[1:].searchsorted(runs, "right")

    def bases(self) -> Iterator[tuple[int, int, I4]]:
        """Yield the token, the first run and the rows of each base."""
        bounds = self.bounds[: len(self.tokens) + 1].tolist()
        for token, first, stop in zip(self.tokens.tolist(), bounds, bounds[1:], strict=False):
            yield token, first, self.rows[first:stop]

    def lengths(self, first: int, stop: int) -> I8:
        """Return how many events each of some consecutive runs has, even if it is dropped."""
        return (self.stop - self.start).repeat(lengths_of(self.bounds.clip(first, stop)))

    def take(self, runs: I8 | None = None) -> MatchRuns:
        """Return all runs or some ascending ones, without bases. Blocks may become empty."""
        if runs is None and not len(self.dropped):
            return self._replace(tokens=self.tokens[:0])
        runs = np.arange(len(self.rows)) if runs is None else runs
        runs, none = runs[~is_among(runs.view(np.uint64), self.dropped.view(np.uint64))], self.dropped[:0]
        return MatchRuns(*self[:4], runs.searchsorted(self.bounds), none, self.rows[runs], none)

    def counts(self) -> I8:
        """Return how many matches each event has."""
        sizes = lengths_of(self.bounds - self.dropped.searchsorted(self.bounds))
        size, counts = len(self.order) + 1, np.empty(len(self.order), np.int64)
        steps = np.bincount(self.start, sizes, size) - np.bincount(self.stop, sizes, size)
        counts[self.order] = steps.cumsum()[:-1]
        return counts

    def of_events(self, is_kept: npt.NDArray[np.bool_]) -> MatchRuns:
        """Return the runs of some events, which are numbered anew."""
        if is_kept.all():
            return self
        before = np.append(0, is_kept[self.order].cumsum())
        start, stop = before[self.start], before[self.stop]
        blocks, order = (start < stop).nonzero()[0], self.order[is_kept[self.order]]
        runs = expand_slices(self.bounds[blocks], sizes := lengths_of(self.bounds)[blocks])
        return MatchRuns(
            order=(is_kept.cumsum() - 1)[order],
            shapes=self.shapes[is_kept],
            start=start[blocks],
            stop=stop[blocks],
            bounds=np.append(0, sizes.cumsum()),
            dropped=runs.searchsorted(self.dropped[(start < stop)[self.blocks_of(self.dropped)]]),
            rows=self.rows[runs],
            tokens=self.tokens[blocks[blocks < len(self.tokens)]],
        )

    def between(self, first: int, stop: int) -> MatchRuns:
        """Do `of_events` for consecutive events."""
        is_kept = np.zeros(len(self.order), np.bool_)
        is_kept[first:stop] = True
        return self.of_events(is_kept)

    def matches(self, handles: U8) -> tuple[I8, I4]:
        """Return the offsets and rows of the matches, one by one. `handles` is the catalogue's column."""
        runs = self.take()
        lengths = runs.lengths(0, len(runs.rows))
        rows = runs.rows.repeat(lengths)
        positions = expand_slices(runs.start.repeat(lengths_of(runs.bounds)), lengths)
        offsets, order = self.listed(positions, handles.take(rows))
        return offsets, rows[order]

    def rows_of(self, event: int, handles: U8) -> I4:
        """Return the matches of one event, by handle."""
        return self.between(event, event + 1).matches(handles)[1]

    def listed(self, positions: I8, handles: U8) -> tuple[I8, I8]:
        """Return the offsets of some matches by event, and the order that sorts each event's by handle."""
        events = self.order[positions]
        offsets = np.append(0, np.bincount(events, minlength=len(self.order)).cumsum())
        return offsets, (events.view(np.uint64) << np.uint64(HANDLE_BITS) | handles).argsort()


def trailer_of(arrays: Sequence[Sequence[npt.NDArray[np.integer]]]) -> bytes:
    """Return arrays that are given in parts as 32-bit integers, followed by their lengths and number."""
    ends = np.array([*[sum(map(len, parts)) for parts in arrays], len(arrays)])
    return np.concatenate([*chain(*arrays), ends], dtype=np.int32, casting="unsafe").tobytes()


def arrays_in(result: bytes) -> list[I4]:
    """Return read-only views of the arrays in the trailer of a result."""
    words = np.frombuffer(result, np.int32)
    lengths = words[-1 - words.item(-1) : -1].tolist()
    first = len(words) - 1 - len(lengths) - sum(lengths)
    return [words[start:stop] for start, stop in pairwise(accumulate(lengths, initial=first))]
