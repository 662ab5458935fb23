"""Kernels over conjunctions of ranges: test one row, scan all rows, reorder rows.

`rows` is ``(int64[n + 1] stops, integer[p] attribute, T[p] lo, T[p] hi)``, the fields of `ranges.Ranges`;
`values` is T[events, attributes]. Reference versions are in the tests.
"""

# NumPy types array elements as Any.
# mypy: no-warn-return-any

from pubsub_cluster.base.arrays import I2, I4, I8, U1
from pubsub_cluster.papers.common.matching.kernel_types import Numeric, RangeArrays
from pubsub_cluster.workers.kernels._jit import kernel, leaf


@leaf
def satisfied(rows: RangeArrays, row: int, values: Numeric, event: int) -> bool:
    """Return whether an event satisfies all ranges of a row, stopping at the first failure."""
    stops, attribute, lo, hi = rows
    for at in range(stops[row], stops[row + 1]):
        value = values[event, attribute[at]]
        if value < lo[at] or value > hi[at]:
            return False
    return True


@kernel
def scan(rows: RangeArrays, alive: U1, values: Numeric, most: int, begin: int, stops: I8, found: I4) -> int:
    """Compare each event of [begin, n) with all rows (Simple, HTREE section 5.1).

    Parameters
    ----------
    rows : tuple
    alive : uint8[rows]
    values : T[n, attributes]
    most : int
        An event is done when it has this many matches.
    begin : int
    stops : int64[n + 1]
        Where the matches of each event end; in up to ``stops[begin]``, out from there on.
    found : int32[...]
        Rows (out).

    Returns
    -------
    int
        n, or the event at which `found` was full.
    """
    for event in range(begin, values.shape[0]):
        total = stops[event]
        room = found.shape[0]
        for row in range(alive.shape[0]):
            if alive[row] and satisfied(rows, row, values, event):
                if total == room:
                    return event
                found[total] = row
                total += 1
                if total - stops[event] == most:
                    break
        stops[event + 1] = total
    return values.shape[0]


@kernel
def gather(rows: RangeArrays, order: I8, slot: I2, out: RangeArrays) -> None:
    """Copy rows in a new order, each with its ranges on some attributes last.

    Parameters
    ----------
    rows, out : tuple
        The stops of `out` are there.
    order : int64[k]
    slot : int16[...]
        Attributes with a number of 0 or more here are those whose ranges come last; others keep their order.
    """
    stops, attribute, lo, hi = rows
    out_stops, out_attribute, out_lo, out_hi = out
    for row in range(order.shape[0]):
        at = out_stops[row]
        for turn in range(2):
            for source in range(stops[order[row]], stops[order[row] + 1]):
                number = attribute[source]
                is_last = number < slot.shape[0] and slot[number] >= 0
                if is_last == (turn == 1):
                    out_attribute[at] = number
                    out_lo[at] = lo[source]
                    out_hi[at] = hi[source]
                    at += 1
