"""Build, time and cross-check the HTREE matchers on one workload.

Passes are timed in `rounds`. Deviations are taken across the per-event medians. At large
sizes, Simple and Tama get only a prefix of H-Tree's events (the paper uses 10,000). All matchers must agree
on that prefix, and with brute force on one event.
"""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.common.experiments.outcome import Verdict, decided
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical_cpu_s
from pubsub_cluster.papers.htree.algorithms.h_tree import HTreeCore
from pubsub_cluster.papers.htree.algorithms.plan import Axis, TreePlan, most_popular
from pubsub_cluster.papers.htree.algorithms.range_core import ALL, RangeCore
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges
from pubsub_cluster.papers.htree.algorithms.simple import SimpleCore
from pubsub_cluster.papers.htree.algorithms.tama import TamaCore
from pubsub_cluster.papers.htree.algorithms.tradeoff import expected_share
from pubsub_cluster.papers.htree.range_workloads import RangeWorkload
from pubsub_cluster.papers.htree.workloads import RESOLUTION

CELLS, LEVELS = 8, 8
SLOW = ("Simple", "Tama")
FEW_ROWS = 100


class Subject(NamedTuple):
    """A built matcher.

    Attributes
    ----------
    core : RangeCore
    order : int64[n]
        The subscription of each row.
    build_s : float
    """

    core: RangeCore
    order: I8
    build_s: float


class Timing(NamedTuple):
    """A matcher's time per event.

    Attributes
    ----------
    us : float
        Mean.
    sd_us : float
        Over events.
    first_us : float
        The mean time to the first match, over events that match.
    matches : float
        Per event.
    """

    us: float
    sd_us: float
    first_us: float
    matches: float


class Load(NamedTuple):
    """The number of events and passes to measure.

    Attributes
    ----------
    slow_events, events : int
        For Simple and Tama, and for H-Tree.
    passes : int
    """

    slow_events: int
    events: int
    passes: int = 5


def axes(attributes: Sequence[int]) -> tuple[Axis, ...]:
    """Return axes over the domain of the workloads."""
    return tuple(Axis(attribute, 0.0, float(RESOLUTION)) for attribute in attributes)


def plan_of(workload: RangeWorkload, ranges: Ranges, cells: int = CELLS, levels: int = LEVELS) -> TreePlan:
    """Return a plan with the most popular attributes, not converted."""
    return TreePlan(axes(most_popular(ranges, workload.attributes, levels)), cells)


def built(core: RangeCore, ranges: Ranges) -> Subject:
    """Build a matcher and time the build."""
    watch = Stopwatch()
    order = core.build(ranges)
    return Subject(core, order, watch.cpu_s())


def all_built(ranges: Ranges, plan: TreePlan) -> dict[str, Subject]:
    """Build the three matchers."""
    return {
        "Simple": built(SimpleCore(), ranges),
        "Tama": built(TamaCore((0.0, float(RESOLUTION))), ranges),
        "H-Tree": built(HTreeCore(plan), ranges),
    }


def brute_force(ranges: Ranges, event: Any) -> I8:
    """Return which subscriptions match one event, by columns; each has ranges."""
    value = event[ranges.attribute]
    bad = (value < ranges.lo) | (value > ranges.hi)
    return np.flatnonzero(~np.logical_or.reduceat(bad, ranges.stops[:-1]))


def timed(
    subjects: Mapping[str, Subject],
    values: Any,
    load: Load,
    ranges: Ranges | None = None,
    spread: bool = False,
) -> dict[str, Timing]:
    """Time matchers in alternating passes.

    Parameters
    ----------
    subjects : mapping
        Names in `SLOW` see the first `slow_events` only.
    values : int16[events, attributes]
    load : Load
    ranges : Ranges, optional
        To compare one event with brute force.
    spread : bool
        Also time each event, for deviations and times to the first match.
    """
    share = {name: values[: load.slow_events if name in SLOW else load.events] for name in subjects}
    for name, one in subjects.items():  # compiles
        one.core.match(share[name][:1])
    seconds, rows = typical_cpu_s(
        {name: partial(one.core.match, share[name]) for name, one in subjects.items()}, load.passes
    )
    found: dict[str, tuple[I8, I8]] = {}
    for name, one in subjects.items():
        event, row = rows[name].pairs()
        found[name] = event, one.order[row]
    by_event = {
        name: partial(event_times, one.core, share[name], np.unique(found[name][0]))
        for name, one in subjects.items()
    }
    each = in_rounds(by_event, 3 if spread else 0)
    check_equal(found, min(len(one) for one in share.values()), ranges, values)
    timings = {}
    for name in subjects:
        usual = np.median(each[name], axis=0) if spread else np.zeros((2, 1))
        hits = np.unique(found[name][0])
        timings[name] = Timing(
            1e6 * seconds[name] / len(share[name]),
            1e6 * float(usual[0].std()),
            1e6 * float(usual[1][hits].mean()) if spread and len(hits) else 0.0,
            len(found[name][0]) / len(share[name]),
        )
    return timings


