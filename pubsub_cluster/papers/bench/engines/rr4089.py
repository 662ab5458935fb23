"""Counting and propagation (`papers.rr4089.algorithms`) as baselines on benchmark workloads.

The paper's predicates are single comparisons. A range becomes two of them. A set is indexed as the range
around its members, and membership is then checked on the subscriptions that the matcher returns.
"""

from __future__ import annotations

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.papers.bench.engines.predicates import Tests, mark, passes, tests_of
from pubsub_cluster.papers.common.matching.conjunctions import ABSENT, Comparison, Conjunctions
from pubsub_cluster.papers.common.workloads.rules import MISSING, TOP, Events, Rules
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered, TwoPhase
from pubsub_cluster.workers.kernels._jit import kernel


class TwoPhaseBaseline:
    """Loads `rules` into an empty matcher; propagation chooses its access predicates by `sample`."""

    def __init__(self, matcher: TwoPhase, rules: Rules, sample: Events) -> None:
        if isinstance(matcher, Clustered):
            matcher.observe(_rows_of(sample))
        matcher.build(_conjunctions_of(rules))
        self._matcher, self._rules, self._tests = matcher, rules, tests_of(rules)

    def match(self, events: Events) -> I8:
        """Return the checksum of each event."""
        sums = np.zeros(events.size, np.int64)
        pairs = self._matcher.match(_rows_of(events))
        sum_matches(pairs, events.value, self._rules.start, self._rules.literal, self._tests, sums)
        return sums


def _rows_of(events: Events) -> F8:
    return np.where(events.value == MISSING, ABSENT, events.value)


def _conjunctions_of(rules: Rules) -> Conjunctions:
    lo, hi = rules.lo.copy(), rules.hi.copy()
    sets = np.flatnonzero((np.diff(rules.member_start) > 0) & ~rules.except_)
    lo[sets] = rules.member[rules.member_start[sets]]
    hi[sets] = rules.member[rules.member_start[sets + 1] - 1]
    # Each predicate has two possible comparisons: `= lo` or `>= lo`, and `<= hi`. Open ends need none.
    has_upper = (lo != hi) & (hi < TOP)
    is_used = np.column_stack(((lo > -TOP) | ~has_upper, has_upper))
    comparison = np.full((len(lo), 2), Comparison.LE, np.int8)
    comparison[:, 0] = np.where(lo == hi, Comparison.EQ, Comparison.GE)
    position, side = np.nonzero(is_used[rules.literal])
    predicate = rules.literal[position]
    return Conjunctions(
        np.arange(rules.size, dtype=np.int64),
        np.searchsorted(position, rules.start),
        rules.attribute[predicate],
        comparison[predicate, side],
        np.column_stack((lo, hi)).astype(np.float64)[predicate, side],
    )


@kernel
def sum_matches(pairs: tuple[I8, I8], value: I4, start: I8, literal: I4, tests: Tests, sums: I8) -> None:
    """Add to `sums` the marks of the (event, subscription) pairs whose set predicates hold too."""
    events, subscriptions = pairs
    for pair in range(len(events)):
        event, subscription = events[pair], subscriptions[pair]
        holds = True
        if len(tests.member):
            for at in range(start[subscription], start[subscription + 1]):
                predicate = literal[at]
                holds = holds and passes(predicate, value[event, tests.attribute[predicate]], tests)
        if holds:
            sums[event] += mark(subscription)
