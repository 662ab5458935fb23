"""The second-phase kernel of counting (RR-4089 section 5). The tests have a NumPy version."""

from pubsub_cluster.base.arrays import I4, I8, U1
from pubsub_cluster.papers.common.matching.kernel_types import ListArrays
from pubsub_cluster.workers.kernels._jit import kernel

HITS = 1
"""Counter: hits that were added."""


@kernel
def count_hits(
    arrays: tuple[ListArrays, I8, I4, I4],
    predicates: I4,
    stops: I8,
    hits: U1,
    out: tuple[I8, I8],
    how: tuple[int, int, I8],
) -> tuple[int, int]:
    """Match events; return the first unprocessed event and the match count.

    Parameters
    ----------
    arrays : (lists, int64[subscriptions], int32[subscriptions], int32[k])
        Subscriptions of each predicate (`list_kernels`), owners, numbers of predicates, and those that have
        none.
    predicates : int32[...]
        That events satisfy.
    stops : int64[events + 1]
    hits : uint8[subscriptions]
        0 between calls.
    out : (int64[...], int64[...])
        Events and owners of matches (out).
    how : (int, int, int64[4])
        First event, last one; counters: events, hits added.
    """
    (heads, pool, _), owner, size, always = arrays
    events, owners = out
    begin, end, counters = how
    total = 0
    for event in range(begin, end):
        before = total
        is_full = False
        for at in range(stops[event], stops[event + 1]):
            first, length = heads[predicates[at], 0], heads[predicates[at], 1]
            counters[HITS] += length
            for place in range(first, first + length):
                subscription = pool[place]
                hits[subscription] += 1
                if hits[subscription] == size[subscription]:
                    if total < events.shape[0]:
                        events[total], owners[total] = event, owner[subscription]
                        total += 1
                    else:
                        is_full = True
        hits[:] = 0
        for at in range(always.shape[0]):
            if total < events.shape[0]:
                events[total], owners[total] = event, owner[always[at]]
                total += 1
            else:
                is_full = True
        if is_full:
            return event, before
        counters[0] += 1
    return end, total
