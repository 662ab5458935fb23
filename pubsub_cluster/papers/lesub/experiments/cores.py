"""Timing of LESUB's counting algorithms and a naive baseline."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Protocol

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions
from pubsub_cluster.papers.common.matching.rows import matched_rows
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical
from pubsub_cluster.papers.lesub.algorithms.counting_kernels import COUNTERS, evaluate_all
from pubsub_cluster.papers.lesub.algorithms.equality_preferred import EqualityPreferred
from pubsub_cluster.papers.lesub.algorithms.fair_predicate import FairPredicate
from pubsub_cluster.papers.lesub.algorithms.quarantining import Quarantining
from pubsub_cluster.papers.lesub.workloads import LeSubscribe


class Naive:
    """The naive algorithm over columns; its catalogue does not change."""

    def __init__(self) -> None:
        self.counters = np.zeros(COUNTERS, np.int64)
        self._catalogue: Any = None

    def build(self, catalogue: Conjunctions) -> None:
        """See `conjunctions.Core`."""
        self._catalogue = tuple(catalogue)
        self.counters[:] = 0

    def match(self, values: F8) -> tuple[I8, I8]:
        """See `conjunctions.Core`."""

        def match_row(event: F8, found: I8) -> int:
            return int(evaluate_all(self._catalogue, event, found, self.counters))

        return matched_rows(values, len(self._catalogue[0]), match_row)


class Counted(Protocol):
    """A core that counts its work."""

    counters: I8

    def build(self, catalogue: Conjunctions) -> None:
        """See `conjunctions.Core`."""

    def match(self, values: F8) -> tuple[I8, I8]:
        """See `conjunctions.Core`."""


CORES: dict[str, Callable[[], Counted]] = {
    "naive": Naive,
    "fair-predicate": FairPredicate,
    "equality-preferred": EqualityPreferred,
    "quarantining": Quarantining,
}
PASSES = 9


def built(names: tuple[str, ...], catalogue: Conjunctions) -> dict[str, Counted]:
    """Return matchers that hold a catalogue and are compiled."""
    cores = {}
    for name in names:
        cores[name] = CORES[name]()
        cores[name].build(catalogue)
        cores[name].match(np.zeros((1, int(catalogue.attribute.max()) + 1)))
    return cores


def measured(made: LeSubscribe, cores: Mapping[str, Counted], events: F8) -> list[dict[str, Any]]:
    """Alternate the matchers; return a line for each, with its median time and its operation counts.

    Answers are compared in every pass.
    """
    answers, match_counts = set(), {}

    def pass_s(name: str) -> float:
        cores[name].counters[:] = 0
        (row, owner), _, cpu_s = timed(lambda: cores[name].match(events))
        order = np.lexsort((owner, row))
        answers.add((row[order].tobytes(), owner[order].tobytes()))
        match_counts[name] = len(row)
        return cpu_s

    seconds = typical(in_rounds({name: partial(pass_s, name) for name in cores}, PASSES))
    assert len(answers) == 1, "two matchers disagree"
    return [
        {
            "subscriptions": made.subscriptions,
            "matcher": name,
            "equality probability": made.equality_probability,
            "values of strings": made.string_values,
            "us per event": 1e6 * seconds[name] / len(events),
            "matches per event": match_counts[name] / len(events),
            **{
                f"{what} per event": float(core.counters[at]) / len(events)
                for at, what in enumerate(("probes", "additions", "comparisons", "look-ups", "checks"))
            },
        }
        for name, core in cores.items()
    ]
