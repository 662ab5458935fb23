"""Checks the columns of a user's table of rules, and converts it to the standard form (`rows.COLUMNS`).

The ids of rows that have none are digests of this form, so any change to it renames them.
"""

import math
import re
from collections.abc import Iterable, Iterator, Sequence
from decimal import Decimal
from functools import partial
from typing import Any

import pyarrow as pa
from pyspark.sql import Column, DataFrame, Window
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError, ExpressionError
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.record import WINDOW_KEYS, record_of, standard_item
from pubsub_cluster.pipeline.io.positions import data_columns
from pubsub_cluster.pipeline.reading.rows import CELL_KEY, COLUMNS, FIELDS
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.rules.enabled_column import EMPTY_CELLS
from pubsub_cluster.readers.truth_values import TRUTH_VALUES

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
SPARK_TYPES = {pa.string(): "string", pa.int64(): "long", pa.bool_(): "boolean"}
_BOUND_COLUMNS = {name: COLUMNS[name] for name in (*WINDOW_KEYS, "error", "code")}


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


def spark_schema(columns: dict[str, pa.DataType]) -> str:
    """Return the declaration of some columns for Spark."""
    return ", ".join(f"{name} {SPARK_TYPES[kind]}" for name, kind in columns.items())


def standard_rows(subscriptions: DataFrame) -> DataFrame:
    """Return exactly `COLUMNS`; a duplicated handle is kept only on its first row."""
    table = standard_table(read_columns(subscriptions))
    rows = table.select(
        [
            name if name in table.columns else F.lit(None).cast(SPARK_TYPES[kind]).alias(name)
            for name, kind in COLUMNS.items()
        ]
    )
    if "handle" not in table.columns:
        return rows
    again = F.row_number().over(Window.partitionBy("handle").orderBy("id", "expr")) > 1
    return rows.withColumn("handle", F.when(again, F.lit(None)).otherwise(F.col("handle")))


def standard_table(
    table: DataFrame, dialect: str | None = None, date_formats: Sequence[str] = ()
) -> DataFrame:
    """Convert the `read_columns` of a table. A row with an invalid cell gets ``error`` and ``code``."""
    types = {field.name: field.dataType for field in table.schema}
    if isinstance(types.get("metadata"), T.StructType | T.MapType):
        table = table.withColumn("metadata", F.to_json("metadata", {"ignoreNullFields": "false"}))
    if isinstance(types.get("queue"), T.ArrayType):
        table = table.withColumn("queue", F.to_json("queue"))
    table = with_dialect(table, dialect)
    if not isinstance(enabled := types.get("enabled", T.BooleanType()), T.BooleanType):
        table = _with_boolean_enabled(table, isinstance(enabled, T.DecimalType))
    if not all(isinstance(types.get(key, T.NullType()), T.IntegralType | T.NullType) for key in WINDOW_KEYS):
        table = _with_integer_bounds(table, date_formats)
    known = [name for name in table.columns if name in COLUMNS]
    return table.withColumns({name: F.col(name).cast(SPARK_TYPES[COLUMNS[name]]) for name in known})


def with_owners(table: DataFrame, owner: str | None, owner_from_id: bool) -> DataFrame:
    """Give each rule that names no owner its id as owner, if that is asked for, or else `owner`."""
    if owner_from_id and "id" in table.columns:
        default = F.col("id").cast("string")
    elif owner is not None:
        default = F.lit(owner)
    else:
        return table
    named = F.col("owner").cast("string") if "owner" in table.columns else F.lit(None)
    return table.withColumn("owner", F.coalesce(named, default))


def with_dialect(table: DataFrame, default: str | None = None) -> DataFrame:
    """Wrap each ``expr`` and ``clear_when`` in the dialect that its row names, or else in `default`."""
    if "expr" not in table.columns or (default is None and "dialect" not in table.columns):
        return table
    named = (
        F.nullif(F.col("dialect").cast("string"), F.lit("")) if "dialect" in table.columns else F.lit(None)
    )
    dialect = F.coalesce(named, F.lit(default))
    if "clear_when" in table.columns:
        text = F.col("clear_when").cast("string")
        table = table.withColumn("clear_when", F.when(text.rlike(r"\S"), _wrapped(text, dialect)))
    return table.withColumn("expr", _wrapped(F.col("expr"), dialect)).drop("dialect")


