"""The workloads of TOPSS and LESUB, converted from their matchers' columns to those of `bench`."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.papers.common.matching.conjunctions import Comparison, Conjunctions
from pubsub_cluster.papers.common.workloads.rules import MISSING, TOP, Domain, Events, Rules, sorted_within
from pubsub_cluster.papers.lesub.workloads import LeSubscribe
from pubsub_cluster.papers.topss.workloads import T4


@dataclass(frozen=True)
class Converted:
    """A `workloads.Workload` of ``<``, ``>``, ``=`` and ``!=`` on integers."""

    name: str
    subscriptions: int
    seed: int
    attribute_count: int
    conjunctions: Callable[[], Conjunctions]
    rows: Callable[[int, int], F8]

    @property
    def domains(self) -> tuple[Domain, ...]:
        """The attributes."""
        return tuple(Domain(f"a{number}") for number in range(self.attribute_count))

    def rules(self) -> Rules:
        """Draw the subscriptions."""
        drawn = self.conjunctions()
        distinct, literal = np.unique(np.stack(drawn[2:]).astype(np.int32), axis=1, return_inverse=True)
        attribute, comparison, constant = np.ascontiguousarray(distinct)
        is_equal, differs = comparison == Comparison.EQ, comparison == Comparison.NE
        return Rules(
            self.domains,
            attribute,
            np.select([is_equal, comparison == Comparison.GT], [constant, constant + 1], -TOP),
            np.select([is_equal, comparison == Comparison.LT], [constant, constant - 1], TOP),
            differs,
            np.append(0, differs.cumsum()),
            constant[differs],
            drawn.stops,
            sorted_within(literal.astype(np.int32), drawn.stops),
        )

    def events(self, count: int, first: int = 0) -> Events:
        """Draw events [first, first + count)."""
        rows = self.rows(count, first)
        return Events(self.domains, np.where(np.isnan(rows), MISSING, rows).astype(np.int32))


def t4(subscriptions: int, seed: int) -> Converted:
    """Return the workload of TOPSS's tables 1 and 2."""
    made = replace(T4, seed=seed)
    return Converted(
        "T4", subscriptions, seed, made.attributes, partial(made.conjunctions, subscriptions), made.events
    )


def lesub(subscriptions: int, seed: int) -> Converted:
    """Return LESUB's workload."""
    made = LeSubscribe(subscriptions, seed)
    return Converted("LESUB", subscriptions, seed, made.attributes, made.conjunctions, made.events)
