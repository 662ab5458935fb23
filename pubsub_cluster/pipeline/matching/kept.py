"""The option `keep`: values of an event that are copied into its result rows.

A column of a table travels beside the attributes and keeps its type. A member of a JSON event, or a column of
a CSV file, has no declared type and is kept as text.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, TypeAlias

import pyarrow as pa
from pyspark.sql import Column, DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.positions import column_named, data_columns
from pubsub_cluster.pipeline.matching.documents import members_as_text
from pubsub_cluster.pipeline.matching.events import KEPT, Events, documents_of

Keep: TypeAlias = str | Iterable[str] | Mapping[str, str]
"""Names of columns, or a mapping from each to its name in the result."""


def kept_names(keep: Keep) -> dict[str, str]:
    """Return the option as a mapping from a column to its name in the result."""
    pairs = keep.items() if isinstance(keep, Mapping) else ((one, one) for one in _listed(keep))
    names = {}
    for source, name in pairs:
        if not isinstance(source, str) or not isinstance(name, str) or not (source and name):
            raise CallerError(
                "`keep` takes the names of columns",
                seen=repr(source if source is name else (source, name)),
                remedy='Write keep=["title"], or keep={"id": "listing_id"} to rename.',
            )
        names[source] = name
    return names


def check_keep_all(keep: Mapping[str, str], form: str) -> None:
    """Raise `CallerError` if all columns are to be kept of files that have none."""
    if "*" in keep and form == "ndjson":
        raise CallerError(
            "JSON events have no fixed columns for `keep` to take", seen="*", remedy="Name the members."
        )


def _listed(keep: Any) -> Iterable[Any]:
    return [keep] if isinstance(keep, str | Column) or not isinstance(keep, Iterable) else keep


def kept_types(
    frames: Sequence[DataFrame], keep: Iterable[str], has_documents: bool = False
) -> dict[str, T.DataType]:
    """Return the type of each kept column that the frames have. Documents may have the others."""
    types = {}
    for name in keep:
        found = {kind for frame in frames if (kind := _found(frame, name)[1]) != T.NullType()}
        if len(found) > 1:
            types[name] = _common_type(name, found)
        elif found:
            types[name] = found.pop()
        elif not has_documents and not any(name in frame.columns for frame in frames):
            raise CallerError(
                "a column to keep is missing",
                seen=name,
                limit=list(dict.fromkeys(one for frame in frames for one in data_columns(frame))),
                remedy="Name a column of the events, or a field as in seller.name.",
            )
    return types


def _common_type(name: str, found: set[T.DataType]) -> T.DataType:
    if all(isinstance(kind, T.IntegralType) for kind in found):
        return T.LongType()
    if all(isinstance(kind, T.IntegralType | T.FloatType | T.DoubleType) for kind in found):
        return T.DoubleType()
    raise CallerError(
        f"the files have different types for the column {name!r}, which is to be kept",
        seen=sorted(kind.simpleString() for kind in found),
        remedy="Match each kind of file separately, or cast the column in a DataFrame.",
    )


def with_kept(frame: DataFrame, types: Mapping[str, T.DataType]) -> DataFrame:
    """Add the struct `KEPT`, with a field for each of `types`."""
    fields = [_found(frame, name)[0].cast(kind).alias(name) for name, kind in types.items()]
    return frame.withColumn(KEPT, F.struct(*fields)) if fields else frame


def has_column(frame: DataFrame, name: str) -> bool:
    """Return whether a frame has a column, or a field of structs, with this name."""
    return name in frame.columns or _found(frame, name)[1] != T.NullType()


def kept_column(frame: DataFrame, name: str) -> Column:
    """Return such a column or field."""
    return _found(frame, name)[0]


def _found(frame: DataFrame, name: str) -> tuple[Column, T.DataType]:
    """Return the column or the field of structs that has this name, with its type; or else null."""
    path = [name] if name in frame.columns else name.split(".")
    kind: T.DataType = frame.schema
    for step in path:
        if not isinstance(kind, T.StructType) or step not in kind.names:
            return F.lit(None), T.NullType()
        kind = kind[step].dataType
    return column_named(*path), kind


def kept_values(events: Events, keep: Mapping[str, str]) -> dict[str, pa.Array]:
    """Return the kept columns by their names in the result. Those that no column holds are members."""
    values = dict(events.kept)
    members = [name for name in keep if name not in values]
    if members and events.payload.header["format"] == "json":
        values |= members_as_text(documents_of(events.payload), members)
    return {name: values[source] for source, name in keep.items() if source in values}