def _wrapped(text: Column, dialect: Column) -> Column:
    wrapped = F.to_json(F.struct(dialect.alias("dialect"), text.alias("filter")))
    may_be_json = (dialect == "search") & text.rlike(r"^\s*\{") & text.contains('"text"')
    wrapped = F.when(may_be_json, F.to_json(F.struct(text.alias(CELL_KEY)))).otherwise(wrapped)
    is_bare = dialect.isNotNull() & ~text.startswith('{"dialect":"')
    return F.when(is_bare, wrapped).otherwise(text)


def _with_boolean_enabled(table: DataFrame, is_decimal: bool) -> DataFrame:
    """Read ``enabled`` as `load` does. Spark's cast would turn a misspelt false into null."""
    cell = F.col("enabled").cast("double") if is_decimal else F.col("enabled")  # a zero may be written 0E-10
    word = F.lower(F.trim(cell.cast("string")))
    is_other = ~word.isin(*TRUTH_VALUES, *EMPTY_CELLS)
    for name, text in (("error", "`enabled` must be true or false"), ("code", ExpressionError.code)):
        earlier = F.col(name) if name in table.columns else F.lit(None)
        table = table.withColumn(name, F.when(is_other, text).otherwise(earlier))
    is_true = word.isin([one for one, meant in TRUTH_VALUES.items() if meant])
    return table.withColumn("enabled", F.when(~word.isin(*EMPTY_CELLS), is_true))


def _with_integer_bounds(table: DataFrame, date_formats: Sequence[str]) -> DataFrame:
    """A plain cast would turn a timestamp into seconds, and text into null, which means unbounded."""
    kept = [field for field in table.schema if field.name not in _BOUND_COLUMNS]
    added = [T.StructField(key, T.LongType()) for key in WINDOW_KEYS]
    added += [T.StructField(name, T.StringType()) for name in ("error", "code")]
    return table.mapInArrow(partial(_convert_bounds, date_formats), T.StructType([*kept, *added]))


def _convert_bounds(formats: Sequence[str], batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    dates = DateReader(formats)
    for batch in batches:
        given = [_values(batch, name) for name in _BOUND_COLUMNS]
        rows = list(map(partial(_converted, dates), *given))
        columns = {name: batch.column(name) for name in batch.schema.names if name not in _BOUND_COLUMNS}
        for at, (name, kind) in enumerate(_BOUND_COLUMNS.items()):
            columns[name] = pa.array([row[at] for row in rows], kind)
        yield pa.RecordBatch.from_pydict(columns)


def _values(batch: pa.RecordBatch, name: str) -> list[Any]:
    """Return a column as Python values. A timestamp becomes microseconds; one without a zone is in UTC."""
    column = batch.column(name) if name in batch.schema.names else pa.nulls(len(batch))
    if pa.types.is_timestamp(column.type):
        column = column.cast(pa.timestamp("us", column.type.tz), safe=False).cast(pa.int64())
    return list(column.to_pylist())


def _converted(
    dates: DateReader, valid_from: Any, valid_until: Any, error: str | None, code: str | None
) -> tuple[int | None, int | None, str | None, str | None]:
    try:
        bounds = {"valid_from": _bound(valid_from, dates), "valid_until": _bound(valid_until, dates)}
        record = record_of(standard_item(bounds), DEFAULT_LIMITS)
    except CallerError as refusal:
        return None, None, error or str(refusal), code or refusal.code
    return record.valid_from, record.valid_until, error, code


def _bound(cell: Any, dates: DateReader) -> Any:
    """Undo what tables do to a bound. For example, pandas stores integers with gaps as floats and NaN."""
    if isinstance(cell, str):
        return dates.iso(cell) or cell.strip() or None
    if isinstance(cell, float | Decimal) and not math.isinf(cell):
        return None if math.isnan(cell) else int(cell)
    return cell
