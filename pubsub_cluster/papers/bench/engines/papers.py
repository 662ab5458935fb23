"""The papers' matchers as baselines on benchmark workloads.

Their predicates are single comparisons or ranges. A set is indexed as the range around its members, and
membership is then checked on the subscriptions that the matcher returns.
"""

from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8, I4, I8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.papers.bench.engines.predicates import Tests, UnsupportedWorkload, mark, passes, tests_of
from pubsub_cluster.papers.common.matching.conjunctions import ABSENT, Comparison, Conjunctions
from pubsub_cluster.papers.common.workloads.rules import MISSING, TOP, Events, Rules
from pubsub_cluster.papers.htree.algorithms.range_matcher import RangeMatcher
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges
from pubsub_cluster.papers.matchers import make_matcher
from pubsub_cluster.papers.riabov.algorithms.boxes import NO_VALUE
from pubsub_cluster.papers.riabov.algorithms.spatial import BoxMatcher
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered
from pubsub_cluster.workers.kernels._jit import kernel

BOX_SIDES_MAX = 1 << 26


class PaperBaseline:
    """Loads `rules` into the search structure of a named matcher; one that clusters is given the `sample`.

    Attributes
    ----------
    search : callable
        Returns (event, subscription) of the matches of `rows_of`, unsorted and before sets are checked.
    """

    def __init__(self, name: str, rules: Rules, sample: Events) -> None:
        matcher: Any = make_matcher(name)
        takes_ranges = isinstance(matcher, BoxMatcher | RangeMatcher)
        self._absent, self._rules, self._tests = NO_VALUE if takes_ranges else ABSENT, rules, tests_of(rules)
        if not takes_ranges and (np.diff(rules.member_start) <= rules.except_).all():  # only ``!=``
            self._tests = self._tests._replace(member=rules.member[:0])
        try:
            if takes_ranges:
                _fill_with_ranges(matcher, rules)
            else:
                if isinstance(matcher.core, Clustered):
                    matcher.core.observe(self.rows_of(sample))
                matcher.core.build(_conjunctions_of(rules))
        except CallerError as error:
            raise UnsupportedWorkload(error.condition) from error
        self.search, self.size_bytes = (
            matcher._search if takes_ranges else matcher.core.match,
            matcher.memory_bytes(),
        )

    def rows_of(self, events: Events) -> F8:
        """Return events as the search structure reads them."""
        return np.where(events.value == MISSING, self._absent, events.value)

    def match(self, events: Events) -> I8:
        """Return the checksum of each event."""
        sums = np.zeros(events.size, np.int64)
        event, subscription = (one.astype(np.int64, copy=False) for one in self.search(self.rows_of(events)))
        sum_matches(
            (event, subscription), events.value, self._rules.start, self._rules.literal, self._tests, sums
        )
        return sums


def _fill_with_ranges(matcher: BoxMatcher | RangeMatcher, rules: Rules) -> None:
    lo, hi = (one.astype(np.float64)[rules.literal] for one in _ends_of(rules))
    attribute, owner = rules.attribute[rules.literal], np.arange(rules.size, dtype=np.int64)
    place = attribute, owner.repeat(np.diff(rules.start))
    if len(np.unique(place[1] * len(rules.domains) + attribute)) < len(attribute):
        raise UnsupportedWorkload("one range for each attribute only")
    if isinstance(matcher, RangeMatcher):
        matcher._fill(Ranges(rules.start, attribute, lo, hi), owner)
        return
    if len(rules.domains) * rules.size > BOX_SIDES_MAX:
        raise UnsupportedWorkload("too many dimensions for boxes")
    lows, highs = (np.full((len(rules.domains), rules.size), end) for end in (-np.inf, np.inf))
    lows[place], highs[place] = lo, hi
    matcher.forest.build(lows, highs, owner)


def _ends_of(rules: Rules) -> tuple[I4, I4]:
    lo, hi = rules.lo.copy(), rules.hi.copy()
    sets = np.flatnonzero((np.diff(rules.member_start) > 0) & ~rules.except_)
    lo[sets] = rules.member[rules.member_start[sets]]
    hi[sets] = rules.member[rules.member_start[sets + 1] - 1]
    return lo, hi


def _conjunctions_of(rules: Rules) -> Conjunctions:
    lo, hi = _ends_of(rules)
    differs = np.flatnonzero((np.diff(rules.member_start) == 1) & rules.except_)
    lo[differs] = hi[differs] = rules.member[rules.member_start[differs]]
    # Each predicate has two possible comparisons: `= lo` or `>= lo`, and `<= hi`. Open ends need none.
    has_upper = (lo != hi) & (hi < TOP)
    is_used = np.column_stack(((lo > -TOP) | ~has_upper, has_upper))
    comparison = np.full((len(lo), 2), Comparison.LE, np.int8)
    comparison[:, 0] = np.where(lo == hi, Comparison.EQ, Comparison.GE)
    comparison[differs, 0] = Comparison.NE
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
