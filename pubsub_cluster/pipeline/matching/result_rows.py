"""The columns of a matching result, and the Arrow batches in which workers return its rows."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
import pyarrow as pa

from pubsub_cluster.base.arrays import I4

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.matching.engine import BatchMatches, PartsEngine
    from pubsub_cluster.pipeline.matching.rule_metadata import RuleMetadata, SentMetadata

ID_COLUMN, ENTRY_COLUMN, REJECT_COLUMN = "event_id", "entry", "reject"
KEY_COLUMN, STATE_COLUMN, SEQUENCE_COLUMN = "key", "state", "sequence"
TALLY_COLUMN = "__psc_events"
"""In a stream's result, some rows only count events. They have the count here, and null in all else."""

PLURALS = {"handle": "handles", "id": "ids", "owner": "owners", "metadata": "metadata"}
"""The columns that describe a subscription, and the names of their arrays in a row per event."""


class ResultRows(NamedTuple):
    """Makes the rows of a result.

    Attributes
    ----------
    details : tuple of str
        The keys of `PLURALS` that the result has.
    per_event : bool
        A row for each event that has matches, instead of one for each match.
    metadata : tuple of RuleMetadata
        Of each layer.
    """

    schema: pa.Schema
    details: tuple[str, ...] = ("handle",)
    per_event: bool = False
    metadata: tuple[RuleMetadata | SentMetadata, ...] = ()

    def of_matches(
        self, engine: PartsEngine, found: BatchMatches, event_columns: Mapping[str, pa.Array]
    ) -> pa.RecordBatch:
        """Return the rows of a batch's matches; `event_columns` have one value for each of its events."""
        columns = {name: self._detail(engine, found, name) for name in self.details}
        positions = found.event
        if self.per_event:
            positions, starts = np.unique(found.event, return_index=True)
            offsets = pa.array(np.append(starts, len(found.event)), pa.int32())
            columns = {PLURALS[name]: pa.ListArray.from_arrays(offsets, one) for name, one in columns.items()}
        indices = pa.array(positions)
        return self.of_columns(columns | {name: one.take(indices) for name, one in event_columns.items()})

    def of_columns(self, columns: Mapping[str, pa.Array]) -> pa.RecordBatch:
        """Return rows that have these columns, and null in the others."""
        count = len(next(iter(columns.values())))
        arrays = [
            columns[field.name].cast(field.type) if field.name in columns else pa.nulls(count, field.type)
            for field in self.schema
        ]
        return pa.RecordBatch.from_arrays(arrays, names=self.schema.names)

    def _detail(self, engine: PartsEngine, found: BatchMatches, name: str) -> Any:
        if name == "handle":
            return pa.array(found.handle)
        if name != "metadata":
            return engine.texts(found, name)

        def metadata(part: int, rows: I4) -> pa.Array:
            handles = engine.parts[part].catalogue.columns.handle[rows].astype(np.int64)
            return self.metadata[engine.places[part].layer].of(handles)

        return engine.by_part(found, metadata)
