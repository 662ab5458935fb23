"""HTREE figures 12 to 14: insertion and deletion. Inserted ranges are two doubles, as in the paper.

Subscriptions are inserted in batches, so copying costs all three matchers the same and the difference is
index maintenance.
"""

import itertools
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
)
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import typical
from pubsub_cluster.papers.htree.algorithms import h_tree_kernels
from pubsub_cluster.papers.htree.algorithms.h_tree import HTreeCore
from pubsub_cluster.papers.htree.algorithms.plan import TreePlan
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges
from pubsub_cluster.papers.htree.algorithms.simple import SimpleCore
from pubsub_cluster.papers.htree.algorithms.tama import TamaCore
from pubsub_cluster.papers.htree.experiments.measure import (
    CELLS,
    LEVELS,
    Load,
    Subject,
    at_size,
    axes,
    counted,
    line_of,
    of,
    timed,
)
from pubsub_cluster.papers.htree.range_workloads import RangeWorkload
from pubsub_cluster.papers.htree.workloads import RESOLUTION

MILLION = 1_000_000
INSERTED: dict[Scale, int] = {"small": 10_000, "paper": 100_000}
RANDOM_INSERTED: dict[Scale, int] = {"small": 5_000, "paper": MILLION}
DELETED_FROM: dict[Scale, int] = {"small": 50_000, "paper": MILLION}
RUNS = 10
LOTS = 10
DELETED, SETS = 1_000, 3
DELETE_LEVELS = (2, 4, 6, 8)
DELETE_CELLS = 10
ANY_COPIES = 1 << 16
NAMES = ("Simple", "Tama", "H-Tree")
INSERTION, TYPICAL, CELLS_TIME = "us per insertion", "typical us per insertion", "us to compute cells"
ENTRIES, REPEATS = "index entries per subscription", "repeats skipped per event"
DOMAIN = (0.0, float(RESOLUTION))
type Core = SimpleCore | TamaCore | HTreeCore


def doubles(ranges: Ranges) -> Ranges:
    """Return ranges whose ends are doubles."""
    return ranges._replace(lo=ranges.lo.astype(np.float64), hi=ranges.hi.astype(np.float64))


def _cores() -> dict[str, Core]:
    """Return empty matchers."""
    plan = TreePlan(axes(range(LEVELS)), CELLS, ANY_COPIES)
    return {"Simple": SimpleCore(), "Tama": TamaCore(DOMAIN), "H-Tree": HTreeCore(plan)}


def _lots(ranges: Ranges) -> list[Ranges]:
    bounds = np.linspace(0, ranges.rows, LOTS + 1).astype(np.int64).tolist()
    found = []
    for first, stop in itertools.pairwise(bounds):
        used = slice(int(ranges.stops[first]), int(ranges.stops[stop]))
        stops = ranges.stops[first : stop + 1] - ranges.stops[first]
        found.append(Ranges(stops, ranges.attribute[used], ranges.lo[used], ranges.hi[used]))
    return found


def insertion_us(core: Core, lots: list[Ranges]) -> float:
    """Return the time per subscription to fill an empty core."""
    core.build(lots[0].first(0))
    if not isinstance(core, SimpleCore):
        core.lists.heads[:] = 0  # touches the pages, as in a matcher that has been in use
    watch = Stopwatch()
    for lot in lots:
        core.insert(lot)
    return 1e6 * watch.cpu_s() / sum(lot.rows for lot in lots)


def _cells_us(core: HTreeCore) -> float:
    """Return the time per subscription to compute its cells, without storing anything."""
    bucket = np.zeros(core.store.rows, np.int64)
    work = np.zeros(LEVELS, np.int64), np.zeros(LEVELS, np.int64)
    watch = Stopwatch()
    h_tree_kernels.first_buckets(core.store.columns[:], core.index[:], work, bucket)
    return 1e6 * watch.cpu_s() / len(bucket)


def _inserted(workload: RangeWorkload, name: str, core: Core, lots: list[Ranges], run: Any) -> dict[str, Any]:
    """Fill a core and return its line of the CSV."""
    took = insertion_us(core, lots)
    entries = 0 if isinstance(core, SimpleCore) else int(core.lists.heads[:, 1].sum(dtype=np.int64))
    return line_of(workload, name, run=run) | {
        INSERTION: took,
        TYPICAL: "",
        ENTRIES: entries / workload.subscriptions,
        CELLS_TIME: _cells_us(core) if isinstance(core, HTreeCore) else "",
    }


def _insertions(workload: RangeWorkload) -> Lines:
    """Return a line per matcher and alternating round, without the first round, which compiles."""
    lots = _lots(doubles(workload.ranges()))
    lines = [
        _inserted(workload, name, core, lots, run)
        for run in range(-1, RUNS)
        for name, core in _cores().items()
    ]
    lines = lines[len(NAMES) :]
    us = typical({name: [line[INSERTION] for line in of(lines, name)] for name in NAMES})
    return [line | {TYPICAL: us[line["matcher"]]} for line in lines]


