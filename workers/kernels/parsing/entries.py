"""Entries: what the scanner writes, one per value, in the order of the events."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import F8, I1, I4, I8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.workers.kernels._jit import leaf
from pubsub_cluster.workers.kernels.scalars import float64, int64

KIND_BOOLEAN, KIND_NUMBER, KIND_TEXT = 0, 1, 2
KIND_UNCONVERTED = 3
"""A token, ``data[whole:stop]``, that Python has yet to convert."""
KIND_NULL, KIND_OBJECT, KIND_ARRAY = 4, 5, 6
"""Only in `NestedEvents`. The contents of a container follow it, up to the entry `stop`."""

FALLBACK = -1
"""In `event_first`: the event is left to the plain decoder."""

FURTHER_READING = 1.0
"""The `part` of a text or boolean that continues the `language.cells.Cell` of the entry before it."""

_TWO_63 = 2.0**63


class Entries(NamedTuple):
    """The values of a batch, with capacity m.

    A boolean is 0 or 1 in `whole`; a text is ``data[whole:stop]``.
    """

    name: I4  # [m]
    kind: I1  # [m]
    whole: I8  # [m]
    part: F8  # [m], of a number; or `FURTHER_READING`
    stop: I8  # [m], texts only
    event_first: I8  # [n], or FALLBACK
    event_stop: I8  # [n]


@leaf
def is_further_reading(kind: int, part: float) -> bool:
    """Return whether an entry belongs to the same cell as the one before it."""
    return kind in (KIND_TEXT, KIND_BOOLEAN) and part == FURTHER_READING


@leaf
def key_of_double(value: float) -> tuple[int, float]:
    """Return (whole, part) of the number key of a double that is not NaN (`language.values`)."""
    if -_TWO_63 <= value < _TWO_63:
        whole = int64(value)
        return whole, value - float64(whole) + 0.0
    return int64(INT64_MAX if value > 0 else INT64_MIN), value
