"""Reads a table's column ``enabled`` as `load` does. Spark's cast would turn a misspelt false into null."""

from __future__ import annotations

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.pipeline.io.records import with_standard_names
from pubsub_cluster.readers.rules.enabled_column import EMPTY_CELLS
from pubsub_cluster.readers.truth_values import TRUTH_VALUES


def with_text_enabled(table: DataFrame) -> DataFrame:
    """Convert the truth values in the column to ``true`` and ``false``; other values stay, to be refused."""
    table = with_standard_names(table)
    if "enabled" not in table.columns:
        return table
    is_decimal = dict(table.dtypes)["enabled"].startswith("decimal")  # its zero may be written 0E-10
    text = (F.col("enabled").cast("double") if is_decimal else F.col("enabled")).cast("string")
    word = F.lower(F.trim(text))
    is_true, is_false = (
        word.isin([one for one, meant in TRUTH_VALUES.items() if meant is value]) for value in (True, False)
    )
    is_other = ~word.isin(*EMPTY_CELLS)
    return table.withColumn("enabled", F.when(is_true, "true").when(is_false, "false").when(is_other, text))


def with_boolean_enabled(table: DataFrame) -> DataFrame:
    """Like `with_text_enabled`, but give booleans, and ``error`` and ``code`` to rows with other values."""
    if dict(table.dtypes).get("enabled", "boolean") == "boolean":
        return table
    table = with_text_enabled(table)
    is_other = ~F.col("enabled").isin("true", "false")
    for name, text in (("error", "`enabled` must be true or false"), ("code", ExpressionError.code)):
        earlier = F.col(name) if name in table.columns else F.lit(None)
        table = table.withColumn(name, F.when(is_other, text).otherwise(earlier))
    return table.withColumn("enabled", F.col("enabled") == "true")
