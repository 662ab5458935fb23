"""Reads a table's column ``enabled`` as `load` does: it pauses rules only if it has only truth values."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.readers.rules.enabled_column import no_switch_reason
from pubsub_cluster.readers.rules.file_kinds import BOOLEANS

SPARK_BOOLEANS = BOOLEANS | {"t": True, "y": True, "f": False, "n": False}
"""With the letters that Spark's own cast accepts."""


def with_boolean_enabled(
    table: DataFrame, on_note: Callable[[str], None], words: Mapping[str, bool] = BOOLEANS
) -> DataFrame:
    """Convert the column to boolean; drop it, with a note, if a cell is neither empty nor one of `words`."""
    if dict(table.dtypes).get("enabled", "boolean") == "boolean":
        return table
    text = F.col("enabled").cast("string")
    word = F.lower(F.trim(text))
    if (other := table.where(~word.isin("", *words)).select(text).first()) is not None:
        on_note(no_switch_reason(other[0]))
        return table.drop("enabled")
    return table.withColumn("enabled", F.when(word != "", word.isin([one for one in words if words[one]])))
