"""Shows for many alerts at once that the misses of a publication cannot end them.

An alarm whose price has fallen, but not as far as its `clear_when`, misses every tick. A tick without a price
misses every rule. The decision would ask about each of these alerts. The answers here may say "perhaps" where
the decision's are "no", but never the opposite.

A *sparse* event matches few of the rules that its key has alerts of. Only such an event is worth a
worker's test.
"""

from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.alerts.columns import Mask
from pubsub_cluster.base.arrays import F8, I4, I8, U4
from pubsub_cluster.base.grouping import distinct, distinct_with_indices
from pubsub_cluster.coordinator.queues.deduplication.judging import Judge
from pubsub_cluster.coordinator.queues.deduplication.key_series import KeySeries
from pubsub_cluster.coordinator.queues.routing.endings import NEVER, RowEndings
from pubsub_cluster.coordinator.queues.routing.intake import Matched
from pubsub_cluster.coordinator.steps import Steps
from pubsub_cluster.language.expression import Reading
from pubsub_cluster.language.gaps import DERIVED
from pubsub_cluster.language.readings import read

ROUNDING = 1e-6  # a column of 32-bit floats shows other values than it is matched with


class Ignored(NamedTuple):
    """Which alerts no event of their series can end, and which none of its sparse events can."""

    every: Mask
    sparse: Mask


def find_ignored(
    judge: Judge,
    series: KeySeries,
    is_sparse: Mask,
    matched: Matched,
    alerts: tuple[I4, U4, I8],
) -> Steps[Ignored]:
    """Judge some alerts by the row, queue and series of each. `is_sparse` is by view and event."""
    (rows, queues, own), policies = alerts, judge.policies
    sparse_counts, slots = series.count(is_sparse), policies.slots(queues)
    has_sparse = sparse_counts[own] > 0
    endings = yield from judge.endings.conditions.endings(rows, has_sparse)
    is_usable = (endings.test > 0) & ~policies.column("listens")[slots]
    is_usable[is_usable] = judge.takers.takes(queues[is_usable], rows[is_usable])
    found = Ignored(np.zeros(len(rows), np.bool_), np.zeros(len(rows), np.bool_))
    for number in distinct(endings.test[is_usable & ~np.isnan(endings.bound)]).tolist():
        at, (attribute, sign) = (is_usable & (endings.test == number)).nonzero()[0], endings.tests[number]
        assert isinstance(attribute, str) and isinstance(sign, int)
        assert matched.values_of is not None
        reach = _reach_of((yield from matched.values_of(attribute)), sign)
        if len(lacking := (np.isneginf(reach) & series.is_counted.any(0)).nonzero()[0]):  # it may be a list
            reach[lacking[(yield from judge.endings.conditions.have(attribute, lacking))]] = np.inf
        for ignores, is_chosen in zip(found, (series.is_counted, is_sparse), strict=True):
            highest = np.full(len(series.sizes), -np.inf)
            np.maximum.at(highest, series.of_event[is_chosen], reach[is_chosen.nonzero()[1]])
            ignores[at] = highest[own[at]] < sign * endings.bound[at]
    is_tested = is_usable & has_sparse & np.isnan(endings.bound)
    if is_tested.any():
        is_derived = np.array([isinstance(one, bytes) and one.startswith(DERIVED) for one in endings.tests])
        at = (is_tested & (policies.column("minds_gaps")[slots] | ~is_derived[endings.test])).nonzero()[0]
        found.sparse[at] = yield from _never_hold(
            judge, series, is_sparse, endings, endings.test[at], own[at]
        )
    return found


def _reach_of(values: list[Any], sign: int) -> F8:
    """Return for each value a number that is at least `sign` times any that it may be compared as."""

    def number_of(value: Any) -> float:
        if value is None:
            return -sign * np.inf
        number = read(Reading.NUMBER, value) if type(value) in (str, int) else None
        return sign * np.inf if number is None or abs(number) > 1e300 else float(number)

    numbers = sign * np.array([one if type(one) is float else number_of(one) for one in values], np.float64)
    return np.where(np.isnan(numbers), np.inf, numbers * (1 + ROUNDING * np.sign(numbers)))


def _never_hold(
    judge: Judge, series: KeySeries, is_sparse: Mask, endings: RowEndings, tests: I4, own: I8
) -> Steps[Mask]:
    """Return which of some conditions hold at none of the sparse events of their series."""
    if not len(tests):
        return np.zeros(0, np.bool_)
    pairs, pair_idx = distinct_with_indices(own << 32 | tests)
    order = (listed := series.of_event[is_sparse]).argsort(kind="stable")
    start, stop = (listed[order].searchsorted(pairs >> 32, side) for side in ("left", "right"))
    conditions = [one for at in (pairs & 0xFFFFFFFF).tolist() if isinstance(one := endings.tests[at], bytes)]
    ends = yield from judge.endings.conditions.first_satisfying(
        conditions, is_sparse.nonzero()[1][order], start, stop
    )
    found: Mask = (ends == NEVER)[pair_idx]
    return found
