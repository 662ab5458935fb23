"""Helpers for the LESUB tree experiments: timing, slopes and direct evaluation."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import numpy as np
import numpy.typing as npt

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.papers.common.matching.conjunctions import WITH_ATTRIBUTE, Comparison, Conjunctions, Core
from pubsub_cluster.papers.common.measuring.rounds import typical_cpu_s

COMPARES: dict[Comparison, Callable[..., Any]] = {
    Comparison.LT: np.less,
    Comparison.LE: np.less_equal,
    Comparison.EQ: np.equal,
    Comparison.NE: np.not_equal,
    Comparison.GE: np.greater_equal,
    Comparison.GT: np.greater,
}
CHECKED = 20
"""Events that are checked by direct evaluation."""


def match_times(
    cores: Mapping[str, Core], catalogue: Conjunctions, values: F8, passes: int
) -> tuple[dict[str, float], float]:
    """Match in turn; return the median time per event in us of each, and the matches per event.

    All matchers must agree, and on the first events equal a plain evaluation.
    """
    expected = plain_matches(catalogue, values[:CHECKED])
    for name in cores:
        event, owner = cores[name].match(values[:CHECKED])
        assert set(zip(event.tolist(), owner.tolist(), strict=True)) == expected, f"{name} has other matches"
    seconds, answers = typical_cpu_s(
        {name: partial(core.match, values) for name, core in cores.items()}, passes
    )
    sums = {
        name: (len(event), int((event * 1_000_003 + owner).sum())) for name, (event, owner) in answers.items()
    }
    assert len(set(sums.values())) == 1, f"matches differ: {sums}"
    median = {name: 1e6 * one / len(values) for name, one in seconds.items()}
    return median, next(iter(sums.values()))[0] / len(values)


def truths(catalogue: Conjunctions, row: F8) -> npt.NDArray[np.bool_]:
    """Return which predicates hold for an event; `conjunctions.WITH_ATTRIBUTE` ones too."""
    has_other, right = catalogue.comparison >= WITH_ATTRIBUTE, catalogue.constant.copy()
    right[has_other] = row[catalogue.constant[has_other].astype(np.int64)]
    kind = np.where(has_other, catalogue.comparison - WITH_ATTRIBUTE, catalogue.comparison)
    left = row[catalogue.attribute]
    found = np.zeros(len(right), np.bool_)
    for comparison, compare in COMPARES.items():
        mine = kind == comparison
        found[mine] = compare(left[mine], right[mine])
    found &= ~(np.isnan(left) | np.isnan(right))
    return found


def plain_matches(catalogue: Conjunctions, values: F8, is_mine: Any = True) -> set[tuple[int, int]]:
    """Return (event, owner) of all matches; each conjunction has a predicate.

    `is_mine`, bool[events, conjunctions], selects the conjunctions to test.
    """
    starts, found = catalogue.stops[:-1], set()
    asked = np.broadcast_to(is_mine, (len(values), len(starts)))
    for event, row in enumerate(values):
        holds = np.logical_and.reduceat(truths(catalogue, row), starts) & asked[event]
        found |= {(event, owner) for owner in catalogue.owner[holds].tolist()}
    return found


def label_sizes(axis: Any, sizes: Sequence[float]) -> None:
    """Label a logarithmic axis with exactly these sizes."""
    axis.set_xscale("log")
    axis.set_xticks(list(sizes), [f"{size:,.0f}" for size in sizes])
    axis.tick_params(axis="x", which="minor", labelbottom=False)