def event_times(core: RangeCore, values: Any, hits: I8) -> Any:
    """Return seconds per event, and until the first match of those that have one: float64[2, events]."""
    found = np.zeros((2, len(values)))
    for kind, (most, events) in enumerate(((ALL, range(len(values))), (1, hits.tolist()))):
        for event in events:
            watch = Stopwatch()
            core.match(values[event : event + 1], most)
            found[kind, event] = watch.cpu_s()
    return found


def check_equal(found: Mapping[str, tuple[I8, I8]], shared: int, ranges: Ranges | None, values: Any) -> None:
    """Fail unless all matchers agree on the events that all have seen, and with brute force on the first."""
    answers = []
    for event, subscription in found.values():
        is_shared = event < shared
        answers.append(np.unique((event[is_shared] << 32) | subscription[is_shared]))
    for one in answers[1:]:
        assert np.array_equal(one, answers[0]), "matchers disagree"
    if ranges is not None:
        first = answers[0][answers[0] < 1 << 32]
        assert np.array_equal(first, brute_force(ranges, values[0])), "brute force disagrees"


def expected_left(popularity: Sequence[float], cells: int) -> float:
    """Return F: the share of the subscriptions that an H-Tree compares, on average."""
    return float(np.prod([expected_share(one, cells) for one in popularity]))


def counted(subject: Subject, values: Any) -> tuple[float, float]:
    """Return buckets visited and subscriptions compared per event, over these events."""
    assert isinstance(subject.core, HTreeCore)
    subject.core.match(values)
    buckets, compared = subject.core.seen.mean(axis=0).tolist()
    return buckets, compared


def tama_seen(subject: Subject, values: Any) -> Any:
    """Return Tama's counts, rows with a count and wrong candidates, int64[events, 3], of all these events."""
    assert isinstance(subject.core, TamaCore)
    subject.core.match(values)
    return subject.core.seen


def lookup_us(plan: TreePlan, ranges: Ranges, values: Any) -> float:
    """Return the time per event of the bucket lookup alone, on a nearly empty tree."""
    core = HTreeCore(plan)
    core.build(ranges.first(min(ranges.rows, FEW_ROWS)))
    core.lists.heads[:] = core.lists.heads.copy()  # otherwise all zero pages would share one physical page
    seconds, _ = typical_cpu_s({"lookup": lambda: core.match(values)}, 3)
    return 1e6 * seconds["lookup"] / len(values)


def line_of(workload: RangeWorkload, name: str, timing: Timing | None = None, **more: Any) -> dict[str, Any]:
    """Return a CSV row: the workload, the matcher, its times and any further columns."""
    return {
        "matcher": name,
        "subscriptions": workload.subscriptions,
        "attributes": workload.attributes,
        "constraints": workload.constrained,
        "width": workload.width,
        "us per event": timing.us if timing else "",
        "sd over events (us)": timing.sd_us if timing and timing.sd_us else "",
        "us to first match": timing.first_us if timing and timing.first_us else "",
        "matches per event": timing.matches if timing else "",
        **more,
    }


def of(lines: Sequence[dict[str, Any]], name: str) -> list[dict[str, Any]]:
    """Return the lines of one matcher."""
    return [line for line in lines if line["matcher"] == name]


def at_size(
    claim: str, size: int, needed: int, holds: bool, ours: str, why: str = "", *, measured: str = ""
) -> Verdict:
    """Return a verdict that is decided only at the claim's number of subscriptions."""
    if size < needed:
        reason = f"the claim is about {needed:,} subscriptions, which the scale `paper` has"
        return Verdict(claim, "not decided", f"{ours}; at {size:,}", reason)
    return decided(claim, holds, ours, why, measured=measured)
