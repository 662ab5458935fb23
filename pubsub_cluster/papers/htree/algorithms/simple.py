"""Simple: a linear scan of all subscriptions (HTREE section 5.1).

Values are looked up by attribute number, and a subscription is abandoned at its first failing range. There
is no index. Supports only boxes (`riabov.boxes`).
"""

from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.htree.algorithms.range_core import RangeCore
from pubsub_cluster.papers.htree.algorithms.range_kernels import scan
from pubsub_cluster.papers.htree.algorithms.range_matcher import RangeMatcher
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, Store


class SimpleCore(RangeCore):
    """A list of subscriptions."""

    is_built_for_size = False

    def _build(self, ranges: Ranges) -> I8:
        self.store = Store(ranges)
        return np.arange(ranges.rows)

    def _insert(self, first: int, stop: int) -> None:
        pass

    def _delete(self, rows: I8) -> None:
        pass

    def _search(self, values: Any, prepared: Any, most: int, begin: int, stops: I8, found: Any) -> int:
        alive = self.store.alive[: self.store.rows]
        return int(scan(self.store.columns[:], alive, values, most, begin, stops, found))

    @property
    def bytes(self) -> int:
        """See `RangeCore`."""
        return self.store.bytes


class Simple(RangeMatcher):
    """The linear scan as an `interface.Matcher`."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA) -> None:
        super().__init__("simple", SimpleCore, schema)
