"""Predicate evaluation by table lookup, with inference (TOPSS section 3.2, figure 1).

With integer constants l..u, an attribute's predicates are stored in ``array[operator][l..u]``. A value v
satisfies cells l..v-1 of ``>``, v+1..u of ``<``, v of ``=`` and all but v of ``<>``, without any
comparison.

Cost: adding, removing and finding a predicate O(1); an evaluation traverses about two widths of cells per
attribute, however few predicates they hold. Memory: 4 cells of 4 bytes per value of the domain.

Constants must be integers within +-`BOUND_MAX`, and all tables must fit in `BYTES_MAX`. A constant outside
a table's bounds at least doubles its width. Event values may be any doubles, so ``a <= 2`` cannot be stored
as ``a < 3``: ``<=`` and ``>=``, which the paper lacks, get their own slices on demand.
"""

from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8, I4, I8, U1
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions
from pubsub_cluster.papers.topss.algorithms.predicate_book import Predicates, new_book
from pubsub_cluster.papers.topss.algorithms.table_kernels import (
    BOUND_MAX,
    EMPTY,
    PAPER_SLICES,
    SLICES,
    add_all,
    evaluate,
    remove_all,
    widen_bounds,
)

BYTES_MAX = 1 << 30
FIRST_CAPACITY_MAX = 1 << 12
"""Predicate ids that a build reserves at once. Each later doubling interrupts the kernel."""
NO_TABLE = ((BOUND_MAX + 1,), (-BOUND_MAX - 1,), (0,))
"""The shape of an attribute without predicates."""


def unsupported_reason(conjunctions: Conjunctions) -> str | None:
    """Return why these constants do not fit in a table, or None if they do."""
    constant = conjunctions.constant
    bad = constant[~((np.abs(constant) <= BOUND_MAX) & (np.floor(constant) == constant))]
    if len(bad):
        return f"a table has a cell per integer within +-{BOUND_MAX:,}, none for {float(bad[0])}"
    return None


class PredicateTable(Predicates):
    """Predicates in arrays indexed by attribute, operator and constant.

    Parameters
    ----------
    bounds : int64[attributes, 2], optional
        The domains, l and u of each attribute; tables are as wide from the beginning.
    """

    def __init__(self, bounds: npt.NDArray[np.int64] | None = None) -> None:
        super().__init__()
        self._declared: I8 = np.full((3, 0 if bounds is None else len(bounds)), PAPER_SLICES)
        if bounds is not None:
            self._declared[:2] = np.transpose(bounds)
        self._lay_out(self._declared)

    @property
    def bytes(self) -> int:
        """Bytes of the tables."""
        return int(self._directory.nbytes + self._cells.nbytes)

    @property
    def cell_bytes(self) -> int:
        """Bytes of a cell."""
        return np.dtype(np.int32).itemsize

    def build(self, catalogue: Conjunctions) -> I4:
        """See `Predicates`; the tables are as wide as the declared domains and the constants demand."""
        self._lay_out(_widened(_padded(self._declared, catalogue), catalogue))
        most = min(len(self._cells), len(catalogue.attribute), FIRST_CAPACITY_MAX)
        self.book = new_book(max(most, 1))
        return self._add(catalogue)

    def add(self, more: Conjunctions) -> I4:
        """See `Predicates`."""
        before = _padded(self._shapes, more)
        wanted = _widened(before, more)
        if not np.array_equal(before, wanted):
            span = np.maximum(before[1] - before[0] + 1, 0)  # so that bounds that creep are rebuilt rarely
            wanted[0] = np.where(wanted[0] < before[0], np.maximum(wanted[0] - span, -BOUND_MAX), wanted[0])
            wanted[1] = np.where(wanted[1] > before[1], np.minimum(wanted[1] + span, BOUND_MAX), wanted[1])
            self._lay_out(wanted)
            self._put_back()
        return self._add(more)

    def _add(self, more: Conjunctions) -> I4:
        columns = more.attribute, more.comparison, more.constant
        numbers = np.empty(len(more.attribute), np.int32)
        done = add_all(self._table, self.book, *columns, numbers, 0)
        while done < len(numbers):
            self._grow()
            done = add_all(self._table, self.book, *columns, numbers, done)
        return numbers

    def remove(self, numbers: I4) -> None:
        """See `Predicates`."""
        remove_all(self._table, self.book, numbers)

    def evaluate(self, values: F8, bits: U1, counters: I8) -> None:
        """See `Predicates`."""
        evaluate(self._table, values, bits, counters)

    @property
    def _table(self) -> tuple[Any, Any]:
        return self._directory, self._cells

    def _lay_out(self, shapes: I8) -> None:
        """Make empty tables from each attribute's least constant, greatest constant and slice count."""
        (low, _, slices), (width, sizes) = shapes, checked_sizes(shapes)
        self._shapes = shapes
        self._directory: I8 = np.array((sizes.cumsum() - sizes, low, width, slices)).T.copy()
        self._cells: I4 = np.full(int(sizes.sum()), EMPTY, np.int32)

    def _put_back(self) -> None:
        """Write the numbers of all live predicates into new tables."""
        live = np.flatnonzero(self.book.references[: self.bound] > 0)
        first, low, width, _ = self._directory[self.book.attribute[live]].T
        place = self.book.constant[live].astype(np.int64) - low
        self._cells[first + np.array(SLICES)[self.book.comparison[live]] * width + place] = live


def checked_sizes(shapes: I8) -> tuple[I8, I8]:
    """Return the width and the cells of each attribute's table; raises `CallerError` if they are too many."""
    low, high, slices = shapes
    width = np.maximum(high - low + 1, 0)
    sizes = slices * width
    bytes_wanted = np.dtype(np.int32).itemsize * int(sizes.sum())
    if bytes_wanted > BYTES_MAX:
        raise CallerError(
            "the predicate tables would be too large",
            seen=f"{bytes_wanted:,} bytes",
            limit=BYTES_MAX,
            remedy="Choose ordered lists, whose size does not depend on how wide domains are.",
        )
    return width, sizes


def shapes_of(catalogue: Conjunctions) -> I8:
    """Return the shapes of the smallest tables for some predicates."""
    return _widened(_padded(np.zeros((3, 0), np.int64), catalogue), catalogue)


def _padded(shapes: I8, more: Conjunctions) -> I8:
    """Return the shapes of tables, int64[3, attributes], with a column for every attribute of `more`."""
    missing = int(more.attribute.max(initial=-1)) + 1 - shapes.shape[1]
    return np.hstack((shapes, np.tile(NO_TABLE, missing))) if missing > 0 else shapes


def _widened(shapes: I8, more: Conjunctions) -> I8:
    """Return the smallest shapes that include the given ones and have a cell for each predicate."""
    wanted = shapes.copy()
    if not widen_bounds(more.attribute, more.comparison, more.constant, wanted):
        reason = unsupported_reason(more)
        raise CallerError("a predicate does not fit in a lookup table", seen=reason, limit=BOUND_MAX)
    return wanted
