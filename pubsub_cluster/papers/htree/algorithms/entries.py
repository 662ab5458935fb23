"""Matchers of HTREE, by name."""

from pubsub_cluster.papers.common.matching.interface import Entry
from pubsub_cluster.papers.htree.algorithms.h_tree import HTree
from pubsub_cluster.papers.htree.algorithms.simple import Simple
from pubsub_cluster.papers.htree.algorithms.tama import Tama

ENTRIES: dict[str, Entry] = {
    "h-tree": Entry(
        HTree,
        "HTREE",
        "ranges in a hash table over overlapping cells of several attributes",
        ("cells", "levels"),
    ),
    "tama": Entry(Tama, "HTREE", "pieces of ranges on 13 levels, counted; candidates are verified"),
    "simple": Entry(Simple, "HTREE", "every subscription, to the first range that does not hold"),
}
