"""Matchers of LESUB, by name."""

from functools import partial

from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher, Core
from pubsub_cluster.papers.common.matching.interface import Entry
from pubsub_cluster.papers.lesub.algorithms.aguilera import Aguilera
from pubsub_cluster.papers.lesub.algorithms.equality_preferred import EqualityPreferred
from pubsub_cluster.papers.lesub.algorithms.fair_predicate import FairPredicate
from pubsub_cluster.papers.lesub.algorithms.gough import Gough, grow
from pubsub_cluster.papers.lesub.algorithms.hanson import Hanson
from pubsub_cluster.papers.lesub.algorithms.neon import Neon
from pubsub_cluster.papers.lesub.algorithms.quarantining import Quarantining

_CORES: dict[str, tuple[type[Core], str]] = {
    "fair-predicate": (FairPredicate, "each predicate once, then all sums compared"),
    "equality-preferred": (EqualityPreferred, "clusters by equalities, the other predicates counted"),
    "quarantining": (Quarantining, "clusters by equalities, the other predicates checked one by one"),
    "gough": (Gough, "a tree with one path per event; space explodes"),
    "hanson": (Hanson, "the most selective predicate in an interval tree, the others evaluated"),
    "aguilera": (Aguilera, "a tree of tests with don't-care edges"),
}
ENTRIES: dict[str, Entry] = {
    name: Entry(partial(ConjunctionMatcher, name, core), "LESUB", about, (), grow if core is Gough else None)
    for name, (core, about) in _CORES.items()
} | {
    "neon": Entry(
        partial(ConjunctionMatcher, "neon", Neon, takes_attributes=True),
        "LESUB",
        "tables of operations and predicates; compares attributes with each other too",
    )
}