def _median(lines: Lines, name: str, column: str) -> float:
    return float(np.median([line[column] for line in of(lines, name)]))


def run_insertion(scale: Scale, note: Note) -> Outcome:
    """Figure 12: narrow subscriptions."""
    lines = _insertions(RangeWorkload(INSERTED[scale]))
    note(f"figure 12: {INSERTED[scale]:,} insertions, {RUNS} runs")
    return Outcome(
        lines, insertion_verdicts(lines), partial(_draw_insertion, lines, "fixed widths (HTREE figure 12)")
    )


def insertion_verdicts(lines: Lines) -> list[Verdict]:
    """Derive HTREE-32 from the CSV lines."""
    simple, tama, tree = (of(lines, name)[0][TYPICAL] for name in NAMES)
    verdict = decided(
        "HTREE-32",
        tree / simple <= 1.15 and 1.4 <= tama / simple <= 4,
        f"median of {RUNS} runs: {simple:.2f} us for Simple; H-Tree / Simple = {tree / simple:.2f}, "
        f"Tama / Simple = {tama / simple:.1f}",
        "the paper's times include a large cost per subscription that all three matchers share",
        measured=f"storing a subscription in bulk takes {simple:.2f} us; computing its cells alone takes "
        f"{_median(lines, 'H-Tree', CELLS_TIME):.2f} us, and Tama writes "
        f"{_median(lines, 'Tama', ENTRIES):.0f} index entries",
    )
    return [verdict]


def _draw_insertion(lines: list[dict[str, Any]], title: str, path: Path) -> None:
    size = lines[0]["subscriptions"]
    pyplot, figure, plots = canvas(1, 1, f"Insertion of {size:,}, {title}")
    for name in NAMES:
        mine = [line for line in of(lines, name) if line["run"] != ""]
        plots[0, 0].plot(
            [line["run"] for line in mine],
            [line["us per insertion"] for line in mine],
            marker="o",
            label=name,
        )
    plots[0, 0].set(xlabel="run (number)", ylabel="time per insertion (µs)", yscale="log")
    plots[0, 0].legend(fontsize="small")
    save(pyplot, figure, path)


