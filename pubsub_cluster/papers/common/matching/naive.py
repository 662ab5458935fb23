"""The naive matcher: evaluate every subscription on every event (LESUB, "naive").

It supports the whole language and is the reference for all other matchers.
"""

import numpy as np

from pubsub_cluster.language.expression import Expression, has_computed
from pubsub_cluster.language.reference.naive import Test, compile_expression
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.interface import (
    WHY_COMPUTED,
    Catalogue,
    Matches,
    by_event,
    refuse_handle,
)
from pubsub_cluster.protocol.batch.raw_batch import RawBatch, event_values


class Naive:
    """Direct evaluation as an `interface.Matcher`."""

    def __init__(self, schema: Schema = EMPTY_SCHEMA) -> None:
        self._schema = schema
        self._tests: dict[int, Test] = {}

    def supports(self, expression: Expression) -> str | None:
        """Refuse only what needs more than the flattened values of a batch."""
        return WHY_COMPUTED if has_computed(expression) else None

    def build(self, catalogue: Catalogue) -> None:
        """See `interface.Matcher`."""
        tests: dict[int, Test] = {}
        for handle, expression in catalogue:
            if handle in tests:
                refuse_handle(handle, True)
            tests[handle] = compile_expression(expression, self._schema)
        self._tests = tests

    def insert(self, handle: int, expression: Expression) -> None:
        """See `interface.Matcher`."""
        if handle in self._tests:
            refuse_handle(handle, True)
        self._tests[handle] = compile_expression(expression, self._schema)

    def delete(self, handle: int) -> None:
        """See `interface.Matcher`."""
        if self._tests.pop(handle, None) is None:
            refuse_handle(handle, False)

    def match(self, batch: RawBatch) -> Matches:
        """See `interface.Matcher`."""
        pairs = [
            (event, handle)
            for event in range(batch.event_count)
            if event not in batch.refused
            for values in [event_values(batch, event)]
            for handle, test in self._tests.items()
            if test(values)
        ]
        columns = np.array(pairs, np.int64).reshape(-1, 2)
        return by_event(columns[:, 0], columns[:, 1], batch.event_count)

    def memory_bytes(self) -> int:
        """Return 0: there are no arrays."""
        return 0
