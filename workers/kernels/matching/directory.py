"""Searches a directory for the sections that an event may match (format: `shm.index.blob`).

The nodes are stored in depth-first order, and each knows where its subtree ends. The search therefore needs
no stack, and one position is enough to resume it after a section has been checked.
"""

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.shm.index.blob import (
    BOUND_OUTSIDE,
    BOUND_SHIFT,
    BOUND_SPANNED,
    BOUND_WORDS,
    NODE_SECTION,
    NODE_SKIP,
    NODE_WORDS,
)
from pubsub_cluster.workers.kernels._jit import leaf, routine
from pubsub_cluster.workers.kernels.matching.uniform import any_inside
from pubsub_cluster.workers.kernels.scalars import int64
from pubsub_cluster.workers.kernels.tables import SEVERAL, EventFacts, Index

NO_NODE = 0
"""The position of a finished search. No node is at word 0, because a head precedes it."""


@leaf
def bound_holds(at: int, blob: I4, facts: EventFacts, entry_label: I4) -> bool:
    """Return whether the event passes the bound at ``blob[at]``."""
    code, lo, hi = blob[Index(at)], blob[Index(at + 1)], blob[Index(at + 2)]
    attribute = code >> BOUND_SHIFT
    label = facts.label_of[Index(attribute)]
    is_inside = (lo <= label) & (label <= hi)
    if label == SEVERAL:
        first, stop = facts.several[2 * attribute], facts.several[2 * attribute + 1]
        if (code & BOUND_SPANNED) != 0:
            is_inside = (lo <= entry_label[stop - 1]) & (entry_label[first] <= hi)
        else:
            is_inside = any_inside(int64(lo), int64(hi), first, stop, entry_label)
    return bool(is_inside != ((code & BOUND_OUTSIDE) != 0))


@routine
def next_section(node: int, blob: I4, facts: EventFacts, entry_label: I4) -> tuple[int, int, int]:
    """Search from the node at word `node` to the next leaf whose bounds the event passes.

    Returns the leaf's section, the node to resume from (`NO_NODE` if there is no such leaf) and the number of
    nodes tested.
    """
    tested = int64(0)
    while blob[Index(node)] != 0:
        tested += 1
        at = node + NODE_WORDS
        stop = at + BOUND_WORDS * int64(blob[Index(node)])
        while at < stop and bound_holds(at, blob, facts, entry_label):
            at += BOUND_WORDS
        if at < stop:
            node += blob[Index(node + NODE_SKIP)]
        elif blob[Index(node + NODE_SECTION)] != 0:
            return node + blob[Index(node + NODE_SECTION)], stop, tested
        else:
            node = stop
    return int64(0), int64(NO_NODE), tested
