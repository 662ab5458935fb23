"""What a Spark session can do: its connectors, and its access to the JVM and to local files."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pubsub_cluster.base.errors import CallerError

if TYPE_CHECKING:
    from pyspark.sql import SparkSession


def require_connector(spark: SparkSession, name: str, package: str) -> None:
    """Raise `CallerError` if Spark lacks a format. `package` may refer to ``{version}``."""
    try:
        _ = spark.read.format(name).load().schema
    except Exception as error:  # a connector that is present complains about the missing options
        if "Failed to find" in str(error):
            needed = package.format(version=spark.version)
            raise CallerError(
                f"Spark has no {name} connector",
                remedy=f"Set spark.jars.packages to {needed}, for example with `pipeline --conf`.",
            ) from None


def is_connect(spark: SparkSession) -> bool:
    """Return whether this is a Spark Connect session, which has no access to the JVM."""
    return type(spark).__module__.startswith("pyspark.sql.connect")


def is_local(spark: SparkSession) -> bool:
    """Return whether all tasks are known to run on this machine, with its files."""
    return not is_connect(spark) and str(spark.sparkContext.master).partition("[")[0] == "local"


def described(spark: SparkSession, table: str, fact: str) -> list[str]:
    """Return the values of a fact about a table in the catalog. A column of that name comes first."""
    rows = spark.sql("DESCRIBE TABLE EXTENDED IDENTIFIER(:name)", {"name": table}).collect()
    return [row["data_type"] for row in rows if row["col_name"] == fact]