def run_random_widths(scale: Scale, note: Note) -> Outcome:
    """Figure 13: subscriptions whose ranges have two random ends."""
    small = RangeWorkload(INSERTED[scale] // 10, is_random_width=True)
    lines = [line | {"subscriptions compared": "", REPEATS: ""} for line in _insertions(small)]
    note(f"figure 13: {small.subscriptions:,} insertions, {RUNS} runs")
    workload = RangeWorkload(RANDOM_INSERTED[scale], is_random_width=True)
    ranges = doubles(workload.ranges())
    lots = _lots(ranges)
    cores = _cores()
    del cores["Tama"]
    large = {name: _inserted(workload, name, core, lots, "") for name, core in cores.items()}
    subjects = {name: Subject(core, np.arange(ranges.rows), 0.0) for name, core in cores.items()}
    values = workload.events(20, 20).astype(np.float64)
    timings = timed(subjects, values, Load(20, 20, 5), ranges)
    tree = subjects["H-Tree"].core
    assert isinstance(tree, HTreeCore)
    distinct = counted(subjects["H-Tree"], values)[1]
    tree.has_copies = False  # compare every copy, to count them
    work = {
        "Simple": (ranges.rows, 0.0),
        "H-Tree": (distinct, counted(subjects["H-Tree"], values)[1] - distinct),
    }
    for name, (compared, repeats) in work.items():
        lines.append(
            large[name]
            | line_of(workload, name, timings[name])
            | {"subscriptions compared": compared, REPEATS: repeats}
        )
    note(f"figure 13: {ranges.rows:,} insertions")
    return Outcome(
        lines,
        random_width_verdicts(lines),
        partial(_draw_insertion, lines[:-2], "random widths (HTREE figure 13)"),
    )


def random_width_verdicts(lines: Lines) -> list[Verdict]:
    """Derive HTREE-33 from the CSV lines."""
    *runs, simple, tree = lines
    times = {name: [line[INSERTION] for line in of(runs, name)] for name in NAMES}
    spread = {name: float(np.std(mine) / np.mean(mine)) for name, mine in times.items()}
    slower, faster = tree[INSERTION] / simple[INSERTION], simple["us per event"] / tree["us per event"]
    verdict = at_size(
        "HTREE-33",
        tree["subscriptions"],
        MILLION,
        slower <= 2 and faster >= 2 and max(spread, key=lambda name: spread[name]) == "Tama",
        f"insertion H-Tree / Simple = {slower:.1f}; matching Simple / H-Tree = {faster:.2f}; "
        "sd / mean of runs " + ", ".join(f"{name} {one:.3f}" for name, one in spread.items()),
        measured=f"the paper's splitting rule stores {tree[ENTRIES]:.0f} copies of a subscription; an event "
        f"compares {tree['subscriptions compared']:,.0f} subscriptions and skips {tree[REPEATS]:,.0f} copies",
    )
    return [verdict]


def run_deletion(scale: Scale, note: Note) -> Outcome:
    """Figure 14: a thousand deletions, by the number of indexed attributes."""
    workload = RangeWorkload(DELETED_FROM[scale], 100, 30, 0.05)
    ranges = workload.ranges()
    gone = np.random.default_rng(14).permutation(ranges.rows)[: SETS * DELETED].reshape(SETS, DELETED)
    lines = []
    is_bounded = True
    for levels in DELETE_LEVELS:
        core = HTreeCore(TreePlan(axes(range(levels)), DELETE_CELLS))
        core.build(ranges)
        bound = _bucket_sizes(core, gone)
        line = _deletion_line(workload, "H-Tree", core, gone, levels)
        is_bounded &= line["compared per deletion"] <= bound
        lines.append(line | {"bucket size": bound})
        del core
        note(f"figure 14: l = {levels}")
    tama = TamaCore(DOMAIN)
    tama.build(ranges)
    lines.append(_deletion_line(workload, "Tama", tama, gone, "") | {"bucket size": ""})
    note("figure 14: Tama")
    return Outcome(lines, _deletion_verdicts(lines, is_bounded, ranges.rows), partial(_draw_deletion, lines))


def timed_deletion(lines: Lines) -> list[Verdict]:
    """See `Experiment.timed_verdicts`."""
    return _deletion_verdicts(lines, True, lines[0]["subscriptions"])


def _bucket_sizes(core: HTreeCore, gone: Any) -> float:
    """Return the mean length of the lists that hold the rows, before their deletion."""
    rows = np.sort(gone.reshape(-1))
    bucket = np.empty(len(rows), np.int64)
    levels = len(core.plan.axes)
    work = np.zeros(levels, np.int64), np.zeros(levels, np.int64)
    h_tree_kernels.first_buckets(core.store.columns.taken(rows)[:], core.index[:], work, bucket)
    return float(core.lists.heads[bucket, 1].mean())


def _deletion_line(
    workload: RangeWorkload, name: str, core: HTreeCore | TamaCore, gone: Any, levels: Any
) -> dict[str, Any]:
    """Delete sets of rows and report the median, after a warm-up deletion."""
    others = np.setdiff1d(np.arange(core.store.rows), gone)[:1]
    core.delete(others)
    core.compared = 0
    took = []
    for rows in gone:
        watch = Stopwatch()
        core.delete(rows)
        took.append(1e6 * watch.cpu_s() / len(rows))
    compared = core.compared / gone.size
    return line_of(
        workload,
        name,
        **{
            "indexed attributes": levels,
            "us per deletion": typical({name: took})[name],
            "compared per deletion": compared,
        },
    )


def _deletion_verdicts(lines: list[dict[str, Any]], is_bounded: bool, size: int) -> list[Verdict]:
    trees = of(lines, "H-Tree")
    times = [line["us per deletion"] for line in trees]
    compared = [line["compared per deletion"] for line in trees]
    tama = lines[-1]["us per deletion"]
    below = next((line["indexed attributes"] for line in trees if line["us per deletion"] < tama), None)
    shown = ", ".join(f"{one:.2f}" for one in times)
    counted = ", ".join(f"{one:.1f}" for one in compared)
    steps = (compared[-1] / compared[0]) ** (1 / (DELETE_LEVELS[-1] - DELETE_LEVELS[0]))
    return [
        at_size(
            "HTREE-34",
            size,
            MILLION,
            all(a > b for a, b in itertools.pairwise(times)) and below is not None,
            f"l = {', '.join(map(str, DELETE_LEVELS))}: {shown} us, compared {counted}; Tama {tama:.1f} us, "
            f"compared {lines[-1]['compared per deletion']:.0f}; below Tama from l = {below}",
            "where buckets are short, what is left is the way to one of 10^l of them",
        ),
        decided(
            "HTREE-35",
            is_bounded,
            f"a row has one cell on each of l attributes, found once; compared per deletion {counted}, "
            "at most "
            f"the buckets' lengths; {steps:.2f} of it is left per level, not 0.1",
            "rows are compared outside their bucket",
        ),
    ]


def _draw_deletion(lines: list[dict[str, Any]], path: Path) -> None:
    size = lines[0]["subscriptions"]
    title = f"Deletion: n = {size:,}, m = 100, k = 30, w = 0.05, c = 10 (HTREE figure 14)"
    pyplot, figure, plots = canvas(1, 2, title)
    mine = of(lines, "H-Tree")
    for plot, key in zip(plots.flat, ("us per deletion", "compared per deletion"), strict=True):
        levels = [line["indexed attributes"] for line in mine]
        plot.plot(levels, [line[key] for line in mine], marker="o", label="H-Tree")
        plot.axhline(lines[-1][key], linestyle="--", color="C1", label="Tama")
        plot.set(xlabel="indexed attributes (number)", yscale="log")
        plot.legend(fontsize="small")
    plots[0, 0].set(ylabel="time per deletion (µs)")
    plots[0, 1].set(ylabel="numbers compared per deletion")
    save(pyplot, figure, path)
