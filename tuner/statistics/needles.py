"""Counts in how many sampled texts each of many needles occurs.

The tuner runs no kernels, so it has no automaton. Instead it sorts the eight bytes that start at each
position of the texts, and finds the range of a needle by binary search. A long needle gets the count of its
rarest eight bytes, wherever they are: in ``/api/namespaces/billing/pods/`` both ends are common. That is an
upper bound, so the most frequent needles are then counted exactly.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import compress

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP

WINDOW_BYTES, WINDOW_STEP_BYTES = 8, 4
EXACT_BYTES_MAX = 1 << 25
"""Bytes that the exact counts may read; starting on a text counts as `BYTES_PER_SEARCH` of them."""
BYTES_PER_SEARCH = 256


def count_needles(needles: Sequence[bytes], texts: Sequence[tuple[bytes, int]]) -> F8:
    """Return how many texts contain each needle; `texts` has each text with the times that it occurs."""
    # A needle with both anchors, such as a member of a list, is in a text only by being all of it.
    is_whole = np.array([needle[:1] + needle[-1:] == TEXT_START + TEXT_STOP for needle in needles], bool)
    whole: Counter[bytes] = Counter()
    for text, times in texts:
        whole[text] += times
    hits = np.array([whole[needle] for needle in needles], np.float64)
    hits[~is_whole] = _count_inside(list(compress(needles, ~is_whole)), texts)
    return hits


def _count_inside(needles: Sequence[bytes], texts: Sequence[tuple[bytes, int]]) -> F8:
    if not needles or not texts:
        return np.zeros(len(needles))
    exact_max = EXACT_BYTES_MAX // sum(len(text) + BYTES_PER_SEARCH for text, _ in texts)
    hits = np.ones(len(needles)) if len(needles) <= exact_max else _upper_bounds(needles, texts)
    for at in np.argsort(-hits, kind="stable")[: min(exact_max, np.count_nonzero(hits))].tolist():
        needle = needles[at]
        hits[at] = sum([times for text, times in texts if needle in text])
    return hits


def _upper_bounds(needles: Sequence[bytes], texts: Sequence[tuple[bytes, int]]) -> F8:
    windows = _windows(b"".join([text for text, _ in texts])).astype(np.uint64)
    order = np.argsort(windows)
    weight = np.repeat([times for _, times in texts], [len(text) for text, _ in texts])
    windows, before = windows[order], np.append(0, weight[order].cumsum())
    sizes = np.fromiter(map(len, needles), np.int64, len(needles))
    of_needles, starts = _windows(b"".join(needles) + b"\0"), sizes.cumsum() - sizes
    free_bits = (8 * np.maximum(WINDOW_BYTES - sizes, 0)).astype(np.uint64)
    free = (np.uint64(1) << free_bits) - np.uint64(1)  # the bytes of a window after a short needle
    bounds = np.full(len(needles), float(sum(times for _, times in texts)))
    last = np.maximum(sizes - WINDOW_BYTES, 0)
    at, offset = np.arange(len(needles)), 0
    while len(at):
        least = of_needles[starts[at] + np.minimum(offset, last[at])] & ~free[at]
        found = before[windows.searchsorted(least | free[at], "right")] - before[windows.searchsorted(least)]
        bounds[at] = np.minimum(bounds[at], found)
        at, offset = at[(offset < last[at]) & (bounds[at] > 0)], offset + WINDOW_STEP_BYTES
    return bounds


def _windows(data: bytes) -> npt.NDArray[np.uint64]:
    """Return the bytes that start at each position, as numbers that sort like them."""
    return np.ndarray(len(data), ">u8", data + bytes(WINDOW_BYTES), strides=(1,))
