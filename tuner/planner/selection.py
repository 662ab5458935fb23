"""The greedy loop of RR-4089, section 3.2.3: add the table with the best benefit per byte, and repeat.

The tuner (`greedy`) and the report's static matcher (`papers.rr4089.algorithms.static`) each supply the
candidates (GA) and the cost model of their own data structure.
"""

import heapq
import itertools
from abc import ABC, abstractmethod
from typing import Any, NamedTuple, Protocol

import numpy as np

LOOKS_MAX = 12
"""If GA is large, the best of this many re-evaluations is added; many candidates are alike."""

EVALUATIONS_MAX = 10_000
"""Tables that are valued where GA is large; the queue is in order, so its rest is worth little."""

TABLES_MAX = 1_024


class TableValue(NamedTuple):
    """Benefit (nanoseconds per event) and added bytes of a table."""

    benefit: float
    added_bytes: float

    @property
    def per_space(self) -> float:
        """Benefit per byte: 0 without benefit, infinite if no space is added (RR-4089, section 3.2.2)."""
        if self.benefit <= 0.0:
            return 0.0
        return np.inf if self.added_bytes <= 0.0 else self.benefit / self.added_bytes


class Evaluated(Protocol):
    """A candidate table, ready to be installed."""

    @property
    def schema(self) -> Any:
        """The table's key."""


class Selection[Key: tuple[Any, ...], Table: Evaluated](ABC):
    """A lazily re-evaluated queue of candidates, and the tables chosen from it within `max_bytes`."""

    def __init__(self, max_bytes: float) -> None:
        self._max_bytes = max_bytes
        self._queue: list[tuple[float, float, int, int, Key]] = []
        self._number = itertools.count()
        self._nearly = 1.0  # below 1, a candidate with this share of the best value is good enough
        self._taken: set[Key] = set()
        self.evaluated_count = 0
        self.size_bytes = 0.0
        self.chosen: list[Table] = []

    @abstractmethod
    def evaluate(self, schema: Key) -> tuple[TableValue, Table] | None:
        """Evaluate adding a table; None if nothing fits it."""

    @abstractmethod
    def _install(self, table: Table) -> None:
        """Move the subscriptions that benefit into a new table."""

    def _push(self, value: TableValue, schema: Key, stamp: int) -> None:
        """Queue a schema; `stamp`: how many tables there were when it was valued, -1 for an estimate."""
        if value.benefit > 0.0:
            item = (-value.per_space, -value.benefit, next(self._number), stamp, schema)
            heapq.heappush(self._queue, item)

    def _add_all(self) -> int:
        """Add the best table until none is left; return how many were added."""
        added = looked_at = 0
        best: tuple[float, float, Key] | None = None
        while self._queue and len(self.chosen) < TABLES_MAX:
            if self._nearly < 1.0 and self.evaluated_count >= EVALUATIONS_MAX:
                break
            _, _, _, stamp, schema = heapq.heappop(self._queue)
            if schema in self._taken or (found := self.evaluate(schema)) is None:
                continue
            value, table = found
            if stamp < len(self.chosen) and not self._is_first(value):
                self._push(value, schema, len(self.chosen))
                best = max(best or (0.0, 0.0, schema), (value.per_space, value.benefit, schema))
                looked_at += 1
                if self._nearly == 1.0 or looked_at < LOOKS_MAX or best[0] <= 0.0:
                    continue
                renewed = self.evaluate(best[2])
                if renewed is None:
                    continue
                value, table = renewed
            if self._add(value, table):
                added, looked_at, best = added + 1, 0, None
        return added

    def _add(self, value: TableValue, table: Table) -> bool:
        """Add a table if it has a benefit and fits."""
        self._taken.add(table.schema)
        if value.benefit <= 0.0 or self.size_bytes + value.added_bytes > self._max_bytes:
            return False
        self._install(table)
        self.chosen.append(table)
        self.size_bytes += value.added_bytes
        return True

    def _is_first(self, value: TableValue) -> bool:
        """Return whether a value is as good as any that the queue may still hold."""
        if value.benefit <= 0.0 or not self._queue:
            return value.benefit > 0.0
        per_space, benefit = -self._queue[0][0], -self._queue[0][1]
        if value.per_space == per_space:
            return value.benefit >= self._nearly * benefit
        return value.per_space > self._nearly * per_space
