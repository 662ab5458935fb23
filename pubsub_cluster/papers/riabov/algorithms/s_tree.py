"""S-tree: an unbalanced tree of boxes, packed top-down (Aggarwal et al. 1999; RIABOV section 3).

An event is a point and a subscription a box. A search descends into every child whose bounding box contains
the point. For packing (`s_tree_packing`), infinite bounds are clamped to the outermost finite ones.
`packed_tree.Forest` adds updates, which the paper does not cover.

Search is fast when boxes are small in all dimensions. With unbounded sides or many dimensions, bounding
boxes overlap and it degrades to a scan. Supports only boxes (`boxes`).
"""

from functools import partial
from typing import Any

import numpy as np

from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.riabov.algorithms.packed_tree import Tree, bounded, make_tree
from pubsub_cluster.papers.riabov.algorithms.s_tree_packing import BRANCH, SKEW, pack_nodes
from pubsub_cluster.papers.riabov.algorithms.spatial import BoxMatcher


def pack(lo: Any, hi: Any, branch: int = BRANCH, skew: float = SKEW, bottom_up: bool = False) -> Tree:
    """Pack boxes into an S-tree.

    Parameters
    ----------
    lo, hi : T[dimensions, boxes]
        Closed; at least one box. Ends may be infinite.
    branch, skew, bottom_up
        As for `pack_nodes`.
    """
    nodes = pack_nodes(*bounded(lo.astype(np.float64), hi.astype(np.float64)), branch, skew, bottom_up)
    return make_tree(
        lo, hi, nodes.order, nodes.first_child, nodes.child_count, nodes.is_leaf.astype(np.uint8)
    )


class STree(BoxMatcher):
    """An S-tree as an `interface.Matcher`.

    Parameters
    ----------
    schema : Schema
    branch, skew
        As for `pack`.
    """

    def __init__(self, schema: Schema = EMPTY_SCHEMA, branch: int = BRANCH, skew: float = SKEW) -> None:
        super().__init__("s-tree", partial(pack, branch=branch, skew=skew), schema)
