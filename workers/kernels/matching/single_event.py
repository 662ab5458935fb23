"""The last step of matching one event: from the rows of layout and delta to its visible catalogue rows."""

from typing import NamedTuple

from pubsub_cluster.base.arrays import I4, I8, U8
from pubsub_cluster.workers.kernels._jit import kernel
from pubsub_cluster.workers.kernels.matching.visible import ORDERED_MAX, is_valid, order_rows


class RowColumns(NamedTuple):
    """The layout's `row_catalogue`, and the catalogue columns that decide visibility and order."""

    row_catalogue: I4
    handle: U8
    removed_version: I8
    windows: tuple[I4, I8, I8]


@kernel
def gather_visible(
    found: tuple[I4, int, I4, int], moment: tuple[int, int, int, int], columns: RowColumns, out: I8
) -> int:
    """Write the visible rows to `out` and return their count; up to `ORDERED_MAX` are in handle order.

    `found` is layout rows, their count, catalogue rows of the delta, and their count. `moment` is as for
    `visible.keep_visible`.
    """
    layout_rows, layout_count, delta_rows, delta_count = found
    row_count, window_count, version, now_us = moment
    kept = 0
    for at in range(layout_count + delta_count):
        row = columns.row_catalogue[layout_rows[at]] if at < layout_count else delta_rows[at - layout_count]
        is_live = row < row_count and not 0 < columns.removed_version[row] <= version
        if is_live and is_valid(row, columns.windows, window_count, now_us):
            out[kept] = row
            kept += 1
    if kept <= ORDERED_MAX:
        order_rows(out, 0, kept, columns.handle)
    return kept
