"""Arranges large groups of entries with ranges as search trees, so that an event skips most of them.

Entries with the same key, shape and most selective dimension (`tuner.model.bounds`) form one tree. It is a
packed R-tree: each node is sorted along the dimension that leaves the fewest expected candidates, and cut
into equal parts. Thresholds on one attribute thus end up sorted, and boxes tiled. All trees are built
together, one level at a time. `tuner.packing.directories` writes them.
"""

from typing import NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8, expand_slices
from pubsub_cluster.shm.index import blob as form
from pubsub_cluster.tuner.model.bounds import UNBOUNDED, Bounds, bounds_of, pass_probability
from pubsub_cluster.tuner.model.entries import Bools, Entries
from pubsub_cluster.tuner.model.predicates import Predicates

LEAF_ENTRIES_MIN, LEAF_ENTRIES_MAX = 16, 64
"""A node between these sizes is split only if an event is then expected to open at most `SHARE_MAX` of it."""

PASSING_ENTRIES_MAX = 2_040
"""The size of a leaf that is only opened when about as many entries pass; see `_is_implied`."""

CHILDREN_MAX = 4
DIMENSIONS_MAX = 3
SHARE_MAX = 0.4

TREE_ENTRIES_MIN, TREE_ENTRIES_CERTAIN = 48, 96
"""From the second number on, entries with few dimensions get a tree whatever the estimates say. They cannot
know that, for example, the prices of one symbol lie close together. Other entries get one if an event is
expected to open at most `SHARE_MAX` of them.
"""

SCAN_ENTRIES_PER_LEAF, OPENED_LEAVES_MIN = 250, 6
"""Opening a leaf takes about as long as scanning this many entries in uniform columns. A tree is dropped if
sampled events would open at least the second number of short leaves, and a scan is faster than that.
"""

OWN_DIMENSION_FACTOR = 16.0
"""An entry joins the tree of its group's most selective dimension, unless another of its ranges is this many
times more selective. Boxes thus form one tree, not one for each side.
"""

BLOCK_ENTRIES = 1 << 16
"""Groups are processed in blocks of about this many entries, to bound the temporary memory."""

NO_DIMENSION = -1


class Nodes(NamedTuple):
    """Nodes of trees, in depth-first order. D is `DIMENSIONS_MAX`.

    Attributes
    ----------
    begin, size : int64[n]
        The node's entries in `Forest.position`.
    depth : int64[n]
    is_leaf : bool[n]
    probability : float64[n]
        That an event which reaches the cluster passes the node's bounds.
    code, lo, hi : int32[n, D]
        The bounds: codes as in `shm.index.blob`, with `NO_DIMENSION` in unused columns at the end, and labels
        as in `tuner.model.bounds`.
    """

    begin: I8
    size: I8
    depth: I8
    is_leaf: Bools
    probability: F8
    code: I4
    lo: I4
    hi: I4


class Forest(NamedTuple):
    """Trees in the order of their groups; `position` lists their entries' positions, leaf by leaf."""

    position: I8
    nodes: Nodes


class _Boxes(NamedTuple):
    """The dimensions of T trees, and the bounds of their m entries in those dimensions."""

    dimension: I8  # [D, T]
    is_merged: Bools  # [D, T]
    lo: I4  # [D, m]
    hi: I4  # [D, m]


def plan_trees(entries: Entries, order: I8, group_begin: I8, predicates: Predicates) -> Forest | None:
    """Build the trees of the groups that start at `group_begin` in `order`; None if there are none."""
    size = np.diff(group_begin, append=len(order))
    large = np.flatnonzero((size >= TREE_ENTRIES_MIN) & (entries.shape[order[group_begin]] != 0))
    if not len(large) or not (predicates.is_range.any() or predicates.is_exists.any()):
        return None
    forests, offset = [], 0
    block = (np.cumsum(size[large]) - size[large]) // BLOCK_ENTRIES
    for groups in np.split(large, np.flatnonzero(np.diff(block)) + 1):
        position = expand_slices(group_begin[groups], size[groups])
        bounds = bounds_of(order[position], entries, predicates)
        found = _plan_block(bounds, np.repeat(groups, size[groups]), entries.cells > 0, predicates)
        if found is not None:
            nodes = found.nodes._replace(begin=found.nodes.begin + offset)
            forests.append(Forest(position[found.position], nodes))
            offset += len(found.position)
    if not offset:
        return None
    return Forest(np.concatenate([one.position for one in forests]), _join([one.nodes for one in forests]))


