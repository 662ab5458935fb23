"""RR-4089 figures 4a and 4b: throughput under workload drift, with and without maintenance.

Time is simulated: several minutes of changes are applied in order, then events are matched. The cost of one
second's changes is sampled. Throughput per two-hour window is (1 - that cost) / seconds per event. Below
three million subscriptions, the change rate and thresholds are scaled down to keep lifetimes equal. Both
strategies start from the dynamic clustering of the old workload.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.algorithms.rr4089.dynamic import THRESHOLDS, Dynamic, Thresholds
from pubsub_cluster.benchmarks.reproductions.outcome import (
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
)
from pubsub_cluster.benchmarks.reproductions.rr4089 import loads
from pubsub_cluster.benchmarks.workloads.drift import FULL_SIZE, OLD_H, Drift, drift_schema, drift_skew

SIZE: dict[Scale, int] = {"small": 60_000, "paper": FULL_SIZE}
STEPS = 12
"""Of a window."""
WINDOW_H = 2
EVENTS, SAMPLE, SECONDS_TIMED = 100, 1_000, 3
LIFE_H = FULL_SIZE / 50 / 3_600
DRIFT_END_H = OLD_H + LIFE_H
FROZEN = Thresholds(margin_max=float("inf"), benefit_min=0.0, power_min=float("inf"))
NO_CHANGE, DYNAMIC = "no change", "dynamic"


class Window(NamedTuple):
    """One strategy's measurements over two simulated hours.

    Attributes
    ----------
    from_h : float
    matching : float
        Seconds per event.
    changing : float
        Seconds of a second's changes, maintenance included.
    worst : float
        The most that a second's changes took, without a new table, of those timed.
    tables, created, moved : int
    """

    from_h: float
    matching: float
    changing: float
    worst: float
    tables: int
    created: int
    moved: int

    @property
    def throughput(self) -> float:
        """Events per second."""
        return max(1.0 - self.changing, 0.0) / self.matching


def thresholds_for(subscriptions: int) -> Thresholds:
    """Return thresholds in proportion to the number of subscriptions."""
    return Thresholds(*(one * subscriptions / FULL_SIZE for one in THRESHOLDS))


def start(made: Drift) -> dict[str, Dynamic]:
    """Return both strategies with the subscriptions before any change, in the same tables."""
    dynamic = Dynamic(thresholds_for(made.subscriptions))
    frozen = Dynamic(FROZEN)
    old = made.events(SAMPLE, False).value.astype(np.float64)
    parts = range(0, made.subscriptions, loads.LOADED_AT_ONCE)
    stops = [min(begin + loads.LOADED_AT_ONCE, made.subscriptions) for begin in parts]
    for begin, stop in zip(parts, stops, strict=True):
        dynamic.insert(loads.part_of(made, begin, stop))
    dynamic.observe(old)
    frozen.adopt(dynamic.clusters.tables)
    for begin, stop in zip(parts, stops, strict=True):
        frozen.insert(loads.part_of(made, begin, stop))
    frozen.observe(old)
    return {NO_CHANGE: frozen, DYNAMIC: dynamic}


def change(core: Dynamic, made: Drift, before: int, after: int) -> float:
    """Insert subscriptions and remove as many of the oldest; return the seconds."""
    more = loads.part_of(made, made.subscriptions + before, made.subscriptions + after)
    owner = core.store.owner[: core.store.bound]
    oldest = np.flatnonzero((owner >= before) & (owner < after)).astype(np.int32)
    began = time.perf_counter()
    core.insert(more)
    core.remove(oldest)
    return time.perf_counter() - began


def windows(made: Drift, note: Note) -> dict[str, list[Window]]:
    """Go through all hours with both strategies."""
    cores = start(made)
    found: dict[str, list[Window]] = {name: [] for name in cores}
    whole = range(0, int(DRIFT_END_H) - WINDOW_H + 1, WINDOW_H)
    starts = [*map(float, whole), DRIFT_END_H]
    done = 0
    for from_h in starts:
        ends = np.linspace(from_h, from_h + WINDOW_H, STEPS + 1) * 3_600
        note(f"{made.name}, {made.subscriptions:,}: {from_h:.1f} h")
        is_new = from_h >= OLD_H
        begun = made.inserted(ends[0])
        for core in cores.values():
            if done < begun:
                change(core, made, done, begun)  # before the last window
            core.observe(made.events(SAMPLE, is_new, 1 << 20).value.astype(np.float64))
        done = made.inserted(ends[-1])
        sums = _steps(made, cores, ends, is_new)
        for name, core in cores.items():
            matching, changing, worst, created, moved = sums[name]
            found[name].append(
                Window(from_h, matching, changing, worst, len(core.clusters.tables), created, moved)
            )
    return found


def _steps(
    made: Drift, cores: dict[str, Dynamic], ends: Any, is_new: bool
) -> dict[str, tuple[float, float, float, int, int]]:
    """Do a window; return seconds per event, of a second's changes and its worst, tables made, moves."""
    matching: dict[str, list[float]] = {name: [] for name in cores}
    changing = dict.fromkeys(cores, 0.0)
    worst = dict.fromkeys(cores, 0.0)
    before = {name: (len(core.done.created), core.done.moved) for name, core in cores.items()}
    for step, (begin, end) in enumerate(pairwise(ends)):
        first, last = made.inserted(begin), made.inserted(end)
        rows = made.events(EVENTS, is_new, EVENTS * step).value.astype(np.float64)
        for name, core in cores.items():
            at = first
            for second in range(1, SECONDS_TIMED + 1):
                stop = min(made.inserted(begin + second), last)
                made_before = len(core.done.created)
                took = change(core, made, at, stop) if stop > at else 0.0
                changing[name] += took
                if len(core.done.created) == made_before:
                    worst[name] = max(worst[name], took)
                at = stop
            for bulk in range(at, last, loads.LOADED_AT_ONCE):
                changing[name] += change(core, made, bulk, min(bulk + loads.LOADED_AT_ONCE, last))
        matches = []
        for _ in range(2):
            for name, core in cores.items():
                began = time.perf_counter()
                event, owner = core.match(rows)
                matching[name].append((time.perf_counter() - began) / len(rows))
                matches.append(sorted(zip(event.tolist(), owner.tolist(), strict=True)))
        assert all(one == matches[0] for one in matches), "the strategies find different matches"
    span = float(ends[-1] - ends[0])
    return {
        name: (
            float(np.median(matching[name])),
            changing[name] / span,
            worst[name],
            len(core.done.created) - before[name][0],
            core.done.moved - before[name][1],
        )
        for name, core in cores.items()
    }


