"""H-Tree: a hash table over overlapping cells of several attributes (HTREE section 3).

An attribute's domain is divided into c segments, and each two adjacent segments form a cell. A range no
wider than a segment fits in the one of these c - 1 cells whose centre is nearest its own. Cell c - 1 holds
subscriptions that do not constrain the attribute. The cells of l attributes are the digits of a bucket
number. A value lies in one or two cells (three on a boundary), and an event is checked against all buckets
formed from those cells and cell c - 1.

Wider ranges are split into pieces (section 3.3). The subscription is stored once per combination of pieces
and compared once. If that needs too many copies, its widest ranges are not indexed. `plan` chooses the
attributes, value transforms and c, and is rerun when the number of subscriptions doubles.

A search visits up to 3^l buckets and about (1 - r + 2r/c)^l of the subscriptions, where r is the fraction
that constrain an indexed attribute. Insertion computes l cells and deletion scans one bucket. Space is one
id per copy plus c^l 8-byte list heads. Unlike in the paper, rows are stored in bucket order for sequential
reads, with indexed ranges last because a candidate probably satisfies them. Supports only boxes
(`riabov.boxes`).
"""

from functools import partial
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.lists import Lists
from pubsub_cluster.papers.htree.algorithms import h_tree_kernels as kernels
from pubsub_cluster.papers.htree.algorithms.plan import Axis, TreePlan, chosen_plan, index_of
from pubsub_cluster.papers.htree.algorithms.range_core import RangeCore
from pubsub_cluster.papers.htree.algorithms.range_matcher import RangeMatcher
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, Store


class HTreeCore(RangeCore):
    """Buckets of rows.

    Parameters
    ----------
    plan : Plan, optional
        Default: chosen at each build.
    cells, levels : int, optional
        As for `chosen_plan`.

    Attributes
    ----------
    seen : int64[events, 2]
        Buckets looked at and subscriptions compared, in the last search.
    compared : int
        Numbers compared by all deletions.
    has_copies : bool
        Whether some row is in several buckets, so that a search must skip repeats.
    """

    def __init__(
        self, plan: TreePlan | None = None, cells: int | None = None, levels: int | None = None
    ) -> None:
        super().__init__()
        self._shape = cells, levels
        self._given = plan.checked() if plan else None
        self.seen = np.zeros((0, 2), np.int64)
        self.compared = 0
        self._is_warm = False
        self._plan(self._given or TreePlan((), 6))

    def _plan(self, plan: TreePlan) -> None:
        self.plan = plan.checked()
        self.index = index_of(plan)
        levels = len(plan.axes)
        self._attributes = np.array([axis.attribute for axis in plan.axes], np.int64)
        self._cells = np.zeros(levels, np.int64), np.zeros(levels, np.int64)
        self._work = (
            np.zeros((levels, 4), np.int64),
            np.zeros(levels, np.int64),
            np.zeros(levels, np.int64),
            np.zeros((4**levels, 2), np.int64),
        )
        self.lists = Lists(plan.buckets)
        self.has_copies = False
        self._distinct = np.zeros(0, np.uint8), np.zeros(0, np.int32)

    def _build(self, ranges: Ranges) -> I8:
        self._plan(self._given or chosen_plan(ranges, *self._shape))
        bucket = np.empty(ranges.rows, np.int64)
        kernels.first_buckets(ranges[:], self.index[:], self._cells, bucket)
        order = np.argsort(bucket.astype(np.int32), kind="stable")
        del bucket
        self.store = Store(ranges.taken(order, self.index.slot))
        rows = self.store.columns[:]
        kernels.count_copies(rows, 0, ranges.rows, self.index[:], self._cells, self.lists.heads)
        self.lists.lay_out()
        self._insert(0, ranges.rows)
        return order

    def _insert(self, first: int, stop: int) -> None:
        progress = np.array([first, 0, 0], np.int64)
        rows = self.store.columns[:]
        while not kernels.add_rows(rows, stop, self.index[:], self._cells, self.lists.arrays, progress):
            self.lists.grow()
        self.has_copies |= bool(progress[2] > 1)

    def _delete(self, rows: I8) -> None:
        columns = self.store.columns[:]
        self.compared += int(
            kernels.remove_rows(columns, rows, self.index[:], self._cells, self.lists.arrays)
        )

    def positions(self, values: Any) -> Any:
        """Return where events lie on the indexed attributes, float64[events, l]; -1: no value there."""
        known = values.shape[1]
        out = np.empty((len(values), len(self._attributes)))
        assert not len(self._attributes) or known > int(self._attributes.max())
        kernels.positions(values, self._attributes, self.index.line, self.index.knots, out)
        return out

    def _prepare(self, values: Any) -> Any:
        self.seen = np.zeros((len(values), 2), np.int64)
        return self.positions(values)

    def _search(self, values: Any, prepared: Any, most: int, begin: int, stops: I8, found: Any) -> int:
        data = self.store.columns[:], self.index[:], self.lists.arrays
        search = values, prepared, most, self._work, begin, stops, found, self.seen
        if not self._is_warm:  # load both kernels now, so that the first wide row causes no pause
            no_events = values, prepared, most, self._work, len(values), stops, found, self.seen
            kernels.match(data, *no_events)
            kernels.match_distinct((*data, *self._distinct), *no_events)
            self._is_warm = True
        if not self.has_copies:
            return int(kernels.match(data, *search))
        if len(self._distinct[0]) <= self.store.rows:
            size = 2 * self.store.rows
            self._distinct = np.zeros(size, np.uint8), np.zeros(size, np.int32)
        return int(kernels.match_distinct((*data, *self._distinct), *search))

    @property
    def bytes(self) -> int:
        """See `RangeCore`."""
        return self.store.bytes + self.lists.bytes


class HTree(RangeMatcher):
    """H-Tree as an `interface.Matcher`."""

    def __init__(
        self, schema: Schema = EMPTY_SCHEMA, cells: int | None = None, levels: int | None = None
    ) -> None:
        TreePlan((Axis(0),) * min(levels or 0, 64), 6 if cells is None else cells).checked()
        super().__init__("h-tree", partial(HTreeCore, None, cells, levels), schema)