def _plan_block(bounds: Bounds, group: I8, is_in_cell: bool, predicates: Predicates) -> Forest | None:
    """Build the trees of some entries, given the group of each."""
    passes = pass_probability(bounds.dimension, bounds.lo, bounds.hi, predicates)
    member, size = _tree_members(bounds, passes, group, predicates)
    if not len(member):
        return None
    boxes = _boxes(bounds, passes, member, size, len(group))
    order, nodes = _grow(boxes, size, predicates)
    tree = np.cumsum(nodes.depth == 0) - 1
    if is_in_cell:  # the event is known to lie near the entries
        root = np.maximum(nodes.probability[nodes.depth == 0], 1e-300)
        nodes = nodes._replace(probability=nodes.probability / root[tree])
    opened = np.bincount(tree, nodes.probability * nodes.size * nodes.is_leaf)
    bound_count = np.add.reduceat(np.bincount(bounds.owner)[member], np.cumsum(size) - size)
    is_kept = (size >= TREE_ENTRIES_CERTAIN) & (bound_count <= DIMENSIONS_MAX * size)
    is_kept |= opened <= SHARE_MAX * size
    leaves = np.bincount(tree, nodes.probability * (nodes.is_leaf & (nodes.size <= LEAF_ENTRIES_MAX)))
    can_scan = np.append(predicates.is_sampled & (predicates.label_count <= form.HALF_MAX), True)
    is_slower = leaves >= np.maximum(size / SCAN_ENTRIES_PER_LEAF, OPENED_LEAVES_MIN)
    is_kept &= ~(is_slower & can_scan[boxes.dimension >> 1].all(axis=0))  # NO_DIMENSION picks the True
    nodes = nodes._replace(begin=nodes.begin - np.cumsum(size * ~is_kept)[tree])
    return Forest(
        member[order][np.repeat(is_kept, size)], Nodes._make(column[is_kept[tree]] for column in nodes)
    )


def _tree_members(bounds: Bounds, passes: F8, group: I8, predicates: Predicates) -> tuple[I8, I8]:
    """Return the entries that belong to trees, tree by tree, and the size of each tree."""
    first = np.flatnonzero(np.diff(bounds.owner, prepend=-1))
    count = np.diff(first, append=len(passes))
    pair = group[bounds.owner] * (2 * len(predicates.label_count)) + bounds.dimension
    _, pair_of = np.unique(pair, return_inverse=True)
    usual = (np.bincount(pair_of, passes) / np.bincount(pair_of))[pair_of]
    least = np.repeat(np.minimum.reduceat(passes, first), count)
    score = np.where(passes <= OWN_DIMENSION_FACTOR * least, usual, np.inf)
    best = np.flatnonzero(score == np.repeat(np.minimum.reduceat(score, first), count))
    best = best[np.diff(bounds.owner[best], prepend=-1) != 0]
    owner, tree = bounds.owner[best], pair_of[best]
    order = np.argsort(tree, kind="stable")
    size = np.diff(np.flatnonzero(np.diff(tree[order], prepend=-1)), append=len(tree))
    is_large = size >= TREE_ENTRIES_MIN
    return owner[order][np.repeat(is_large, size)], size[is_large]


def _boxes(bounds: Bounds, passes: F8, member: I8, size: I8, entry_count: int) -> _Boxes:
    """Choose for each tree the dimensions in which events fail the most entries."""
    place = np.full(entry_count, -1)
    place[member] = np.arange(len(member))
    item = np.flatnonzero(place[bounds.owner] >= 0)
    at = place[bounds.owner[item]]
    radix = int(bounds.dimension.max()) + 1
    pair = np.repeat(np.arange(len(size)), size)[at] * radix + bounds.dimension[item]
    pair, pair_of = np.unique(pair, return_inverse=True)
    tree = pair // radix
    row = np.empty(len(pair), np.int64)
    row[np.lexsort((-np.bincount(pair_of, 1.0 - passes[item]), tree))] = np.arange(len(pair))
    row -= np.searchsorted(tree, tree)
    height = min(int(row.max()) + 1, DIMENSIONS_MAX)
    dimension = np.full((height, len(size)), NO_DIMENSION)
    is_chosen = row < height
    dimension[row[is_chosen], tree[is_chosen]] = pair[is_chosen] % radix
    is_used = is_chosen[pair_of]
    item, at, pair_of = item[is_used], at[is_used], pair_of[is_used]
    lo = np.full((height, len(member)), -UNBOUNDED, np.int32)
    hi = -lo
    lo[row[pair_of], at], hi[row[pair_of], at] = bounds.lo[item], bounds.hi[item]
    is_merged = np.zeros(dimension.shape, bool)
    merged = pair_of[bounds.is_merged[item]]
    is_merged[row[merged], tree[merged]] = True
    return _Boxes(dimension, is_merged, lo, hi)


