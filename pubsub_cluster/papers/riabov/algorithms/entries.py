"""Matchers of RIABOV, by name."""

from pubsub_cluster.papers.common.matching.interface import Entry
from pubsub_cluster.papers.riabov.algorithms.hilbert_r_tree import HilbertRTree
from pubsub_cluster.papers.riabov.algorithms.s_tree import STree

ENTRIES: dict[str, Entry] = {
    "s-tree": Entry(STree, "RIABOV", "boxes in an unbalanced tree, packed top-down", ("branch", "skew")),
    "hilbert-r-tree": Entry(
        HilbertRTree, "RIABOV", "boxes in an R-tree, packed along a Hilbert curve", ("branch",)
    ),
}
