"""Helper columns that say where a row comes from.

Spark numbers the rows of Parquet files. For other formats it gives the block of the file and the order within
that block, from which `numbered` derives the numbers. They start at 1.
"""

from pyspark.sql import Column, DataFrame, Window
from pyspark.sql import functions as F

HELPER_PREFIX = "__psc_"
"""Users' columns start with a plain underscore too, such as Elasticsearch's ``_index``."""

FILE, ROW, BLOCK, INDEX = (HELPER_PREFIX + name for name in ("file", "row", "block", "index"))
_IN, _AT, _FIRST, _ROWS, _BEFORE = (HELPER_PREFIX + name for name in ("in", "at", "first", "rows", "before"))


def column_named(*path: str) -> Column:
    """Return a column, or a field of a struct, whatever characters the names have."""
    return F.col(quoted(*path))


def quoted(*path: str) -> str:
    """Return a path as Spark SQL spells it."""
    return ".".join("`" + step.replace("`", "``") + "`" for step in path)


def data_columns(frame: DataFrame) -> list[str]:
    """Return the names of all columns but the helper columns."""
    return [name for name in frame.columns if not name.startswith(HELPER_PREFIX)]


def with_positions(frame: DataFrame, form: str) -> DataFrame:
    """Add `FILE`, as a URI, and either `ROW` or `BLOCK` and `INDEX` to a DataFrame of files."""
    file = F.col("_metadata.file_path").alias(FILE)
    if form == "parquet":
        return frame.select("*", file, (F.col("_metadata.row_index") + 1).alias(ROW))
    block = F.col("_metadata.file_block_start").alias(BLOCK)
    return frame.select("*", file, block, F.monotonically_increasing_id().alias(INDEX))


def plain_file(name: str = FILE) -> Column:
    """Return a column of file URIs as `bad_files.plain_path` writes them."""
    return F.url_decode(F.regexp_replace(F.regexp_replace(name, "^file:/+", "/"), r"\+", "%2B"))


def numbered(found: DataFrame, source: DataFrame, file: str = "file", row: str = "row") -> DataFrame:
    """Number rows of text files: reads `source` once more, to count the rows of every block.

    `found` has the column `file`, and gets `row` in place of `BLOCK` and `INDEX`. `source` has all rows that
    it comes from, `with_positions`.
    """
    counts = source.groupBy(F.col(FILE).alias(_IN), F.col(BLOCK).alias(_AT)).agg(
        F.min(INDEX).alias(_FIRST), F.count(F.lit(1)).alias(_ROWS)
    )
    earlier = Window.partitionBy(_IN).orderBy(_AT).rowsBetween(Window.unboundedPreceding, -1)
    blocks = counts.withColumn(_BEFORE, F.coalesce(F.sum(_ROWS).over(earlier), F.lit(0)))
    joined = found.join(
        F.broadcast(blocks), (F.col(file) == F.col(_IN)) & (F.col(BLOCK) == F.col(_AT)), "left"
    )
    number = F.col(INDEX) - F.col(_FIRST) + F.col(_BEFORE) + 1
    return joined.withColumn(row, number).drop(_IN, _AT, _FIRST, _ROWS, _BEFORE, BLOCK, INDEX)
