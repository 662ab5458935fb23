"""Bounds the memory for *hits*: the pairs of an event and a bit that it sets.

Hits can grow with texts times predicates even if no rule matches, so no limit on matches covers them.
Instead of refusing such a batch, the engine matches it in parts.
"""

from collections.abc import Iterable

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.shm.index.layout import frozen

HITS_MAX = 3_000_000
STEP_NAME = "text predicates that hold for many events"


class TooManyHits(Exception):
    """Several events, or several texts of a search, have more than `HITS_MAX` hits. Try again with fewer."""


def gathered(parts: Iterable[tuple[I4, I4]], event_count: int) -> list[tuple[I4, I4]]:
    """Collect (event, bit) arrays. A single event cannot be divided, so its repeated bits are dropped."""
    kept, count = [], 0
    for part in parts:
        kept.append(part)
        if (count := count + len(part[0])) > HITS_MAX:
            if event_count > 1:
                raise TooManyHits
            is_set = np.zeros(max(int(bits.max(initial=0)) for _, bits in kept) + 2, np.bool_)
            for _, bits in kept:
                is_set[bits.clip(-1)] = True  # the last place takes the negative bits, which mean nothing
            bits = frozen(np.flatnonzero(is_set[:-1]).astype(np.int32))
            kept, count = [(frozen(np.full(len(bits), part[0][0], np.int32)), bits)], 0
    return kept


def joined(parts: list[tuple[I4, I4]]) -> tuple[I4, I4]:
    """Return one pair of read-only arrays for at least one."""
    if len(parts) == 1:
        return parts[0]
    event, bit = (frozen(np.concatenate(column)) for column in zip(*parts, strict=True))
    return event, bit
