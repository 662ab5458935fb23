"""Differences between Spark versions and kinds of session."""

from __future__ import annotations

import inspect
from typing import TYPE_CHECKING, Any

from pubsub_cluster.base.errors import CallerError

if TYPE_CHECKING:
    import pyarrow as pa
    from pyspark.sql import DataFrame, SparkSession
    from pyspark.sql.types import DataType


def has_version(major: int, minor: int) -> bool:
    """Return whether the installed pyspark is of this version or later."""
    import pyspark

    return tuple(map(int, pyspark.__version__.split(".")[:2])) >= (major, minor)


def require_version(major: int, minor: int, feature: str, alternative: str) -> None:
    """Raise `CallerError` if pyspark is too old for a feature."""
    import pyspark

    if not has_version(major, minor):
        raise CallerError(
            f"{feature} needs Spark {major}.{minor} or later",
            seen=pyspark.__version__,
            remedy=f"Upgrade Spark, or {alternative}.",
        )


def require_connector(spark: SparkSession, name: str, package: str) -> None:
    """Raise `CallerError` if Spark lacks a format. `package` may refer to ``{scala}`` and ``{version}``."""
    try:
        _ = spark.read.format(name).load().schema
    except Exception as error:  # a connector that is present complains about the missing options
        if "Failed to find" in str(error):
            needed = package.format(scala="2.13" if has_version(4, 0) else "2.12", version=spark.version)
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


def error_condition(error: Any) -> str | None:
    """Return the name of a Spark error, such as ``PATH_NOT_FOUND``."""
    name: str | None = error.getCondition() if has_version(4, 0) else error.getErrorClass()
    return name


def arrow_type(kind: DataType) -> pa.DataType:
    """Return the Arrow type in which a worker returns values of a Spark type."""
    from pyspark.sql.pandas.types import to_arrow_type

    needs_zone = "timezone" in inspect.signature(to_arrow_type).parameters  # older versions assume UTC
    return to_arrow_type(kind, timezone="UTC") if needs_zone else to_arrow_type(kind)


def collect_arrow(frame: DataFrame) -> pa.Table:
    """Collect a DataFrame as an Arrow table."""
    import pyarrow as pa
    from pyspark.sql.pandas.types import to_arrow_schema

    if has_version(4, 0):
        return frame.toArrow()
    batches = frame._collect_as_arrow()  # type: ignore[operator]  # Spark 3.5 has no public equivalent
    return pa.Table.from_batches(batches, None if batches else to_arrow_schema(frame.schema))
