"""Reads pandas columns, preserving missing values and exact nullable integers.

`numpy.asarray` would turn nullable integers into floats with NaN. pandas is not imported here: a caller with
a Series has already loaded it.
"""

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.errors import CallerError, EventError

_MISSING = ("NAType", "NaTType")
_CLASSES_MAX = 256  # cached, because each row of a batch may be asked about


def is_pandas(given: Any) -> bool:
    """Return whether `given` is a pandas object, also of a subclass such as GeoPandas defines."""
    return _is_of_pandas(type(given))  # type: ignore[arg-type]  # a class is hashable


@lru_cache(_CLASSES_MAX)
def _is_of_pandas(kind: type) -> bool:
    return any(base.__module__.partition(".")[0] == "pandas" for base in kind.__mro__)


def is_missing(value: Any) -> bool:
    """Return whether `value` is pandas' NA or NaT."""
    return type(value).__name__ in _MISSING and is_pandas(value)


def columns_of_pandas(given: Any) -> Mapping[str, Any] | None:
    """Return a DataFrame's columns and named index levels by name, or None for a non-pandas object.

    A column hides a level of the same name, which ``set_index(drop=False)`` leaves.

    Raises
    ------
    EventError
        Any other pandas object.
    CallerError
        Duplicate or non-string column names.
    """
    if not is_pandas(given):
        return None
    if getattr(given, "ndim", 0) != 2:
        raise EventError(
            "unsupported batch type",
            seen=type(given).__name__,
            limit="a DataFrame, or a dict of columns",
            remedy="For a row, use `[row.to_dict()]`; for a column, use `{name: series}`.",
        )
    names = list(given.columns)
    if not all(isinstance(name, str) for name in names):
        raise CallerError(
            "a column name of the DataFrame is not a string",
            seen=next(repr(name) for name in names if not isinstance(name, str)),
            remedy="Name the columns as the attributes: `df.columns = [...]`.",
        )
    if len(set(names)) < len(names):
        raise CallerError("two columns of the DataFrame have the same name", seen=names)
    columns = dict(given.items())
    for at, name in enumerate(given.index.names):
        if name not in (None, "") and str(name) not in columns:
            columns[str(name)] = given.index.get_level_values(at)
    return columns


def values_of_pandas(given: Any) -> tuple[Any, npt.NDArray[np.bool_] | None]:
    """Return a column's values (NumPy array, Arrow array or list) and its validity mask.

    `isna` decides what is missing, so NaN is.

    Parameters
    ----------
    given : pandas.Series, pandas.Index or an array of pandas
    """
    kind = given.dtype
    if isinstance(kind, np.dtype) and kind.kind not in "Of":
        return given.to_numpy(), None
    if getattr(kind, "storage", "").startswith("pyarrow"):  # also the usual strings of pandas 3
        return getattr(given, "array", given).__arrow_array__(), None
    missing = np.asarray(given.isna(), np.bool_)
    valid = ~missing if missing.any() else None
    if isinstance(kind, np.dtype) and kind.kind == "f":
        return given.to_numpy(), valid
    if getattr(kind, "subtype", None) in (np.float16, np.float32):  # as objects, they would be widened
        return given.to_numpy(kind.subtype), valid
    if hasattr(kind, "categories"):
        return _of_categories(getattr(given, "array", given)), valid
    if hasattr(kind, "tz"):
        return given.to_numpy("datetime64[us]"), valid
    if isinstance(plain := getattr(kind, "numpy_dtype", None), np.dtype):
        return given.to_numpy(plain, na_value=plain.type(0)), valid
    return given.to_numpy(np.dtype(object)).tolist(), valid


def _of_categories(given: Any) -> Any:
    """Return each value's category; missing values get an arbitrary one."""
    values, _ = values_of_pandas(given.categories)
    if len(values) == 0:
        return np.zeros(len(given), np.int64)
    at = np.maximum(given.codes, 0)
    return [values[one] for one in at.tolist()] if isinstance(values, list) else values.take(at)
