"""Matchers of RR-4089, by name."""

from pubsub_cluster.papers.common.matching.interface import Entry
from pubsub_cluster.papers.rr4089.algorithms import counting, dynamic, propagation, static

PAPER = "RR-4089"
ENTRIES: dict[str, Entry] = {
    "counting": Entry(counting.matcher, PAPER, "a hit per satisfied predicate; all hits: a match"),
    "propagation": Entry(propagation.matcher, PAPER, "clusters behind single equality predicates"),
    "propagation-prefetch": Entry(
        propagation.matcher_with_prefetch, PAPER, "the same, asking ahead for cache lines of clusters"
    ),
    "static": Entry(
        static.matcher, PAPER, "clusters behind tables that a cost model chooses", ("space_max",)
    ),
    "dynamic": Entry(
        dynamic.matcher,
        PAPER,
        "clusters behind tables that follow the subscriptions and events",
        dynamic.Thresholds._fields,
    ),
}
