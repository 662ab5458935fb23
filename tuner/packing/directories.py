"""Lays search trees (`tuner.packing.trees`) out as directories of the blob (format: `shm.index.blob`)."""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.shm.index import blob as form
from pubsub_cluster.tuner.packing.trees import NO_DIMENSION, Nodes

SPLIT_CANDIDATES_MIN, SPLIT_DEPTH_MAX = 2_040, 2
"""A slot's tree in which an event is expected to open more entries than this is replaced by its subtrees, for
at most two levels, so that several shards can share the work.
"""


class Directories(NamedTuple):
    """Directories in the order of their keys.

    Attributes
    ----------
    nodes : Nodes
    first : int64[d]
        The first node of each.
    words : int64[d]
    candidates : float64[d]
        Nodes and entries that an event is expected to examine, as `workers.kernels.matching.observe` counts.
    """

    nodes: Nodes
    first: I8
    words: I8
    candidates: F8


def plan_directories(nodes: Nodes, key: I8, is_chained: bool) -> Directories:
    """Make one directory for each key if `is_chained`, and otherwise for each tree; `key` is by node."""
    opened = nodes.probability * nodes.size * nodes.is_leaf
    if is_chained:
        first = np.flatnonzero(np.diff(key, prepend=-1))
    else:
        up_to = np.append(0.0, np.cumsum(opened))
        is_heavy = up_to[_after_subtree(nodes)] - up_to[:-1] > SPLIT_CANDIDATES_MIN
        is_kept = ~is_heavy | (nodes.depth >= SPLIT_DEPTH_MAX)
        nodes, opened = Nodes._make(column[is_kept] for column in nodes), opened[is_kept]
        covered = np.maximum.accumulate(nodes.begin + nodes.size)
        first = np.flatnonzero(nodes.begin >= np.append(0, covered[:-1]))
    words = np.add.reduceat(_node_words(nodes), first) + 2
    return Directories(nodes, first, words, np.add.reduceat(opened + _tested(nodes), first))


def write_directories(out: I4, start: I8, directories: Directories, leaf_start: I8) -> None:
    """Write directories at the words `start`; `leaf_start` has the section of each leaf."""
    nodes, first, words, _ = directories
    out[start], out[start + words - 1] = form.HEAD_DIRECTORY, 0
    before = np.append(0, np.cumsum(_node_words(nodes)))
    at = before[:-1] + np.repeat(start + 1 - before[first], np.diff(first, append=len(nodes.begin)))
    is_used = nodes.code != NO_DIMENSION
    out[at] = is_used.sum(axis=1)
    out[at + form.NODE_SKIP] = before[_after_subtree(nodes)] - before[:-1]
    out[at + form.NODE_SECTION] = 0
    out[at[nodes.is_leaf] + form.NODE_SECTION] = leaf_start - at[nodes.is_leaf]
    node, column = np.nonzero(is_used)
    to, code = at[node] + form.NODE_WORDS + form.BOUND_WORDS * column, nodes.code[is_used]
    sign = np.where(code & form.BOUND_OUTSIDE, -1, 1)
    out[to], out[to + 1], out[to + 2] = code, sign * nodes.lo[is_used], sign * nodes.hi[is_used]


def _node_words(nodes: Nodes) -> I8:
    words: I8 = form.NODE_WORDS + form.BOUND_WORDS * (nodes.code != NO_DIMENSION).sum(axis=1)
    return words


def _after_subtree(nodes: Nodes) -> I8:
    """Return for each node the first later one that is not below it."""
    return np.searchsorted(nodes.begin, nodes.begin + nodes.size)


def _tested(nodes: Nodes) -> F8:
    """Return the probability that each node is tested: that of its parent, or 1 without one."""
    tested = np.ones(len(nodes.begin))
    for depth in range(int(nodes.depth.max())):
        above, below = np.flatnonzero(nodes.depth == depth), np.flatnonzero(nodes.depth == depth + 1)
        if len(above):
            parent = above[np.searchsorted(above, below) - 1]
            is_child = (parent < below) & (nodes.begin[below] < nodes.begin[parent] + nodes.size[parent])
            tested[below[is_child]] = nodes.probability[parent[is_child]]
    return tested
