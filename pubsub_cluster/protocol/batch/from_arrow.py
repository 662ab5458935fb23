"""Reads Apache Arrow columns directly from their buffers.

pyarrow is not imported here: a caller with an Arrow array has already loaded it. Numbers, booleans, strings,
timestamps and dictionaries of these stay arrays; lists, structs and maps become nested Python values
(`arrow_values`). A whole decimal is an exact integer, and any other the nearest double.
"""

import sys
from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.language.cells import Further
from pubsub_cluster.protocol.batch.arrow_values import doubles_of, json_values
from pubsub_cluster.protocol.batch.pandas_index import PandasIndex
from pubsub_cluster.protocol.batch.text_columns import Utf8Values

_VIEWS = ("string_view", "binary_view")
_EXACT_DOUBLE_MAX = 2.0**53
_KIND_NAMES = (" (as number)", " (as text)", " (as truth value)")
_READING_OF = b"pubsub_cluster.reading_of"
ENCODED_ROWS_MIN = 1_024
"""From this length, array operations encode a nested column faster than Python does."""


def is_arrow(given: Any) -> bool:
    """Return whether `given` is a pyarrow object."""
    return type(given).__module__.partition(".")[0] == "pyarrow"


def columns_of_arrow(given: Any) -> Mapping[Any, Any] | None:
    """Return the columns of an Arrow table or record batch by name, or None for a non-Arrow object.

    Raises
    ------
    EventError
        Any other Arrow object. A batch reader may be endless, and reading consumes it.
    CallerError
        Duplicate column names.
    """
    if not is_arrow(given):
        return None
    if not hasattr(given, "schema") or not hasattr(given, "columns"):
        raise EventError(
            "unsupported batch type",
            seen=type(given).__name__,
            limit="an Arrow table or record batch",
            remedy="For a reader, publish each record batch or `reader.read_all()`. Put an array in a table.",
        )
    if len(set(keys := column_keys(given.schema))) < len(keys):
        raise CallerError("two columns of the table have the same name", seen=given.schema.names)
    table = PandasIndex(given.schema, given.__len__).restored(given)
    return dict(zip(keys if table is given else column_keys(table.schema), table.columns, strict=True))


def arrow_table(columns: Mapping[str | Further, Any]) -> Any:
    """Return Arrow arrays as a table. The metadata of its field, not its name, marks a `Further` column."""
    arrow = sys.modules["pyarrow"]
    fields, taken = [], set(columns)
    for key, array in columns.items():
        name, metadata = key, None
        if isinstance(key, Further):
            name, metadata = key.name + _KIND_NAMES[key.kind], {_READING_OF: key.name}
            while name in taken:
                name = f"_{name}"
            taken.add(name)
        fields.append(arrow.field(name, array.type, metadata=metadata))
    return arrow.table(list(columns.values()), schema=arrow.schema(fields))


def column_keys(schema: Any) -> list[Any]:
    """Return the name or the `Further` of each column of an Arrow schema."""
    keys: list[Any] = schema.names
    for at, name in enumerate(keys):
        if name.endswith(_KIND_NAMES) and (of := (schema.field(at).metadata or {}).get(_READING_OF)):
            keys[at] = Further(of.decode(), _KIND_NAMES.index(name[name.rindex(" (") :]))
    return keys


def values_of_arrow(
    name: str, given: Any
) -> tuple[npt.NDArray[Any] | Utf8Values | list[Any], npt.NDArray[np.bool_] | None]:
    """Return an Arrow array's values and validity mask (None if it has no nulls).

    Parameters
    ----------
    name : str
        The column's, for errors.
    given : pyarrow.Array or pyarrow.ChunkedArray

    Raises
    ------
    CallerError
        It is not an array, or its type is unsupported.
    """
    arrow = sys.modules["pyarrow"]
    array = given.combine_chunks() if isinstance(given, arrow.ChunkedArray) else given
    if isinstance(array, arrow.ChunkedArray):  # as some versions leave an empty one
        array = arrow.concat_arrays(array.chunks) if array.num_chunks else arrow.array([], array.type)
    if not isinstance(array, arrow.Array):
        raise CallerError(
            f"column {name!r} is not an array",
            seen=type(array).__name__,
            limit="an Arrow array or chunked array",
            remedy="Pass an array for each column, or publish a single event as `[event]`.",
        )
    types = arrow.types
    if types.is_dictionary(array.type):
        if str(array.type.value_type) in _VIEWS:  # view types support little but casting
            kept = array.dictionary.cast(_without_views(array.type.value_type, arrow))
            array = arrow.DictionaryArray.from_arrays(array.indices, kept)
        array = array.dictionary_decode()
    elif str(array.type) in _VIEWS:
        array = array.cast(_without_views(array.type, arrow))
    if types.is_duration(array.type):
        raise CallerError(
            f"column {name!r} has an unsupported type",
            seen=str(array.type),
            limit="booleans, integers, floats, decimals, timestamps, dates, text, and lists of these",
            remedy="Cast it to int64 to publish it as a count of its time unit.",
        )
    valid = None if array.null_count == 0 else array.is_valid().to_numpy(zero_copy_only=False)
    kind = array.type
    if types.is_string(kind) or types.is_large_string(kind):
        try:
            array.validate(full=True)
        except arrow.ArrowInvalid:
            return json_values(array), None
        return utf8_of_arrow(array if valid is None else array.fill_null("")), valid
    if types.is_decimal(kind):
        # Arrow's own cast to double does not always round to the nearest; parsing text does.
        doubles = array.cast(arrow.string()).cast(arrow.float64()).fill_null(0).to_numpy()
        if (np.abs(doubles) < _EXACT_DOUBLE_MAX).all():
            return doubles.astype(np.int64) if kind.scale <= 0 else doubles, valid
    if types.is_floating(kind):
        return doubles_of(array), valid
    if types.is_boolean(kind) or types.is_integer(kind):
        filled = array if valid is None else array.fill_null(False if types.is_boolean(kind) else 0)
        return filled.to_numpy(zero_copy_only=False), valid
    if types.is_timestamp(kind) or types.is_date(kind):
        return array.to_numpy(zero_copy_only=False), valid  # in their own unit
    if types.is_nested(kind) and len(array) >= ENCODED_ROWS_MIN:
        from pubsub_cluster.protocol.batch.arrow_msgpack import encoded_values

        return encoded_values(array), None
    return json_values(array), None


def _without_views(kind: Any, arrow: Any) -> Any:
    return arrow.large_string() if str(kind) == "string_view" else arrow.large_binary()


def utf8_of_arrow(array: Any) -> Utf8Values:
    """Return the buffers of a string array without nulls; they are not validated."""
    large = array.cast("large_string")
    _, offset_buffer, data_buffer = large.buffers()
    first, stop = large.offset, large.offset + len(large)
    if len(large) == 0 or offset_buffer is None:
        return Utf8Values(np.zeros(len(large) + 1, np.int64), np.zeros(0, np.uint8))
    offsets = np.frombuffer(offset_buffer, np.int64)[first : stop + 1]
    data = np.zeros(0, np.uint8) if data_buffer is None else np.frombuffer(data_buffer, np.uint8)
    return Utf8Values(offsets - offsets[0], data[offsets[0] : offsets[-1]])
