"""Adapt a `RangeCore` to `interface.Matcher`; ranges are the sides of boxes (`riabov.boxes`)."""

from collections.abc import Callable, Mapping
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.row_matcher import RowMatcher
from pubsub_cluster.papers.htree.algorithms.range_core import RangeCore
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, grown
from pubsub_cluster.papers.riabov.algorithms.boxes import NO_VALUE, boxes_of, unsupported_reason


class RangeMatcher(RowMatcher):
    """Matches subscriptions that convert to boxes, with one row per box.

    Parameters
    ----------
    name : str
        Used in error messages.
    make_core : callable
    schema : Schema
    """

    def __init__(self, name: str, make_core: Callable[[], RangeCore], schema: Schema = EMPTY_SCHEMA) -> None:
        super().__init__(name, NO_VALUE, schema)
        self._make_core = make_core
        self._build({})

    def supports(self, expression: Expression) -> str | None:
        """See `interface.Matcher`."""
        return unsupported_reason(expression, self._schema)

    def memory_bytes(self) -> int:
        """See `interface.Matcher`."""
        return self.core.bytes + int(self._owner.nbytes)

    def _insert(self, handle: int, expression: Expression) -> None:
        ranges, owner = self._columns({handle: expression})
        first = self.core.insert(ranges)
        self._own(np.arange(first, first + len(owner)), owner)
        self._renew()

    def _delete(self, handle: int) -> None:
        rows = self._rows.pop(handle, [])
        self.core.delete(np.array(rows, np.int64))
        self._renew()

    def _search(self, values: F8) -> tuple[I8, I8]:
        event, row = self.core.match(values).pairs()
        return event, self._owner[row]

    def _build(self, expressions: Mapping[int, Expression]) -> None:
        ranges, owner = self._columns(expressions)
        self.core = self._make_core()
        self._fill(ranges, owner)

    def _fill(self, ranges: Ranges, owner: I8) -> None:
        order = self.core.build(ranges)
        self._owner = np.zeros(0, np.int64)
        self._rows: dict[int, list[int]] = {}
        self._own(np.arange(len(owner)), owner[order])

    def _own(self, rows: I8, owner: I8) -> None:
        """Record the owners of rows."""
        self._owner = grown(self._owner, self.core.store.rows)
        self._owner[rows] = owner
        for row, mine in zip(rows.tolist(), owner.tolist(), strict=True):
            self._rows.setdefault(mine, []).append(row)

    def _renew(self) -> None:
        """Rebuild the core if it is stale."""
        if self.core.is_stale:
            rows, ranges = self.core.store.live()
            self._fill(ranges, self._owner[rows])

    def _columns(self, expressions: Mapping[int, Expression]) -> tuple[Ranges, I8]:
        """Return the rows of subscriptions and their owners."""
        boxes: list[dict[int, tuple[float, float]]] = []
        owner: list[int] = []
        for handle, expression in expressions.items():
            found = boxes_of(expression, self._dimensions, self._schema)
            boxes += found
            owner += [handle] * len(found)
        sides: list[Any] = [(dimension, *ends) for box in boxes for dimension, ends in box.items()]
        attribute, lo, hi = zip(*sides, strict=True) if sides else ((), (), ())
        stops = np.concatenate(([0], np.cumsum([len(box) for box in boxes], dtype=np.int64)))
        return (
            Ranges(
                stops.astype(np.int64),
                np.array(attribute, np.int32),
                np.array(lo, np.float64),
                np.array(hi, np.float64),
            ),
            np.array(owner, np.int64),
        )
