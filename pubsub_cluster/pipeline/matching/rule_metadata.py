"""The metadata of a generation's subscriptions, for results that include it.

Only the change files have metadata, and executors get only the parts. So the driver reads it, and it travels
with the tasks.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.pipeline.layers import Layers
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.layouts import stored_changes
from pubsub_cluster.storage.layout_folder import LayoutGeneration, map_part

if TYPE_CHECKING:
    from pyspark import Broadcast
    from pyspark.sql import SparkSession


class RuleMetadata(NamedTuple):
    """The handles that have metadata, ascending, and the JSON text of each."""

    handles: npt.NDArray[np.int64]
    texts: pa.Array

    def of(self, handles: npt.NDArray[np.int64]) -> pa.Array:
        """Return the metadata of each handle, or null."""
        if not len(self.handles):
            return pa.nulls(len(handles), pa.large_string())
        at = np.searchsorted(self.handles, handles).clip(max=len(self.handles) - 1)
        return self.texts.take(pa.array(at, mask=self.handles[at] != handles))


class SentMetadata(NamedTuple):
    """Metadata that a stream's driver does not pickle again for each micro-batch."""

    broadcast: Broadcast[RuleMetadata]

    def of(self, handles: npt.NDArray[np.int64]) -> pa.Array:
        """See `RuleMetadata.of`."""
        return self.broadcast.value.of(handles)


_latest: dict[object, RuleMetadata | SentMetadata] = {}  # a stream asks for most layers again


def read_metadata(rules: Layers, spark: SparkSession | None) -> tuple[RuleMetadata | SentMetadata, ...]:
    """Return the metadata of each layer; raises `StoreError`."""
    context, found = None if spark is None or is_connect(spark) else spark.sparkContext, {}
    for one in rules.layouts:
        if (known := _latest.get(key := (one.folder, one.facts.get("build"), context))) is None:
            read = _read(one, spark)
            known = SentMetadata(context.broadcast(read)) if context else read
        found[key] = known
    _latest.clear()
    _latest.update(found.items())
    return tuple(found.values())


def _read(generation: LayoutGeneration, spark: SparkSession | None) -> RuleMetadata:
    by_id: dict[str, bytes] = {}
    for file in stored_changes(generation, spark):
        by_id |= file.details.metadata.joined()
    names = pa.array(list(by_id), pa.large_string())
    handles, positions = [np.zeros(0, np.int64)], [np.zeros(0, np.int32)]
    for path in generation.paths if by_id else ():
        catalogue = map_part(path).catalogue
        rows = np.arange(catalogue.capacity.rows, dtype=np.int32)
        offsets, text = catalogue.subscription_ids(rows)
        ids = pa.LargeStringArray.from_buffers(len(rows), pa.py_buffer(offsets), pa.py_buffer(text))
        found = pc.index_in(ids, value_set=names).fill_null(-1).to_numpy()
        handles.append(catalogue.columns.handle[rows[found >= 0]].astype(np.int64))
        positions.append(found[found >= 0])
    distinct, first = np.unique(np.concatenate(handles), return_index=True)
    texts = pa.array(list(by_id.values()), pa.large_binary()).cast(pa.large_string())
    return RuleMetadata(distinct, texts.take(np.concatenate(positions)[first]))
