"""Finds the rows that a layout leaves out although they keep their ids: expired ones, and distant ones.

A row is *distant* if its validity begins at or after the *horizon* of a build.
"""

import numpy as np

from pubsub_cluster.base.arrays import I4, I8
from pubsub_cluster.base.limits import INT64_MAX, INT64_MIN
from pubsub_cluster.shm.catalogue.store import CatalogueColumns, CatalogueCounts

WINDOWS_SAMPLED = 16_384
EXPIRED_ROWS_MIN = 256
"""Fewer expired rows are not worth a build."""
DISTANT_SHARE_MIN = 0.1


def unexpired(columns: CatalogueColumns, window_count: int, rows: I4, now_us: int) -> I4:
    """Return those of `rows` whose validity has not ended by `now_us`, in the same order."""
    expired = columns.window_row[:window_count][columns.window_until[:window_count] <= now_us]
    return rows[~np.isin(rows, expired)] if len(expired) else rows


def without_distant(
    columns: CatalogueColumns, window_count: int, rows: I4, horizon_us: int
) -> tuple[I4, int]:
    """Return `rows` without the distant ones, if those are many, and when the first of them begins."""
    begin, row = columns.window_from[:window_count], columns.window_row[:window_count]
    distant = np.flatnonzero(begin >= horizon_us)
    if len(distant):
        distant = distant[np.isin(row[distant], rows)]
    if len(distant) < max(EXPIRED_ROWS_MIN, DISTANT_SHARE_MIN * len(rows)):
        return rows, INT64_MAX
    return rows[~np.isin(rows, row[distant])], int(begin[distant].min())


def distant_share(columns: CatalogueColumns, counts: CatalogueCounts, horizon_us: int) -> float:
    """Estimate the share of the rows that are distant, as `expired_share` does."""
    step = counts.windows // WINDOWS_SAMPLED | 1
    count = step * int(np.count_nonzero(columns.window_from[: counts.windows : step] >= horizon_us))
    return count / counts.rows if count >= EXPIRED_ROWS_MIN else 0.0


def expired_among(columns: CatalogueColumns, window_count: int, rows: I8, now_us: int) -> I8:
    """Return those of `rows` that have expired by `now_us`, in the same order, without reading others."""
    if not window_count:
        return rows[:0]
    at = columns.window_row[: window_count - 1].searchsorted(rows.astype(np.int32))
    expired: I8 = rows[(columns.window_row[at] == rows) & (columns.window_until[at] <= now_us)]
    return expired


def last_expiry_us(columns: CatalogueColumns, window_count: int, now_us: int) -> int:
    """Return when a row last expired, up to `now_us`. A layout built then is complete from that time on."""
    until = columns.window_until[:window_count]
    return int(until.max(where=until <= now_us, initial=INT64_MIN))


def expired_share(columns: CatalogueColumns, counts: CatalogueCounts, built_us: int, now_us: int) -> float:
    """Estimate the share of a layout's rows that have expired since it was built; 0 if they are few.

    `counts` is the part of the catalogue that the layout covers. The time that this takes is bounded.
    """
    step = counts.windows // WINDOWS_SAMPLED | 1  # odd, because catalogues often alternate kinds of rules
    until = columns.window_until[: counts.windows : step]
    left_out = step * int(np.count_nonzero(until <= built_us))
    expired = step * int(np.count_nonzero(until <= now_us)) - left_out
    return expired / max(counts.rows - left_out, expired) if expired >= EXPIRED_ROWS_MIN else 0.0
