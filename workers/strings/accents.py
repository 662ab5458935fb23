"""Removes the accents from the texts of a batch, ready for the search for substrings."""

import numpy as np

from pubsub_cluster.base.arrays import I8, expand_slices
from pubsub_cluster.base.deadline import check_deadline
from pubsub_cluster.language.strings.accents import unaccented
from pubsub_cluster.shm.index.layout import frozen
from pubsub_cluster.workers.kernels.strings.bits import TextRows

STEP_NAME = "CONTAINS WORDS or IGNORE ACCENTS"
_SPARSE = 16


def unaccented_rows(rows: TextRows) -> TextRows:
    """Return `rows` with `unaccented` of each text."""
    rows = _compact(rows)
    return _replaced(rows, _beyond_ascii(rows))


def _compact(rows: TextRows) -> TextRows:
    """Copy out texts that are a small part of their buffer, so that the rest is not read every time."""
    size = rows.stop - rows.start
    if _SPARSE * size.sum() >= len(rows.data):
        return rows
    stop, data = size.cumsum(), rows.data[expand_slices(rows.start, size)]
    return rows._replace(start=frozen(stop - size), stop=frozen(stop), data=frozen(data))


def _beyond_ascii(rows: TextRows) -> I8:
    """Return the rows that have a character beyond ASCII."""
    leads = np.flatnonzero(rows.data >= 0xC0)
    return np.flatnonzero(leads.searchsorted(rows.start) < leads.searchsorted(rows.stop))


def _replaced(rows: TextRows, chosen: I8) -> TextRows:
    """Return `rows`, in which the chosen ones have no accents."""
    if not len(chosen):
        return rows
    data = rows.data.data
    bounds = zip(rows.start[chosen].tolist(), rows.stop[chosen].tolist(), strict=True)
    texts = [b"" if len(chosen) == len(rows.start) else rows.data.tobytes()]
    for first, last in bounds:
        check_deadline(STEP_NAME)
        texts.append(unaccented(str(data[first:last], "utf-8")).encode())
    ends = np.fromiter(map(len, texts), np.int64).cumsum()
    start, stop = rows.start.copy(), rows.stop.copy()
    start[chosen], stop[chosen] = ends[:-1], ends[1:]
    return TextRows(
        rows.event, rows.group, frozen(start), frozen(stop), np.frombuffer(b"".join(texts), np.uint8)
    )
