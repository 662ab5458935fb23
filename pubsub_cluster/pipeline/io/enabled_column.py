"""Reads a table's column ``enabled`` as `load` does: it pauses rules only if it has only truth values."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.readers.rules.enabled_column import CELL_BOOLEANS, EMPTY_CELLS, no_switch_reason

SPARK_BOOLEANS = CELL_BOOLEANS | {"t": True, "y": True, "f": False, "n": False}
"""With the letters that Spark's own cast accepts."""


def with_boolean_enabled(
    table: DataFrame, on_note: Callable[[str], None], words: Mapping[str, bool] = CELL_BOOLEANS
) -> DataFrame:
    """Convert the column to boolean; drop it, with a note, if a cell is neither empty nor one of `words`."""
    if dict(table.dtypes).get("enabled", "boolean") == "boolean":
        return table
    text = F.col("enabled").cast("string")
    word = F.lower(F.trim(text))
    if (other := table.where(~word.isin(*EMPTY_CELLS, *words)).select(text).first()) is not None:
        on_note(no_switch_reason(other[0]))
        return table.drop("enabled")
    is_true = word.isin([one for one in words if words[one]])
    return table.withColumn("enabled", F.when(word.isin(*words), is_true))
