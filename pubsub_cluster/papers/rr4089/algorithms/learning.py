"""Gives the clustering algorithms the statistics of the events that they match (RR-4089 section 4)."""

from collections.abc import Callable, Mapping

import numpy as np

from pubsub_cluster.base.arrays import F8, I8
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.papers.common.matching.conjunctions import ConjunctionMatcher, columns_of
from pubsub_cluster.papers.rr4089.algorithms.check_kernels import CHECKED, EVENTS_COUNTED
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered

SAMPLE_EVENTS = 1_024
GROWTH_MAX = 2.0
"""New statistics cost a round over all clusters. So they are taken when checks per event grow so much."""


class LearningMatcher(ConjunctionMatcher):
    """Keeps the latest events as a sample. Each build uses it, and with `adapts` the running matcher."""

    core: Clustered

    def __init__(self, name: str, make_core: Callable[[], Clustered], schema: Schema, adapts: bool) -> None:
        super().__init__(name, make_core, schema)
        self._make_clustered, self._adapts = make_core, adapts
        self._sample, self._sampled_count, self._sampled = np.zeros((SAMPLE_EVENTS, 0)), 0, self._dimensions
        self._checks_max: float | None = 0.0  # per event; None until it is measured with the new statistics
        self._counted = self.core.counters.copy()

    def _build(self, expressions: Mapping[int, Expression]) -> None:
        core, columns = self._make_clustered(), columns_of(expressions, self._dimensions, self._schema)
        if len(sample := self._sample[: self._sampled_count]):
            core.clusters.statistics.sample = self._dimensions.translated(sample, self._sampled)
        core.build(columns)
        self.core, self._checks_max, self._counted = core, 0.0, core.counters.copy()

    def _search(self, values: F8) -> tuple[I8, I8]:
        found, latest = self.core.match(values), values[-SAMPLE_EVENTS:]
        if self._sampled is not self._dimensions or latest.shape[1] != self._sample.shape[1]:
            self._sample, self._sampled_count = np.empty((SAMPLE_EVENTS, latest.shape[1])), 0
            self._sampled = self._dimensions
        self._sample[(self._sampled_count + np.arange(len(latest))) % SAMPLE_EVENTS] = latest
        self._sampled_count += len(latest)
        work = self.core.counters - self._counted
        if self._adapts and min(work[EVENTS_COUNTED], self._sampled_count) >= SAMPLE_EVENTS:
            self._counted, checks = self.core.counters.copy(), work[CHECKED] / work[EVENTS_COUNTED]
            if self._checks_max is not None and checks > self._checks_max:
                self.core.observe(self._sample.copy())
                self._checks_max = None
            else:
                self._checks_max = min(self._checks_max or np.inf, GROWTH_MAX * checks + 1)
        return found
