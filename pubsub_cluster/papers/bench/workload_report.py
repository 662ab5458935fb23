"""Benchmark one workload and return a report.

The workload is generated, loaded and indexed. The kernel's matches are checked against brute force on the
first events, and against the recorded total if there is one. Product and baselines are then timed
in turn, and every pass is compared with the verified matches.
"""

import json
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.papers.bench.engines.memory_floor import Floor, lines_per_event, work_per_event
from pubsub_cluster.papers.bench.engines.predicates import UnsupportedWorkload
from pubsub_cluster.papers.bench.levels import KernelRun, Loaded, PayloadRun, load
from pubsub_cluster.papers.bench.rivals import BASELINES, GENERAL, BaselineRun, make_baseline
from pubsub_cluster.papers.bench.workloads import WORKLOADS, Workload
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.passes import Run, Timing, ratio, time_passes
from pubsub_cluster.papers.common.workloads.rules import Events, Rules

BATCH = 1_000
SAMPLE_FIRST = 1 << 30  # the tuner samples other events than the timed ones
SAMPLE_EVENTS = 2_048
CHECK_SECONDS = 5.0
CHECKED_MAX = 200
FROZEN = Path(__file__).resolve().parent / "expected.json"
KERNEL, PLAIN, FLOOR = "kernel", "kernel, prefetch off", "floor"
ENGINE, JSON = "engine, columns", "engine, JSON"
JSON_BATCHES = 2


class ClusterShape(NamedTuple):
    """Shards and replicas of the cluster to measure."""

    shards: int = 2
    replicas: int = 1


@dataclass(frozen=True)
class Settings:
    """Benchmark options; None selects the workload's default.

    Attributes
    ----------
    subscriptions, events : int or None
    seed : int
    passes : int
        Timed passes.
    rivals : tuple of str
        Names in `BASELINES`.
    cluster : ClusterShape or None
        None: no cluster is measured.
    """

    subscriptions: int | None = None
    events: int | None = None
    seed: int = 1
    passes: int = 5
    rivals: tuple[str, ...] = GENERAL
    cluster: ClusterShape | None = None


def frozen_matches(workload: Workload, event_count: int) -> int | None:
    """Return the known number of matches of a workload's first events, if it was frozen."""
    known: dict[str, int] = json.loads(FROZEN.read_text()) if FROZEN.exists() else {}
    return known.get(frozen_key(workload, event_count))


def frozen_key(workload: Workload, event_count: int) -> str:
    """Return the key of a workload's first events in `FROZEN`."""
    return f"{workload.name}/{workload.subscriptions}/{workload.seed}/{event_count}"


def batches_of(events: Events) -> list[Events]:
    """Cut events into batches of `BATCH`."""
    return [events.slice(first, first + BATCH) for first in range(0, events.size, BATCH)]


def checked_sums(workload: Workload, rules: Rules, events: Events, run: Run) -> tuple[I8, int]:
    """Return the checksum of each event, and how many events brute force has confirmed.

    Raises
    ------
    WrongAnswer
        Brute force or the frozen total disagrees.
    """
    sums = run.run()()
    watch = Stopwatch()
    checked = 0
    while checked < min(CHECKED_MAX, events.size) and watch.wall_s() < CHECK_SECONDS:
        checksums.confirm(sums, rules, events, checked + 1, checked)
        checked += 1
    total = int(checksums.match_counts(sums).sum())
    frozen = frozen_matches(workload, events.size)
    if frozen is not None and total != frozen:
        raise WrongAnswer(f"{total} matches in total, but the frozen count is {frozen}")
    return sums, checked


def run_workload(
    name: str, settings: Settings, note: Callable[[str], None] = lambda _: None
) -> dict[str, Any]:
    """Run a workload at kernel and engine level against its baselines; return the report.

    Parameters
    ----------
    name : str
        In `WORKLOADS`.
    settings : Settings
    note : callable
        Receives progress messages.

    Raises
    ------
    WrongAnswer
        A matcher gave a wrong answer; no results are reported.
    """
    entry = WORKLOADS[name]
    workload = entry.make(subscriptions=settings.subscriptions or entry.subscriptions, seed=settings.seed)
    note(f"generating {workload.subscriptions:,} subscriptions of {name}")
    rules, events = workload.rules(), workload.events(settings.events or entry.events)
    sample = workload.events(SAMPLE_EVENTS, first=SAMPLE_FIRST)
    note("loading and building")
    loaded = load(rules, sample)
    kernel = KernelRun(loaded, batches_of(events))
    watch = Stopwatch()
    sums, checked = checked_sums(workload, rules, events, kernel)
    note(f"{checked} events checked by brute force in {watch.wall_s():.1f} s")
    work = work_per_event(kernel.observe())
    lines = lines_per_event(work)
    runs: dict[str, Run] = {
        KERNEL: kernel,
        PLAIN: kernel.without_prefetch(),
        ENGINE: PayloadRun(loaded, batches_of(events), "columns"),
        JSON: PayloadRun(loaded, batches_of(events)[:JSON_BATCHES], "json"),
        FLOOR: Floor(loaded.index_bytes, lines, events.size),
    }
    expected: dict[str, I8] = dict.fromkeys(runs, sums)
    expected[FLOOR] = np.zeros(events.size, np.int64)
    expected[JSON] = sums[: JSON_BATCHES * BATCH]
    skipped = _add_baselines(runs, expected, (rules, sample, events, sums), settings, note)
    note("timing " + ", ".join(runs))
    timings = time_passes(runs, expected, settings.passes)
    report = _report(workload, loaded, timings, {"work": work, "lines": lines, "checked": checked})
    report["skipped"] = skipped
    report["frozen"] = frozen_matches(workload, events.size) is not None
    smaller = [
        baseline
        for baseline in settings.rivals
        if BASELINES[baseline].subscriptions_max < workload.subscriptions
    ]
    for baseline in smaller:
        report["ratios_at"].update(_smaller(baseline, rules, sample, events, settings, note, skipped))
    if settings.cluster is not None:
        from pubsub_cluster.papers.bench.cluster_level import run_cluster

        shards, replicas = settings.cluster
        found = run_cluster(
            rules,
            batches_of(events),
            kernel,
            sums,
            shards=shards,
            replicas=replicas,
            passes=settings.passes,
            note=note,
        )
        report["cluster"] = found
        report["bytes_per_subscription"] = found["bytes_per_subscription"]
        report["bytes_are_of"] = "all processes and segments, minus an empty cluster's"
    return report