def _grow(boxes: _Boxes, tree_size: I8, predicates: Predicates) -> tuple[I8, Nodes]:
    """Split the trees level by level; return the order of the entries and all nodes."""
    by_rank = np.argsort((boxes.lo.astype(np.int64) << 32) + boxes.hi, axis=1, kind="stable")
    rank = np.empty_like(by_rank)
    np.put_along_axis(rank, by_rank, np.arange(rank.shape[1]), axis=1)
    code = (boxes.dimension >> 1) << form.BOUND_SHIFT | (boxes.dimension & 1) * form.BOUND_OUTSIDE
    code = np.where(boxes.dimension < 0, NO_DIMENSION, code | boxes.is_merged * form.BOUND_SPANNED)
    order = np.arange(rank.shape[1])
    tree, begin, size = np.arange(len(tree_size)), np.cumsum(tree_size) - tree_size, tree_size
    levels: list[Nodes] = []
    while len(tree):
        entry = order[expand_slices(begin, size)]
        lo, hi, probability = _hulls(boxes, entry, tree, size, predicates)
        is_implied = _is_implied(boxes, entry, tree, size, (lo, hi))

        parent, child_begin, child_size = _children(begin, size)
        at, node = expand_slices(begin, size), np.repeat(np.arange(len(tree)), size)
        least = np.full(len(tree), np.inf)
        for row in range(len(rank)):
            tried = by_rank[row][np.sort(node << 32 | rank[row][entry]) & 0xFFFFFFFF]
            _, _, passes = _hulls(boxes, tried, tree[parent], child_size, predicates)
            opened = np.bincount(parent, passes * child_size, len(tree))
            is_better = np.repeat(opened < least, size)
            order[at[is_better]] = tried[is_better]
            least = np.minimum(least, opened)

        is_leaf = size <= np.where(least < SHARE_MAX * probability * size, LEAF_ENTRIES_MIN, LEAF_ENTRIES_MAX)
        is_leaf |= is_implied & (size <= PASSING_ENTRIES_MAX)
        bounds = (_by_node(column) for column in (code[:, tree], lo, hi))
        levels.append(Nodes(begin, size, np.full(len(tree), len(levels)), is_leaf, probability, *bounds))
        is_born = ~is_leaf[parent]
        tree, begin, size = tree[parent[is_born]], child_begin[is_born], child_size[is_born]
    nodes = _join(levels)
    depth_first = np.lexsort((nodes.depth, nodes.begin))
    return order, Nodes._make(column[depth_first] for column in nodes)


def _is_implied(boxes: _Boxes, entry: I8, tree: I8, size: I8, hull: tuple[I4, I4]) -> Bools:
    """Return which nodes of a level are opened only if all of their own or of a neighbour's entries pass.

    Splitting such a node could at most halve the work, and long sections are scanned faster. Sorted
    thresholds thus get short leaves at the end that events reach first, and ever longer ones after it.
    """
    first = np.cumsum(size) - size
    inner_lo = np.maximum.reduceat(boxes.lo.take(entry, 1), first, axis=1)
    inner_hi = np.minimum.reduceat(boxes.hi.take(entry, 1), first, axis=1)
    found = np.zeros(len(size), bool)
    for step in (-1, 0, 1):
        other = np.clip(np.arange(len(size)) + step, 0, len(size) - 1)
        is_inside = (inner_lo[:, other] <= hull[0]) & (hull[1] <= inner_hi[:, other])
        found |= is_inside.all(axis=0) & (tree[other] == tree)
    return found


def _children(begin: I8, size: I8) -> tuple[I8, I8, I8]:
    """Cut nodes into equal parts; return the parent, first entry and size of each part."""
    count = np.minimum(-(-size // LEAF_ENTRIES_MIN), CHILDREN_MAX)
    parent = np.repeat(np.arange(len(size)), count)
    number = expand_slices(np.zeros_like(count), count)
    first, stop = (size[parent] * cut // count[parent] for cut in (number, number + 1))
    return parent, begin[parent] + first, stop - first


def _hulls(boxes: _Boxes, entry: I8, tree: I8, size: I8, predicates: Predicates) -> tuple[I4, I4, F8]:
    """Return the bounds of nodes that have `size` of the entries each, and how often events pass them."""
    first = np.cumsum(size) - size
    lo = np.minimum.reduceat(boxes.lo.take(entry, 1), first, axis=1)
    hi = np.maximum.reduceat(boxes.hi.take(entry, 1), first, axis=1)
    return lo, hi, pass_probability(boxes.dimension[:, tree], lo, hi, predicates).prod(axis=0)


def _by_node(rows: I4 | I8) -> I4:
    """Turn [dimensions, nodes] into [nodes, DIMENSIONS_MAX]."""
    padded = np.full((rows.shape[1], DIMENSIONS_MAX), NO_DIMENSION, np.int32)
    padded[:, : len(rows)] = rows.T
    return padded


def _join(parts: list[Nodes]) -> Nodes:
    return Nodes._make(np.concatenate(column) for column in zip(*parts, strict=True))
