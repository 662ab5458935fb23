"""Propagation: index each subscription by its most selective equality (RR-4089 sections 2.2 and 6).

An event checks the clusters of the equalities it satisfies, at most one per attribute, with optional
prefetching. Subscriptions without an equality, which the report does not cover, are always checked.
"""

from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered

PREFETCHED = 3
"""Columns that are prefetched: more do not pay (section 2.2.3)."""


class Propagation(Clustered):
    """Single-equality clustering that prefetches the first `columns` columns."""

    def __init__(self, columns: int = 0) -> None:
        super().__init__(columns)


def matcher(schema: Schema = EMPTY_SCHEMA) -> ConjunctionMatcher:
    """Return propagation without prefetch."""
    return ConjunctionMatcher("propagation", Propagation, schema)


def matcher_with_prefetch(schema: Schema = EMPTY_SCHEMA) -> ConjunctionMatcher:
    """Return propagation with prefetch."""
    return ConjunctionMatcher("propagation-prefetch", lambda: Propagation(PREFETCHED), schema)
