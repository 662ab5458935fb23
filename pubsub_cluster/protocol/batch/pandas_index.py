"""Gives Arrow data the index of the pandas frame that it was made of, as `from_pandas` reads a frame's.

pandas stores a named level as a column, with one exception: evenly spaced integers are only described in the
schema's metadata. A level that has no name, or that of a column, is stored under a made-up name.
"""

import sys
from collections.abc import Callable
from typing import Annotated, Any

import msgspec
import numpy as np

from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN

_MADE_UP = "__index_level_"
_Int64 = Annotated[int, msgspec.Meta(ge=INT64_MIN, le=INT64_MAX)]


class _Range(msgspec.Struct):
    name: Any
    start: _Int64
    stop: _Int64
    step: _Int64


class _Metadata(msgspec.Struct):
    index_columns: list[str | _Range]


class PandasIndex:
    """The index that an Arrow schema describes, for the consecutive batches of one table.

    `count_rows` counts the rows of the whole table. The metadata outlives a filter, so like pandas, this
    ignores a range of another length. Without a count, as in a stream, rows beyond the range get no value.
    """

    def __init__(self, schema: Any, count_rows: Callable[[], int] | None) -> None:
        self._unnamed: list[str] = []
        self._ranges: dict[str, range] = {}  # what is left of them
        if (stored := (schema.metadata or {}).get(b"pandas")) is None:
            return
        try:
            for level in msgspec.json.decode(stored, type=_Metadata).index_columns:
                if isinstance(level, str):
                    if level.startswith(_MADE_UP):
                        self._unnamed.append(level)
                elif level.name not in (None, "") and str(level.name) not in schema.names:
                    values = range(level.start, level.stop, level.step)
                    if count_rows is None or len(values) == count_rows():
                        self._ranges[str(level.name)] = values
        except ValueError, OverflowError:
            pass  # the columns can be read without it

    def restored(self, batch: Any) -> Any:
        """Return the next table or record batch with a column for each named level, and for no other."""
        if self._unnamed:
            batch = batch.select(
                [at for at, name in enumerate(batch.schema.names) if name not in self._unnamed]
            )
        for name, values in self._ranges.items():
            own, self._ranges[name] = values[: len(batch)], values[len(batch) :]
            at = np.arange(len(batch))
            column = sys.modules["pyarrow"].array(own.start + own.step * at, mask=at >= len(own))
            batch = batch.append_column(name, column)
        return batch
