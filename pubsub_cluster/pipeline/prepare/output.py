"""Writes the output of a job that prepares data: a table of valid rows, and one of rejects."""

from __future__ import annotations

from pyspark.errors import AnalysisException
from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import CallerError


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