def _lines(found: dict[str, list[Window]]) -> list[dict[str, Any]]:
    return [
        {
            "strategy": name,
            "from hour": window.from_h,
            "events per second": window.throughput,
            "microseconds per event": 1e6 * window.matching,
            "milliseconds of a second's changes": 1e3 * window.changing,
            "worst second, milliseconds": 1e3 * window.worst,
            "tables": window.tables,
            "tables created": window.created,
            "moves": window.moved,
        }
        for name, all_ in found.items()
        for window in all_
    ]


def _undecided(scale: Scale, verdicts: list[Verdict]) -> list[Verdict]:
    if scale == "paper":
        return verdicts
    why = f"the claim is about 3 M subscriptions; this scale has {SIZE[scale]:,}"
    return [one if one.claim == "RR-23" else one._replace(verdict="not decided", why=why) for one in verdicts]


def run_schema(scale: Scale, note: Note) -> Outcome:
    """Figure 4a."""
    made = drift_schema(SIZE[scale])
    loads.compile_all({DYNAMIC: Dynamic})
    found = windows(made, note)
    still, moving = found[NO_CHANGE], found[DYNAMIC]
    kept = still[-1].throughput / still[0].throughput
    ahead = moving[-1].throughput / still[-1].throughput
    leads = [a.throughput >= b.throughput for a, b in zip(moving, still, strict=True)]
    dips = [
        at
        for at in range(1, len(moving))
        if moving[at].created and moving[at].throughput < moving[at - 1].throughput
    ]
    repaid = [
        any(one.throughput > moving[at].throughput for one in moving[at + 1 : at + 3])
        for at in dips
        if at + 1 < len(moving)
    ]
    worst = max(window.worst for window in moving)
    how = f"{made.subscriptions:,} subscriptions, windows simulated in {STEPS} steps"
    span = f"tables {moving[0].tables} to {moving[-1].tables}; {still[-1].matching / still[0].matching:.2f}"
    verdicts = [
        decided(
            "RR-23",
            16 * 3600 * 50 == 2_880_000 and LIFE_H > 16,
            f"2,880,000; three millions live {LIFE_H:.2f} h",
        ),
        decided(
            "RR-24",
            kept <= 0.65,
            f"{still[0].throughput:,.0f} to {still[-1].throughput:,.0f} events/s: {kept:.2f}; {how}",
            f"matching takes {span} times as long without maintenance",
        ),
        decided(
            "RR-25",
            ahead >= 1.4,
            f"{moving[-1].throughput:,.0f} / {still[-1].throughput:,.0f} = {ahead:.2f}; {how}",
            f"dynamic has {span} times no change's first time",
        ),
        decided(
            "RR-26",
            sum(leads) > len(leads) / 2 and all(repaid),
            f"ahead in {sum(leads)} of {len(leads)} windows; {sum(repaid)} of {len(repaid)} dips with new "
            f"tables repaid",
            "dynamic is behind in the others, or a dip lasts longer",
        ),
        decided(
            "RR-30",
            worst <= 0.5,
            f"worst second {1e3 * worst:.1f} ms, mean {1e3 * max(w.changing for w in moving):.3g} ms "
            f"in the slowest window; {SECONDS_TIMED * STEPS} seconds of each window were timed one by one",
            "maintenance without a new table took longer",
        ),
    ]
    lines = _lines(found)
    return Outcome(lines, _undecided(scale, verdicts), partial(_draw, found, "figure 4a, DRIFT-SCHEMA"))


