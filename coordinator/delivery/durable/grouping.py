"""Array helpers for grouping matches."""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import I8, U8

_MIX = np.uint64(0x9E3779B97F4A7C15)
_HALF = np.uint64(32)


def mixed(values: U8) -> U8:
    """Scramble 64-bit values one to one; 0 stays 0. The results are stored, so this must not change."""
    values = values * _MIX
    values = (values ^ values >> _HALF) * _MIX
    return values ^ values >> _HALF


def run_starts(values: np.ndarray, *others: np.ndarray) -> I8:
    """Return where each run of rows starts that are equal in all the columns."""
    is_first = np.ones(len(values), np.bool_)
    np.not_equal(values[1:], values[:-1], out=is_first[1:])
    for column in others:
        is_first[1:] |= column[1:] != column[:-1]
    return np.flatnonzero(is_first)
