"""Judges the columns of a user's table of rules: which are read, which are missing, and which look meant."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

from pyspark.sql import DataFrame
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.pipeline.io.positions import data_columns
from pubsub_cluster.pipeline.reading.rows import FIELDS

_FIELD_COLUMNS = frozenset({*FIELDS, "dialect", "handle"})
_OWN_COLUMNS, _OWN_MARK = ("file", "error", "code"), "pubsub_cluster"
_NESTED = T.StructType | T.ArrayType | T.MapType
_LOOKALIKES = {
    "id": r"(rule|subscription|alert|search)(id|key)",
    "owner": r"(owner|user|subscriber)(id|name)?",
    "enabled": r"(is)?(enabled|disabled|active|inactive|paused|deleted)|deletedat",
    "valid_from": r"validfrom|validsince|startsat",
    "valid_until": r"validuntil|validto|expires(at|on)?|expiry|endsat",
}


def with_standard_names(table: DataFrame) -> DataFrame:
    """Rename columns such as ``VALID_UNTIL`` to lower case, since names in Spark and SQL ignore case."""
    missing = _FIELD_COLUMNS - set(table.columns)
    names = [name.lower() if name.lower() in missing else name for name in table.columns]
    return table if names == table.columns else table.toDF(*names)


def marked_as_own(rows: DataFrame) -> DataFrame:
    """Mark ``file``, ``error`` and ``code`` as a reader's. A user's columns of these names are ignored."""
    own = [name for name in _OWN_COLUMNS if name in rows.columns]
    return rows.withColumns({name: F.col(name).alias(name, metadata={_OWN_MARK: True}) for name in own})


def read_columns(table: DataFrame, *kept: str) -> DataFrame:
    """Select the fields of a subscription, the columns that are `marked_as_own`, and those to be `kept`.

    Raises
    ------
    CallerError
        There is no ``expr``, or a column has a type that cannot work.
    """
    table = with_standard_names(table)
    if "expr" not in table.columns:
        raise missing_columns(["expr"], data_columns(table))
    fields = [one for one in table.schema if one.name in _FIELD_COLUMNS or _OWN_MARK in one.metadata]
    for field in fields:
        name, kind = field.name, field.dataType
        if name == "handle" and not isinstance(kind, T.NumericType | T.NullType):
            raise CallerError(
                "the column `handle` of the rules is not a number",
                seen=kind.simpleString(),
                remedy="Drop or rename it. If it numbers the rules, cast it to BIGINT.",
            )
        if name in ("expr", "clear_when", "dialect") and isinstance(kind, _NESTED):
            raise CallerError(
                f"the column `{name}` of the rules is not text",
                seen=kind.simpleString(),
                remedy="Convert a rule in JSON form with `to_json`. If it means something else, rename it.",
            )
    return table.select(*(one.name for one in fields), *kept)


def missing_columns(names: Sequence[str], columns: Sequence[str], alternative: str = "") -> CallerError:
    """Return the error for a table that has only `columns`."""
    wanted = " and no ".join(f"`{name}`" for name in names)
    return CallerError(
        f"the table of rules has no column {wanted}; its columns are {', '.join(columns)}",
        remedy=f"Rename or add {'them' if len(names) > 1 else 'it'}.{alternative}",
    )


def lookalike_notes(columns: Sequence[str]) -> Iterator[str]:
    """Yield a warning if ignored columns seem to hold fields that the table lacks."""
    found = [
        f"`{name}` (not read as `{field}`)"
        for name in columns
        for field, pattern in _LOOKALIKES.items()
        if field not in columns and re.fullmatch(pattern, name.lower().replace("_", ""))
    ]
    if found:
        yield f"The table of rules has ignored columns: {', '.join(found)}. Convert or drop them."
