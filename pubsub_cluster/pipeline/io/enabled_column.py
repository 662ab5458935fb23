"""Reads a table's column ``enabled`` as `load` does: a false value always pauses its rule."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import ExpressionError
from pubsub_cluster.pipeline.io.records import with_standard_names
from pubsub_cluster.readers.rules.enabled_column import CELL_BOOLEANS, EMPTY_CELLS, no_switch_reason

SPARK_BOOLEANS = CELL_BOOLEANS | {"t": True, "y": True, "f": False, "n": False}
"""With the letters that Spark's own cast accepts."""


def with_text_enabled(
    table: DataFrame, on_note: Callable[[str], None], words: Mapping[str, bool] = CELL_BOOLEANS
) -> DataFrame:
    """Convert the `words` in the column to ``true`` and ``false``; other values stay, to be refused.

    A column that has other values and no false one is dropped, with a note.
    """
    table = with_standard_names(table)
    if "enabled" not in table.columns:
        return table
    text = F.col("enabled").cast("string")
    word = F.lower(F.trim(text))
    is_true, is_false = (word.isin([one for one in words if words[one] is value]) for value in (True, False))
    is_other = ~word.isin(*EMPTY_CELLS, *words)
    other = None if dict(table.dtypes)["enabled"] == "boolean" else table.where(is_other).select(text).first()
    if other is not None and table.where(is_false).isEmpty():
        on_note(no_switch_reason(other[0]))
        return table.drop("enabled")
    return table.withColumn("enabled", F.when(is_true, "true").when(is_false, "false").when(is_other, text))


def with_boolean_enabled(
    table: DataFrame, on_note: Callable[[str], None], words: Mapping[str, bool] = CELL_BOOLEANS
) -> DataFrame:
    """Like `with_text_enabled`, but give booleans, and ``error`` and ``code`` to rows with other values."""
    if dict(table.dtypes).get("enabled", "boolean") == "boolean":
        return table
    table = with_text_enabled(table, on_note, words)
    if "enabled" not in table.columns:
        return table
    is_other = ~F.col("enabled").isin("true", "false")
    for name, text in (("error", "`enabled` must be true or false"), ("code", ExpressionError.code)):
        earlier = F.col(name) if name in table.columns else F.lit(None)
        table = table.withColumn(name, F.when(is_other, text).otherwise(earlier))
    return table.withColumn("enabled", F.col("enabled") == "true")
