"""DataFrame transforms that map raw columns to attributes and validate their values.

For example::

    validated = raw.transform(map_columns({"from": "origin"})).transform(validate(schema))
    validated.transform(good_events)      # one column per attribute, null if missing
    validated.transform(rejected_values)  # file, row, column, reason, value

As in the cluster, one invalid value rejects the whole event. Helper columns hold row
positions (`pipeline.io.positions`). Undeclared attributes are dropped.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import reduce
from operator import or_

from pyspark.errors import AnalysisException
from pyspark.sql import Column, DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql import types as T

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.language.schema import Attribute, Schema
from pubsub_cluster.language.schema.declarations import nearest
from pubsub_cluster.pipeline.io.bad_files import UNREADABLE, BadFile
from pubsub_cluster.pipeline.io.positions import (
    BLOCK,
    FILE,
    HELPER_PREFIX,
    INDEX,
    ROW,
    column_named,
    data_columns,
)
from pubsub_cluster.pipeline.prepare.domains import CheckedColumn, checked, types_of

CORRUPT = HELPER_PREFIX + "corrupt"
"""Column holding the raw record when its fields do not match the header."""
PROBLEMS, REJECTED = HELPER_PREFIX + "problems", HELPER_PREFIX + "rejected"
PLACE = (FILE, ROW, BLOCK, INDEX)
EVENT_ID = "event_id"
PROBLEM = "array<struct<column: string, reason: string, value: string>>"
VALUE_SHOWN_MAX = 1_024
OTHER_FIELDS = "the record's fields do not match the header"
REJECTS = "file string, row long, column string, reason string, value string"

type Transform = Callable[[DataFrame], DataFrame]


def map_columns(mapping: Mapping[str, str]) -> Transform:
    """Return a transform that gives columns the names of attributes.

    `mapping` has the new names by the old ones, and other columns keep theirs. A field of a struct is named
    by its path, ``payload.user``. The transform raises `CallerError` if there is no such column, or two would
    have one name.
    """

    def mapped(raw: DataFrame) -> DataFrame:
        found = flat_columns(raw.schema)
        missing = [old for old in mapping if old not in found]
        if missing:
            raise CallerError(
                "the table has no such column to map",
                seen=missing[0],
                limit=sorted(found),
                remedy=nearest(missing[0], sorted(found)),
            )
        names = [mapping.get(name, name) for name in found]
        repeated = sorted({name for name in names if names.count(name) > 1})
        if repeated:
            raise CallerError(
                "two columns would have the same name",
                seen=repeated[0],
                remedy=f"Rename the other column: --map {shell_word(repeated[0])}=OTHER",
            )
        return raw.select([one.alias(new) for (one, _), new in zip(found.values(), names, strict=True)])

    return mapped


def validate(
    schema: Schema, limits: Limits = DEFAULT_LIMITS, parse_text: bool = False, keep: Sequence[str] = ()
) -> Transform:
    """Return a transform that validates values.

    Its output has a typed column for each declared attribute in the table (null if missing or invalid),
    `event_id` and row positions if present, `REJECTED`, and `PROBLEMS`, which is computed only if read.

    Parameters
    ----------
    schema : Schema
        At least one attribute.
    parse_text : bool
        Parse numbers and booleans from strings, for untyped files.
    keep : sequence of str
        Undeclared columns to pass on as they are, such as the keys of a later join.

    Raises
    ------
    CallerError
        The schema has event types, which only the cluster validates. The transform raises it if the table has
        no declared attribute or a column's type does not fit its domain.
    """

    if schema.types is not None:
        raise CallerError(
            "preparing events does not support schemas with event types",
            seen=list(schema.types.names)[:20],
            limit="schemas without `types`",
            remedy="Publish them as they are: the cluster checks each event against its types.",
        )

    def validated(raw: DataFrame) -> DataFrame:
        found = flat_columns(raw.schema)
        attributes = [each for each in schema.attributes if each.name in found]
        if not attributes:
            raise CallerError(
                "no column matches a declared attribute",
                seen=[name for name in found if not name.startswith(HELPER_PREFIX)],
                limit=sorted(schema.names),
                remedy="Map its columns: --map OLD=NEW",
            )
        # Name each value once, in its own projection. Inlined into every condition, forty attributes exceed
        # the size limit of Spark's generated code, which then is not compiled.
        kept = [name for name in (*PLACE, EVENT_ID, *keep) if name in found and name not in schema.names]
        record = [F.col(CORRUPT)] if CORRUPT in found else []
        raws = [
            _without_nan(*found[each.name]).alias(f"_raw{number}") for number, each in enumerate(attributes)
        ]
        values, problems, are_bad = [], [], [F.col(CORRUPT).isNotNull()] if record else []
        for number, attribute in enumerate(attributes):
            one = _checked(F.col(f"_raw{number}"), found[attribute.name][1], attribute, limits, parse_text)
            values.append(one.value.alias(f"_value{number}"))
            is_bad = F.col(f"_raw{number}").isNotNull() & F.col(f"_value{number}").isNull()
            are_bad.append(is_bad)
            shown = F.left(F.col(f"_raw{number}").cast("string"), F.lit(VALUE_SHOWN_MAX))
            problems.append(F.when(is_bad, _problem(F.lit(attribute.name), one.reason, shown)))
        row_problems = F.filter(F.array(*problems), lambda one: one.isNotNull())
        if record:
            text = F.left(F.col(CORRUPT), F.lit(VALUE_SHOWN_MAX))
            whole = F.array(_problem(F.lit(None), F.lit(OTHER_FIELDS), text))
            row_problems = F.when(F.col(CORRUPT).isNotNull(), whole).otherwise(row_problems)
        return (
            raw.select(*kept, *record, *raws)
            .select("*", *values)
            .select(
                *kept,
                *(F.col(f"_value{number}").alias(each.name) for number, each in enumerate(attributes)),
                reduce(or_, are_bad).alias(REJECTED),
                row_problems.cast(PROBLEM).alias(PROBLEMS),
            )
        )

    return validated


def _without_nan(column: Column, kind: T.DataType) -> Column:
    """NaN in an event is a missing value."""
    return F.when(~F.isnan(column), column) if isinstance(kind, T.FloatType | T.DoubleType) else column


def _checked(
    column: Column, kind: T.DataType, attribute: Attribute, limits: Limits, parse_text: bool
) -> CheckedColumn:
    found = checked(column, kind, attribute, limits, parse_text)
    if found is None:
        raise CallerError(
            f"column {attribute.name!r} is {kind.simpleString()}, which domain {attribute.domain} rejects",
            limit=types_of(attribute.domain),
            remedy="Cast it, map another column, or declare another domain.",
            attribute=attribute.name,
        )
    return found


def good_events(validated: DataFrame) -> DataFrame:
    """Return the valid events from the output of `validate`."""
    good = validated.filter(~F.col(REJECTED))
    return good.select([column_named(name) for name in data_columns(validated)])


def rejected_values(validated: DataFrame) -> DataFrame:
    """Return one `REJECTS` row per problem in the output of `validate`.

    File and row are null if unknown. `BLOCK` and `INDEX` are kept for `pipeline.io.positions.numbered`.
    """
    file = F.col(FILE) if FILE in validated.columns else F.lit(None).cast("string")
    row = F.col(ROW) if ROW in validated.columns else F.lit(None).cast("long")
    kept = [name for name in (BLOCK, INDEX) if name in validated.columns]
    # The observation blocks filter pushdown, which would inline every value expression again.
    fenced = validated.observe("rejects", F.count(F.lit(1)).alias("rows")).filter(REJECTED)
    each = fenced.select(file.alias("file"), row.alias("row"), *kept, F.explode(PROBLEMS).alias("one"))
    return each.select("file", "row", *kept, "one.column", "one.reason", "one.value")


def rejects_of_files(spark: SparkSession, bad: Sequence[BadFile]) -> DataFrame:
    """Return a reject for each file that cannot be read; columns as in `REJECTS`."""
    if not bad:  # a Python list, even an empty one, would start Python workers
        columns = (column.split() for column in REJECTS.split(", "))
        return spark.range(0, numPartitions=1).select(
            [F.lit(None).cast(kind).alias(name) for name, kind in columns]
        )
    return spark.createDataFrame([(file, None, None, UNREADABLE, cause) for file, cause in bad], REJECTS)


def left_out(raw: DataFrame, schema: Schema) -> tuple[list[str], list[str]]:
    """Return the columns of a mapped table that no event will have, and the attributes without a column."""
    found = [
        name for name in flat_columns(raw.schema) if not name.startswith(HELPER_PREFIX) and name != EVENT_ID
    ]
    return (
        [name for name in found if schema.get(name) is None],
        [name for name in schema.names if name not in found],
    )


def _problem(column: Column, reason: Column, value: Column) -> Column:
    return F.struct(
        column.cast("string").alias("column"),
        reason.cast("string").alias("reason"),
        value.cast("string").alias("value"),
    )


def flat_columns(struct: T.StructType, path: tuple[str, ...] = ()) -> dict[str, tuple[Column, T.DataType]]:
    """Return the columns of a table by name; fields of a struct are columns named by their paths."""
    found: dict[str, tuple[Column, T.DataType]] = {}
    for field in struct.fields:
        inner = (*path, field.name)
        if isinstance(field.dataType, T.StructType):
            found |= flat_columns(field.dataType, inner)
        else:
            found[".".join(inner)] = (column_named(*inner), field.dataType)
    return found


class Output:
    """The tables `name` and ``rejects`` in a folder. Without `overwrite`, the first must be new."""

    def __init__(self, spark: SparkSession, folder: str, name: str, overwrite: bool) -> None:
        self.valid, self.rejects = f"{folder}/{name}", f"{folder}/rejects"
        self._spark, self._mode = spark, "overwrite" if overwrite else "error"

    def write_valid(self, table: DataFrame) -> None:
        """Write the valid rows, or raise `CallerError`. A retry replaces what the first attempt left."""
        mode, self._mode = self._mode, "overwrite"
        try:
            table.write.mode(mode).parquet(self.valid)
        except AnalysisException as error:
            if error.getCondition() != "PATH_ALREADY_EXISTS":
                raise
            raise CallerError(
                "the output exists",
                seen=self.valid,
                remedy="Give another --output, or --overwrite to replace it.",
            ) from None

    def write_rejects(self, table: DataFrame, column: str, has_rows: bool) -> dict[str, int]:
        """Write the rejects, and return how many have each value of `column`, the most frequent first."""
        table.write.mode("overwrite").parquet(self.rejects)
        if not has_rows:
            return {}
        counts = self._spark.read.parquet(self.rejects).groupBy(column).count()
        return {value: count for value, count in counts.orderBy(F.desc("count"), column).collect()}
