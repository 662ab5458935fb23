"""Recognises a key whose clock or counter has restarted, so that its events do not stay late.

Such a key has a *run* of late events that rise. A resent day rises too, but within seconds, and two
stragglers may come an hour apart. So a run needs both a length and a duration. It is stored under a name that
includes its key's newest rank, so that any newer event ends it without a write.
"""

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.alerts.ordering import NO_RANK
from pubsub_cluster.base.arrays import I8

RUN_EVENTS, RUN_S = 3, 3_600


def behind_of(series: I8, rank: I8, newest: I8) -> I8:
    """Return the series that have only late events; the arguments are those of `find_late`."""
    is_behind = np.ones(len(newest), np.bool_)
    is_behind[series[rank >= newest[series]]] = False
    return is_behind.nonzero()[0]


def follow_runs(series: I8, rank: I8, behind: I8, stored: I8, now_s: int) -> tuple[I8, Mask]:
    """Return the runs of the series `behind` after some events, and which events come from a new clock.

    Runs are two rows, with `NO_RANK` for none: the last rank, and the start above a byte for the length.
    """
    is_restarted, (lasts, runs) = np.zeros(len(rank), np.bool_), stored.tolist()
    events = np.isin(series, behind).nonzero()[0]
    columns = events, behind.searchsorted(series[events]), rank[events]
    for event, at, value in zip(*[one.tolist() for one in columns], strict=True):
        if runs[at] == NO_RANK or value < lasts[at]:
            runs[at] = now_s << 8
        elif value == lasts[at]:
            continue
        runs[at], lasts[at] = runs[at] + (runs[at] & 0xFF < RUN_EVENTS), value
        is_restarted[event] = runs[at] & 0xFF == RUN_EVENTS and now_s - (runs[at] >> 8) >= RUN_S
    return np.array([lasts, runs], np.int64), is_restarted
