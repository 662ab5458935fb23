"""Reads polars frames and series without importing polars."""

from typing import Any

from pubsub_cluster.base.errors import EventError


def is_polars(given: Any) -> bool:
    """Return whether `given` is a polars object."""
    return type(given).__module__.partition(".")[0] == "polars"


def columns_of_polars(given: Any) -> dict[str, Any]:
    """Return a DataFrame's columns by name; raise `EventError` for any other polars object."""
    if not hasattr(given, "get_columns"):
        raise EventError(
            "unsupported batch type",
            seen=type(given).__name__,
            limit="a polars DataFrame",
            remedy="Use `.collect()` for a LazyFrame, or `.to_frame()` for a Series.",
        )
    return {column.name: column for column in given.get_columns()}


def values_of_polars(series: Any) -> Any:
    """Return a Series as an Arrow array, or as a list if Arrow cannot hold it or is not installed."""
    try:
        return series.to_list() if str(series.dtype) in ("Object", "Int128", "UInt128") else series.to_arrow()
    except ImportError:
        return series.to_list()
