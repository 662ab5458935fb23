"""Counts in how many sampled texts each of many needles occurs.

The tuner runs no kernels, so it has no automaton. Instead it sorts the eight bytes that start at each
position of the texts, and finds the range of a needle by binary search. That counts occurrences, and only of
eight bytes of a long needle, so it gives an upper bound. The most frequent are then counted exactly.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import compress

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.language.strings.needles import TEXT_START, TEXT_STOP

WINDOW_BYTES = 8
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
    data = b"".join([text for text, _ in texts])
    windows = np.ndarray(len(data), ">u8", data + bytes(WINDOW_BYTES), strides=(1,)).astype(np.uint64)
    order = np.argsort(windows)
    weight = np.repeat([times for _, times in texts], [len(text) for text, _ in texts])
    windows, before = windows[order], np.append(0, weight[order].cumsum())
    sizes = np.fromiter(map(len, needles), np.int64, len(needles))
    free_bits = (8 * np.maximum(WINDOW_BYTES - sizes, 0)).astype(np.uint64)
    bounds = np.full(len(needles), float(sum(times for _, times in texts)))
    last = np.maximum(sizes - WINDOW_BYTES, 0)
    for starts in (0 * last, last // 2, last):
        pieces = [needle[at : at + WINDOW_BYTES] for needle, at in zip(needles, starts.tolist(), strict=True)]
        least = np.array(pieces, "S8").view(">u8").astype(np.uint64)
        greatest = least | ((np.uint64(1) << free_bits) - np.uint64(1))
        found = before[windows.searchsorted(greatest, "right")] - before[windows.searchsorted(least)]
        bounds = np.minimum(bounds, found)
    return bounds