def run_skew(scale: Scale, note: Note) -> Outcome:
    """Figure 4b."""
    made = drift_skew(SIZE[scale])
    loads.compile_all({DYNAMIC: Dynamic})
    found = windows(made, note)
    still, moving = found[NO_CHANGE], found[DYNAMIC]
    kept = still[-1].throughput / still[0].throughput
    held = moving[-1].throughput / moving[0].throughput
    inside = [
        (a.from_h, a.throughput >= b.throughput)
        for a, b in zip(moving, still, strict=True)
        if OLD_H <= a.from_h <= DRIFT_END_H
    ]
    crossings = [at for (at, one), (_, other) in pairwise(inside) if one != other]
    share = [(at + WINDOW_H - OLD_H) / LIFE_H for at in crossings]
    is_once = not inside[0][1] and len(share) == 1 and 0.2 <= share[0] <= 0.8
    how = f"{made.subscriptions:,} subscriptions, windows simulated in {STEPS} steps"
    times = f"{1e6 * still[0].matching:.1f} to {1e6 * still[-1].matching:.1f} µs per event"
    verdicts = [
        decided(
            "RR-27",
            0.6 <= kept <= 0.9,
            f"{still[0].throughput:,.0f} to {still[-1].throughput:,.0f} events/s: {kept:.2f}; {how}",
            f"{times} without maintenance: behind the skewed attribute 1/2 of the subscriptions is met where "
            "1/35 was; the paper's time is mostly phase 1 and communication, which the skew leaves alone",
        ),
        decided(
            "RR-28",
            held >= 0.9 and held > kept,
            f"{moving[0].throughput:,.0f} to {moving[-1].throughput:,.0f} events/s: {held:.2f}; {how}",
            f"tables {moving[0].tables} to {moving[-1].tables}; more subscriptions match, and more are "
            "checked behind two values than behind 35; phase 1 hides none of it",
        ),
        decided(
            "RR-29",
            is_once,
            f"dynamic ahead from hour: {', '.join(f'{at:.0f} {one}' for at, one in inside)}",
            "maintenance takes a small share of each second, so that it pays from its first table on",
        ),
    ]
    lines = _lines(found)
    return Outcome(lines, _undecided(scale, verdicts), partial(_draw, found, "figure 4b, DRIFT-SKEW"))


def _draw(found: dict[str, list[Window]], title: str, path: Path) -> None:
    pyplot, figure, axes = canvas(1, 2, f"RR-4089 {title}")
    panels: list[tuple[str, Callable[[Window], float]]] = [
        ("events per second", lambda window: window.throughput),
        ("tables", lambda window: window.tables),
    ]
    for at, (label, value) in enumerate(panels):
        for name, all_ in found.items():
            hours = [window.from_h + WINDOW_H / 2 for window in all_]
            axes[0, at].plot(hours, [value(window) for window in all_], "o-", label=name)
        axes[0, at].axvspan(OLD_H, DRIFT_END_H, alpha=0.1)
        axes[0, at].set(xlabel="hours", ylabel=label, ylim=(0, None))
        axes[0, at].legend()
    save(pyplot, figure, path)