def _add_baselines(
    runs: dict[str, Run],
    expected: dict[str, I8],
    material: tuple[Rules, Events, Events, I8],
    settings: Settings,
    note: Callable[[str], None],
) -> dict[str, str]:
    """Add the baselines that take all subscriptions; return why others do not run."""
    rules, sample, events, sums = material
    skipped: dict[str, str] = {}
    for baseline in settings.rivals:
        if rules.size > BASELINES[baseline].subscriptions_max:
            continue
        note(f"building {baseline}")
        try:
            run = make_baseline(baseline, rules, sample, events)
        except UnsupportedWorkload as reason:
            skipped[baseline] = str(reason)
            continue
        runs[baseline], expected[baseline] = run, sums[: run.event_count]
    return skipped


def _smaller(
    baseline: str,
    rules: Rules,
    sample: Events,
    events: Events,
    settings: Settings,
    note: Callable[[str], None],
    skipped: dict[str, str],
) -> dict[str, Any]:
    """Compare with a baseline on as many subscriptions as it takes."""
    part = rules.subset(BASELINES[baseline].subscriptions_max)
    note(f"{baseline}: {part.size:,} subscriptions")
    try:
        other: BaselineRun = make_baseline(baseline, part, sample, events)
    except UnsupportedWorkload as reason:
        skipped[baseline] = str(reason)
        return {}
    ours = KernelRun(load(part, sample), batches_of(events))
    sums = ours.run()()
    truth = {KERNEL: sums, baseline: sums[: other.event_count]}
    timings = time_passes({KERNEL: ours, baseline: other}, truth, min(settings.passes, 3))
    found = ratio(timings[KERNEL], timings[baseline])
    return {
        baseline: {
            "subscriptions": part.size,
            "us_per_event": timings[baseline].median,
            "kernel_us_per_event": timings[KERNEL].median,
            "ratio": found[0],
            "spread": found[1:],
        }
    }


def _report(
    workload: Workload, loaded: Loaded, timings: Mapping[str, Timing], facts: Mapping[str, Any]
) -> dict[str, Any]:
    kernel = timings[KERNEL]
    others = [name for name in timings if name not in (KERNEL, FLOOR)]
    ratios = {name: ratio(kernel, timings[name]) for name in others}
    floor = ratio(timings[FLOOR], kernel)
    index = loaded.index_bytes / max(workload.subscriptions, 1)
    return {
        "workload": workload.name,
        "subscriptions": workload.subscriptions,
        "seed": workload.seed,
        "events": kernel.events,
        "matches": kernel.matches,
        "us_per_event": kernel.median,
        "us_per_event_spread": kernel.spread,
        "events_per_second": 1e6 / kernel.median,
        "engine_us_per_event": timings[ENGINE].median,
        "engine_us_per_event_spread": timings[ENGINE].spread,
        "engine_events_per_second_spread": timings[ENGINE].rate_spread,
        "json_events_per_second_spread": timings[JSON].rate_spread,
        "json_us_per_event": timings[JSON].median,
        "bytes_per_subscription": index,
        "bytes_are_of": "index",
        "index_bytes_per_subscription": index,
        "index_bytes": loaded.index_bytes,
        "build_s": loaded.build_s,
        "build_peak_ratio": loaded.build_peak_bytes and loaded.build_peak_bytes / loaded.index_bytes,
        "load_s": loaded.load_s,
        "floor_us_per_event": timings[FLOOR].median,
        "floor_us_per_event_spread": timings[FLOOR].spread,
        "floor_lines_per_event": facts["lines"],
        "floor_ratio": floor[0],
        "floor_ratio_spread": floor[1:],
        "work_per_event": facts["work"],
        "ratios": {name: found[0] for name, found in ratios.items()},
        "ratio_spreads": {name: found[1:] for name, found in ratios.items()},
        "us_per_event_of": {name: timings[name].median for name in others},
        "ratios_at": {},
        "checked_by_brute_force": facts["checked"],
        "verified": True,
    }
