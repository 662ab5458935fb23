"""Support for tests of the matching core: batches and catalogues made from plain Python values.

`raw_batch` builds the arrays of a decoded batch without the decoder, so that a failing test here points at
the matching core. `Case` keeps a catalogue in private memory together with the expressions it was made
from.
"""

import itertools
from collections.abc import Mapping, Sequence

import numpy as np

from pubsub_cluster.base.limits import DEFAULT_LIMITS, INT64_MAX, INT64_MIN, Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.language.syntax.json_form import expression_from_json
from pubsub_cluster.language.values import is_wide, nearest_float, number_key
from pubsub_cluster.protocol.batch.raw_batch import (
    AttributeEntries,
    BooleanEntries,
    NumberEntries,
    RawBatch,
    TextEntries,
    WideInteger,
)
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.workers.matching.engine import MatchResult


def raw_batch(events: Sequence[Mapping[str, tuple[object, ...]]]) -> RawBatch:
    """Return the decoded batch of canonical events (attribute -> values)."""
    found: dict[str, tuple[list, list, list]] = {}
    wide: dict[str, list[WideInteger]] = {}
    data = bytearray()
    for event_idx, event in enumerate(events):
        for name, values in event.items():
            numbers, texts, booleans = found.setdefault(name, ([], [], []))
            for value in values:
                if isinstance(value, bool):
                    booleans.append((event_idx, value))
                elif isinstance(value, str):
                    start = len(data)
                    data += value.encode()
                    texts.append((event_idx, start, len(data)))
                elif is_wide(value):
                    position = sum(row[0] == event_idx for row in numbers)
                    wide.setdefault(name, []).append(WideInteger(event_idx, position, value))
                    numbers.append((event_idx, *number_key(nearest_float(value))))
                else:
                    numbers.append((event_idx, *number_key(value)))
    heap = np.frombuffer(bytes(data), np.uint8)
    attributes = {name: _entries(heap, *lists) for name, lists in found.items()}
    return RawBatch(len(events), attributes, {}, wide or None)


def _entries(heap: np.ndarray, numbers: list, texts: list, booleans: list) -> AttributeEntries:
    def column(rows: list, at: int, dtype: type) -> np.ndarray:
        return np.array([row[at] for row in rows], dtype)

    return AttributeEntries(
        NumberEntries(*(column(numbers, i, t) for i, t in enumerate((np.int32, np.int64, np.float64))))
        if numbers
        else None,
        TextEntries(*(column(texts, i, t) for i, t in enumerate((np.int32, np.int64, np.int64))), heap)
        if texts
        else None,
        BooleanEntries(column(booleans, 0, np.int32), column(booleans, 1, np.uint8)) if booleans else None,
    )


class Case:
    """A catalogue of subscriptions given as trees or JSON objects; row i is the i-th of them."""

    def __init__(
        self,
        expressions: Sequence[object],
        schema: Schema = EMPTY_SCHEMA,
        limits: Limits = DEFAULT_LIMITS,
        row_count_max: int = 16_384,
    ) -> None:
        self.schema = schema
        self.limits = limits
        self.writer = CatalogueWriter.in_memory(row_count_max)
        self.reader = CatalogueReader.of(self.writer)
        self.add(expressions)

    def add(self, expressions: Sequence[object]) -> None:
        """Append subscriptions; handles count from 1."""
        for expression in expressions:
            tree = expression_from_json(expression) if isinstance(expression, dict) else expression
            handle = self.writer.counts().rows + 1
            form = normalise(tree, self.schema, self.limits)
            self.writer.append(handle, f"s{handle}", None, form, INT64_MIN, INT64_MAX)


def rows_of_events(result: MatchResult) -> list[list[int]]:
    """Return the sorted catalogue rows of every event, repeats kept."""
    ends = result.event_offsets.tolist()
    rows = result.rows.tolist()
    return [sorted(rows[first:stop]) for first, stop in itertools.pairwise(ends)]
