"""RR-4089 figures 4a and 4b: throughput under workload drift, with and without maintenance.

Time is simulated. Each step applies ten minutes of changes, runs the tuner's dynamic algorithm with its
adaptive thresholds, and matches new events. Throughput is the number of events that fit into a second after
its changes and maintenance. Both strategies start from the same clustering. At the end, a clustering
*rebuilt* by the greedy algorithm shows what a fresh choice of tables achieves.

Windows are measured many seconds apart. To cancel changes in the machine's speed, each step also times an
untouched copy of the initial state, and matching times are scaled by its speed.
"""

import copy
from collections import defaultdict
from collections.abc import Callable, Mapping
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    save,
)
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import typical
from pubsub_cluster.papers.rr4089.algorithms.check_kernels import CHECKED
from pubsub_cluster.papers.rr4089.algorithms.dynamic import Dynamic
from pubsub_cluster.papers.rr4089.algorithms.static import Static
from pubsub_cluster.papers.rr4089.algorithms.two_phase import Clustered
from pubsub_cluster.papers.rr4089.drift_workloads import FULL_SIZE, OLD_H, Drift, drift_schema, drift_skew
from pubsub_cluster.papers.rr4089.experiments import loads
from pubsub_cluster.papers.rr4089.experiments.drift_verdicts import (
    CHANGING,
    CHECKS,
    DRIFT_END_H,
    DYNAMIC,
    MATCHING,
    NO_CHANGE,
    REBUILT,
    WINDOW_H,
    WORST,
    schema_verdicts,
    skew_verdicts,
    throughput,
)

SIZE: dict[Scale, int] = {"small": 150_000, "paper": FULL_SIZE}
STEPS = 12
"""Per window."""
EVENTS, SAMPLE, EVENTS_VERIFIED = 500, 2_048, 20
SAMPLE_FIRST = 1 << 20
INITIAL = "initial"
REFERENCE = "initial state, microseconds per event"


def _events(workload: Drift, count: int, is_new: bool, first: int) -> F8:
    return np.asarray(workload.events(count, is_new, first).value, np.float64)


def start(workload: Drift) -> dict[str, Dynamic]:
    """Return both strategies in the same initial state."""
    core = Dynamic()
    for begin in range(0, workload.subscriptions, loads.LOADED_AT_ONCE):
        core.insert(loads.part_of(workload, begin, min(begin + loads.LOADED_AT_ONCE, workload.subscriptions)))
    core.observe(_events(workload, SAMPLE, False, SAMPLE_FIRST))
    core.is_automatic = False
    frozen = copy.deepcopy(core)
    frozen.maintenance.reset()  # so that it spends no time on candidate tables
    return {NO_CHANGE: frozen, DYNAMIC: core}


def change(core: Dynamic, workload: Drift, before: int, after: int) -> float:
    """Insert subscriptions and remove as many of the oldest; return the CPU seconds."""
    if after == before:
        return 0.0
    more = loads.part_of(workload, workload.subscriptions + before, workload.subscriptions + after)
    owner = core.store.owner[: core.store.bound]
    oldest = np.flatnonzero((owner >= before) & (owner < after)).astype(np.int32)
    watch = Stopwatch()
    core.insert(more)
    core.remove(oldest)
    return watch.cpu_s()


