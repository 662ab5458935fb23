"""Tama: counting over ranges decomposed into 13 levels of successively finer cells.

HTREE section 5.1 uses Tama as a baseline without specifying it, so the details are ours. A range is rounded
outwards to level-13 cells and covered by the fewest cells of levels 0 to 13, each of which lists the
subscription. A value lies in one cell per level. The entries of those lists are counted, and a subscription
with one hit per range is a candidate. The last layer is an array rather than the paper's hash map, which is
faster and has no collisions.

Rounding causes false positives. This implementation verifies candidates, so its results are exact;
`TamaCore.seen` counts the false positives for the paper's figures.

A search costs one increment per satisfied range plus a scan of all counters. Insertion appends to about ten
lists per range, and deletion searches them. List heads take 131 KB per attribute. Supports only boxes
(`riabov.boxes`) of up to 65,534 ranges.
"""

import itertools
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.lists import Lists
from pubsub_cluster.papers.htree.algorithms import tama_kernels as kernels
from pubsub_cluster.papers.htree.algorithms.range_core import RangeCore
from pubsub_cluster.papers.htree.algorithms.range_matcher import RangeMatcher
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, Store, grown
from pubsub_cluster.papers.htree.algorithms.tama_kernels import GONE, LEAVES, LEVELS, NODES


def domain_line(low: float, high: float) -> F8:
    """Return the line of an attribute: where its cells are (see `tama_kernels`)."""
    half = np.float64(0.5 * high - 0.5 * low)
    with np.errstate(over="ignore", divide="ignore"):
        factor = LEAVES / half
    return np.array([low, high, factor if np.isfinite(factor) else 0.0])


class TamaCore(RangeCore):
    """Lists of rows by attribute and cell.

    Parameters
    ----------
    domain : (float, float), optional
        Of all attributes; by default that of each attribute's finite ends at the build.

    Attributes
    ----------
    seen : int64[events, 3]
        Of the last search: counts, rows with a count, rows that were candidates but do not match.
    compared : int
        Numbers compared by all deletions.
    pieces : int
        Numbers stored by the build.
    """

    def __init__(self, domain: tuple[float, float] | None = None) -> None:
        super().__init__()
        self._domain = domain
        self._line = np.zeros((0, 3))
        self._work = np.zeros(2 * LEVELS + 2, np.int64)
        self.lists = Lists(0)
        self._size = np.zeros(0, np.uint16)
        self._counter = np.zeros(0, np.uint16)
        self.seen = np.zeros((0, 3), np.int64)
        self.compared = 0
        self.pieces = 0

    def _build(self, ranges: Ranges) -> I8:
        self.store = Store(ranges)
        self._line = np.zeros((0, 3))
        self.lists = Lists(0)
        self._widen(ranges)
        self._sizes(0, ranges.rows)
        self._fill(ranges)
        return np.arange(ranges.rows)

    def _fill(self, ranges: Ranges) -> None:
        """Count, lay out and fill the lists, attribute by attribute."""
        attributes = len(self._line)
        used = int(ranges.stops[-1])
        owner = np.empty(used, np.int32)
        low, high = np.empty(used, np.int16), np.empty(used, np.int16)
        ends = np.cumsum(np.bincount(ranges.attribute[:used], minlength=attributes))
        place = np.concatenate((np.zeros(1, np.int64), ends[:-1]))[:attributes]
        kernels.split(ranges[:], self._line, place, owner, low, high)
        parts = [slice(*bounds) for bounds in itertools.pairwise([0, *ends.tolist()])]
        mine = [self.lists.heads[NODES * at : NODES * (at + 1)] for at in range(attributes)]
        self.pieces = sum(
            int(kernels.count_pieces(low[part], high[part], self._work, heads))
            for part, heads in zip(parts, mine, strict=True)
        )
        self.lists.lay_out()
        for part, heads in zip(parts, mine, strict=True):
            kernels.fill(owner[part], low[part], high[part], self._work, heads, self.lists.pool)

    def _insert(self, first: int, stop: int) -> None:
        columns = self.store.columns
        used = slice(int(columns.stops[first]), int(columns.stops[stop]))
        new = Ranges(columns.stops[:1], columns.attribute[used], columns.lo[used], columns.hi[used])
        self._widen(new)
        self._sizes(first, stop)
        self._push(first, stop)

    def _delete(self, rows: I8) -> None:
        columns = self.store.columns[:]
        self.compared += int(kernels.remove_rows(columns, rows, self._line, self._work, self.lists.arrays))
        self._size[rows] = GONE

    def _push(self, first: int, stop: int) -> None:
        progress = np.array([first, 0, 0], np.int64)
        rows = self.store.columns[:]
        while not kernels.add_rows(rows, stop, self._line, self._work, self.lists.arrays, progress):
            self.lists.grow()

    def _widen(self, ranges: Ranges) -> None:
        """Add lists for new attributes, taking their domains from these ranges."""
        known = len(self._line)
        count = 1 + int(ranges.attribute.max(initial=-1))
        if count <= known:
            return
        lines = [domain_line(*(self._domain or (0.0, 0.0)))] * (count - known)
        if self._domain is None:
            for attribute in range(known, count):
                is_mine = ranges.attribute == attribute
                ends = np.concatenate((ranges.lo[is_mine], ranges.hi[is_mine]))
                ends = ends[np.abs(ends) < np.finfo(np.float64).max]
                if len(ends):
                    lines[attribute - known] = domain_line(float(ends.min()), float(ends.max()))
        self._line = np.concatenate((self._line, np.array(lines)))
        self.lists.widen(max(count, known + known // 2) * NODES)

    def _sizes(self, first: int, stop: int) -> None:
        self._size, self._counter = grown(self._size, stop), grown(self._counter, stop)
        self._size[first:stop] = np.diff(self.store.columns.stops[first : stop + 1])

    def _search(self, values: Any, prepared: Any, most: int, begin: int, stops: I8, found: Any) -> int:
        if begin == 0:
            self.seen = np.zeros((len(values), 3), np.int64)
        rows = self.store.rows
        data = self.store.columns[:], self._line, self.lists.arrays
        size, counter = self._size[:rows], self._counter[:rows]
        return int(kernels.match(data, values, size, counter, most, begin, stops, found, self.seen))

    @property
    def bytes(self) -> int:
        """See `RangeCore`."""
        sizes = int(self._size.nbytes + self._counter.nbytes + self._line.nbytes)
        return self.store.bytes + self.lists.bytes + sizes


class Tama(RangeMatcher):
    """Tama as an `interface.Matcher`."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA) -> None:
        super().__init__("tama", TamaCore, schema)
