"""All matchers, by name."""

from __future__ import annotations

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.language.schema import EMPTY_SCHEMA, Schema
from pubsub_cluster.papers.common.matching.interface import Entry, Matcher
from pubsub_cluster.papers.common.matching.naive import Naive
from pubsub_cluster.papers.htree.algorithms import entries as htree
from pubsub_cluster.papers.lesub.algorithms import entries as lesub
from pubsub_cluster.papers.riabov.algorithms import entries as riabov
from pubsub_cluster.papers.rr4089.algorithms import entries as rr4089
from pubsub_cluster.papers.topss.algorithms import entries as topss

MATCHERS: dict[str, Entry] = {
    "naive": Entry(Naive, "all", "every subscription for every event; the reference"),
    **rr4089.ENTRIES,
    **topss.ENTRIES,
    **riabov.ENTRIES,
    **htree.ENTRIES,
    **lesub.ENTRIES,
}


def make_matcher(name: str, schema: Schema = EMPTY_SCHEMA) -> Matcher:
    """Return a new matcher.

    Raises
    ------
    CallerError
        There is none of this name.
    """
    if name not in MATCHERS:
        raise CallerError("there is no such matcher", seen=name, limit=list(MATCHERS))
    return MATCHERS[name].make(schema)