class Simulation:
    """Takes both strategies through a drift, in `steps` and with `passes` of `events` per window."""

    def __init__(self, workload: Drift, steps: int, passes: int, events: int) -> None:
        self._workload, self._steps, self._passes, self._event_count = workload, steps, passes, events
        self._cores = start(workload)
        self._initial = copy.deepcopy(self._cores[NO_CHANGE])
        self._inserted = self._turn = 0
        self._is_new = False
        self._samples: defaultdict[tuple[str, str], list[float]] = defaultdict(list)

    def window(self, from_h: float) -> Lines:
        """Simulate up to the end of a window and return each strategy's line."""
        if from_h >= OLD_H and not self._is_new:
            self._is_new = True
            for core in self._cores.values():
                core.observe(_events(self._workload, SAMPLE, True, SAMPLE_FIRST))
        if self._inserted < self._workload.inserted(from_h * 3_600):
            self._advance(from_h * 3_600)  # the gap before the last window
        self._samples.clear()
        passes = np.diff(np.arange(self._steps + 1) * self._passes // self._steps)
        for step, end in enumerate(np.linspace(from_h, from_h + WINDOW_H, self._steps + 1)[1:]):
            self._advance(end * 3_600)
            for _ in range(passes[step]):
                self._match(self._cores)
        return [self._line(name, core, from_h) for name, core in self._cores.items()]

    def rebuilt(self) -> dict[str, Any]:
        """Return the line of a fresh build of the final subscriptions, and verify all matchers."""
        workload, first = self._workload, self._inserted
        core = Static()
        core.clusters.statistics.sample = _events(workload, SAMPLE, True, SAMPLE_FIRST)
        core.build(loads.part_of(workload, first, first + workload.subscriptions))
        self._samples.clear()
        for _ in range(self._passes):
            self._match({**self._cores, REBUILT: core})
        self._verify([core, *self._cores.values()])
        return self._line(REBUILT, core, DRIFT_END_H)

    def _advance(self, seconds: float) -> None:
        """Apply the changes up to a moment. The last second's are timed separately, with the maintenance."""
        first, stop = self._inserted, self._workload.inserted(seconds)
        last_second = max(first, self._workload.inserted(seconds - 1))
        for name, core in self._cores.items():
            before = _counts(core)
            bulk = change(core, self._workload, first, last_second)
            second = change(core, self._workload, last_second, stop)
            if name == DYNAMIC:
                watch = Stopwatch()
                core.maintain()
                second += watch.cpu_s()
            for column, count in _counts(core).items():
                self._samples[name, column].append(count - before[column])
            self._samples[name, CHANGING].append(bulk + second)
            if not self._samples[name, "tables created"][-1]:
                self._samples[name, WORST].append(second)
        self._inserted = stop

    def _match(self, cores: Mapping[str, Clustered]) -> None:
        """Time the cores and the initial state on new events, in rotating order."""
        self._turn += 1
        order = [*cores.items(), (INITIAL, self._initial)]
        shift = self._turn % len(order)
        answers, count = [], self._event_count
        for name, core in order[shift:] + order[:shift]:
            rows = _events(self._workload, count, self._is_new and name != INITIAL, count * self._turn)
            core.counters[:] = 0
            watch = Stopwatch()
            event, owner = core.match(rows)
            self._samples[name, MATCHING].append(1e6 * watch.cpu_s() / count)
            self._samples[name, CHECKS].append(core.counters[CHECKED] / count)
            if name != INITIAL:
                answers.append(np.sort(owner * count + event))
        assert all(np.array_equal(*pair) for pair in pairwise(answers)), "the strategies disagree"

    def _verify(self, cores: list[Clustered]) -> None:
        """Compare with brute force, on events that are made to match."""
        workload, first = self._workload, self._inserted
        attribute, constant = workload.predicates(first, first + workload.subscriptions)
        targets = np.linspace(0, workload.subscriptions - 1, EVENTS_VERIFIED).astype(np.int64)
        for row, target in zip(_events(workload, EVENTS_VERIFIED, True, 0), targets, strict=True):
            row[attribute[target]] = constant[target]
            maybe = np.flatnonzero(row[attribute[:, -1]] == constant[:, -1])
            expected = first + maybe[(row[attribute[maybe]] == constant[maybe]).all(axis=1)]
            for core in cores:
                assert np.array_equal(np.sort(core.match(row[None])[1]), expected), "brute force disagrees"

    def _line(self, name: str, core: Clustered, from_h: float) -> dict[str, Any]:
        samples = self._samples
        us = typical({one: samples[one, MATCHING] for one in (name, INITIAL)})
        return {
            "strategy": name,
            "subscriptions": self._workload.subscriptions,
            "from hour": from_h,
            "time / initial state": us[name] / us[INITIAL],
            REFERENCE: us[INITIAL],
            CHECKS: float(np.mean(samples[name, CHECKS])),
            CHANGING: 1e3 * sum(samples[name, CHANGING]) / (WINDOW_H * 3_600),
            WORST: 1e3 * max(samples[name, WORST], default=0.0),
            "tables": len(core.clusters.tables),
            **{column: sum(samples[name, column]) for column in _counts(self._initial)},
        }


def _counts(core: Dynamic) -> dict[str, int]:
    created, removed, moved = core.done
    return {"tables created": len(created), "tables removed": len(removed), "moves": moved}


def _run(workload: Drift, judge: Callable[[Lines], list[Verdict]], figure: str, note: Note) -> Outcome:
    loads.compile_all({DYNAMIC: Dynamic})
    simulation, lines = Simulation(workload, STEPS, STEPS, EVENTS), []
    for from_h in (*range(0, int(DRIFT_END_H) - WINDOW_H + 1, WINDOW_H), DRIFT_END_H):
        note(f"{workload.name}, {workload.subscriptions:,}: {from_h:.1f} h")
        lines += simulation.window(from_h)
    lines.append(simulation.rebuilt())
    reference_us = float(np.median([line[REFERENCE] for line in lines]))
    for line in lines:
        line[MATCHING] = line["time / initial state"] * reference_us
        line["events per second"] = throughput(line)
    verdicts = judge(lines)
    if workload.subscriptions < FULL_SIZE:
        why = f"the claim is about 3 M subscriptions; this scale has {workload.subscriptions:,}"
        verdicts = [
            one if one.claim == "RR-23" else one._replace(verdict="not decided", why=why) for one in verdicts
        ]
    return Outcome(lines, verdicts, partial(_draw, lines, f"RR-4089 figure {figure}, {workload.name}"))


def run_schema(scale: Scale, note: Note) -> Outcome:
    """Figure 4a."""
    return _run(drift_schema(SIZE[scale]), schema_verdicts, "4a", note)


def run_skew(scale: Scale, note: Note) -> Outcome:
    """Figure 4b."""
    return _run(drift_skew(SIZE[scale]), skew_verdicts, "4b", note)


def _draw(lines: Lines, title: str, path: Path) -> None:
    pyplot, figure, axes = canvas(1, 2, title)
    for plot, column in zip(axes.flat, ("events per second", "tables"), strict=True):
        for name in (NO_CHANGE, DYNAMIC, REBUILT):
            mine = [line for line in lines if line["strategy"] == name]
            hours = [line["from hour"] + WINDOW_H / 2 for line in mine]
            plot.plot(hours, [line[column] for line in mine], "o-", label=name)
        plot.axvspan(OLD_H, DRIFT_END_H, alpha=0.1)
        plot.set(xlabel="hours", ylabel=column, ylim=(0, None))
        plot.legend()
    save(pyplot, figure, path)
