"""Converts ``datetime64`` columns of any unit to microseconds since the epoch, and those to text.

NumPy's own conversion overflows silently.
"""

from collections.abc import Mapping
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.language.timestamps import LAST_US

TIME_KINDS = ("utc", "local", "date")
"""What a time column holds: instants, times without a zone, or dates."""

_LONGER_US = {
    "W": 7 * 86_400 * 10**6, "D": 86_400 * 10**6, "h": 3_600 * 10**6, "m": 60 * 10**6, "s": 10**6, "ms": 10**3
}  # fmt: skip
_SHORTER_PER_US = {"ns": 10**3, "ps": 10**6, "fs": 10**9, "as": 10**12}
_YEARS_MAX = 10**12


def timestamps_of(
    array: npt.NDArray[np.datetime64], valid: npt.NDArray[np.bool_]
) -> npt.NDArray[np.int64] | list[object]:
    """Return microseconds since the epoch, rounded down.

    Parameters
    ----------
    array : datetime64[event_count]
    valid : bool[event_count]
        Which of them are timestamps.

    Returns
    -------
    int64[event_count], or list
        A list if some do not fit 64 bits. Those stay ``datetime64``, so only their events are refused.
    """
    unit, step = np.datetime_data(array.dtype)
    if unit in ("Y", "M"):
        near = array.astype(np.int64).clip(-_YEARS_MAX, _YEARS_MAX)  # so that days cannot overflow
        array, unit, step = near.astype(array.dtype).astype("datetime64[D]"), "D", 1
    if unit in _LONGER_US:
        counts, step_us = array.astype(np.int64), step * _LONGER_US[unit]
        far = (counts > INT64_MAX // step_us) | (counts < -(INT64_MAX // step_us))
        if (far & valid).any():
            exact = [array[at] if far[at] else count * step_us for at, count in enumerate(counts.tolist())]
            return [value if is_valid else None for value, is_valid in zip(exact, valid, strict=True)]
    elif unit in _SHORTER_PER_US and step == 1:  # NumPy's rounding overflows near the minimum
        return np.floor_divide(array.astype(np.int64), _SHORTER_PER_US[unit])
    return array.astype("datetime64[us]").astype(np.int64)


def time_kind(given: Any, array: npt.NDArray[np.datetime64]) -> str:
    """Return the kind of a pandas, Arrow or NumPy column, whose zone was lost when it became `array`."""
    kind: Any = (
        getattr(given, "type", None)
        if type(given).__module__.startswith("pyarrow")
        else getattr(given, "dtype", None)
    )
    kind = getattr(kind, "value_type", kind)  # of an Arrow dictionary
    if hasattr(kind, "categories"):
        kind = kind.categories.dtype
    if getattr(kind, "tz", None) is not None:
        return "utc"
    is_date = np.datetime_data(array.dtype)[0] in ("Y", "M", "W", "D") or str(kind).startswith("date64")
    return "date" if is_date else "local"


def time_kinds(header: Mapping[str, Any]) -> dict[str, str]:
    """Return the kind of each time column of a batch, whether it travels as columns or as rows."""
    columns = header.get("columns", ())
    return header.get("times") or {one["name"]: one["time"] for one in columns if "time" in one}


def iso_texts(values_us: npt.NDArray[np.int64], kind: str) -> list[str]:
    """Return what `language.timestamps.iso_text` gives for each value of a time column."""
    if kind == "utc":
        # West of UTC, the usual open end 9999-12-31 23:59:59 is in a year that ISO text cannot say.
        is_open_end = (values_us > LAST_US) & (values_us <= LAST_US + 86_400 * 10**6)
        values_us = np.where(is_open_end, LAST_US, values_us)
    texts: list[str] = np.datetime_as_string(
        values_us.view("datetime64[us]"), "D" if kind == "date" else "us"
    ).tolist()
    zone = "Z" if kind == "utc" else ""
    return [text.removesuffix(".000000") + zone for text in texts]
