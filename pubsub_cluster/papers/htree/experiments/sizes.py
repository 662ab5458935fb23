"""HTREE figures 4, 8 and 9: matching time by the number of subscriptions, of indexed attributes, of cells."""

import itertools
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.papers.common.experiments.fits import straight_line
from pubsub_cluster.papers.common.experiments.outcome import (
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    save,
    with_correction,
)
from pubsub_cluster.papers.htree.algorithms.h_tree import HTreeCore
from pubsub_cluster.papers.htree.algorithms.plan import TreePlan
from pubsub_cluster.papers.htree.algorithms.tama import TamaCore
from pubsub_cluster.papers.htree.algorithms.tradeoff import filtration
from pubsub_cluster.papers.htree.experiments.measure import (
    CELLS,
    LEVELS,
    Load,
    all_built,
    at_size,
    built,
    counted,
    expected_left,
    line_of,
    lookup_us,
    of,
    plan_of,
    tama_seen,
    timed,
)
from pubsub_cluster.papers.htree.range_workloads import RangeWorkload
from pubsub_cluster.papers.htree.workloads import RESOLUTION

MILLION, LARGE = 1_000_000, 5_000_000
SIZES: dict[Scale, tuple[int, ...]] = {
    "small": (25_000, 50_000, 100_000, 200_000),
    "paper": (500_000, 1_000_000, 2_000_000, LARGE),
}
GROWN: dict[Scale, tuple[int, ...]] = {"small": (50_000, 200_000), "paper": (1_000_000, LARGE)}
CELLS_SIZE: dict[Scale, int] = {"small": 200_000, "paper": LARGE}
LOADS: dict[Scale, Load] = {"small": Load(100, 400), "paper": Load(60, 300)}
GROWN_LOADS: dict[Scale, Load] = {"small": Load(50, 200), "paper": Load(20, 100)}
LEVELS_TRIED = (4, 5, 6, 7, 8)
CELLS_TRIED, CELLS_LEVELS = (4, 5, 6, 7, 8, 9, 10), LEVELS
PLANTED_EVERY = 10


def run_sizes(scale: Scale, note: Note) -> Outcome:
    """Figure 4: HT-n by the number of subscriptions."""
    lines: list[dict[str, Any]] = []
    for size in SIZES[scale]:
        workload = RangeWorkload(size)
        ranges = workload.ranges()
        values = workload.events(LOADS[scale].events, PLANTED_EVERY)
        subjects = all_built(ranges, plan_of(workload, ranges))
        timings = timed(subjects, values, LOADS[scale], ranges, spread=True)
        counts = tama_seen(subjects["Tama"], values[: LOADS[scale].slow_events])[:, 0]
        looked, compared = counted(subjects["H-Tree"], values)
        for name, timing in timings.items():
            is_tree = name == "H-Tree"
            lines.append(
                line_of(
                    workload,
                    name,
                    timing,
                    **{
                        "build s": subjects[name].build_s,
                        "sd / mean of counts": float(counts.std() / counts.mean()) if name == "Tama" else "",
                        "buckets looked at": looked if is_tree else "",
                        "subscriptions compared": compared if is_tree else "",
                    },
                )
            )
        note(f"figure 4: {size:,} subscriptions")
        del subjects
    return Outcome(lines, sizes_verdicts(lines), partial(_draw_sizes, lines))


def sizes_verdicts(lines: list[dict[str, Any]]) -> list[Verdict]:
    """Derive the verdicts from the CSV lines."""
    last = {name: of(lines, name)[-1] for name in ("Simple", "Tama", "H-Tree")}
    size = last["Simple"]["subscriptions"]
    sizes = [line["subscriptions"] for line in of(lines, "Simple")]
    fits = {name: straight_line(sizes, [one["us per event"] for one in of(lines, name)])[2] for name in last}
    times = {name: line["us per event"] for name, line in last.items()}
    deviations = {name: line["sd over events (us)"] for name, line in last.items()}
    tree = last["H-Tree"]
    share = tree["subscriptions compared"] / size
    expected = expected_left([0.4] * LEVELS, CELLS)
    early_size = MILLION if MILLION in sizes else size
    early = [line for line in lines if line["subscriptions"] == early_size]
    first = {line["matcher"]: line["us to first match"] / line["us per event"] for line in early}
    by_mean = ", ".join(
        f"{name} {deviations[name]:.0f} us ({deviations[name] / times[name]:.3f})" for name in last
    )
    ratio = times["Tama"] / times["H-Tree"]
    return [
        with_correction(
            "HTREE-07",
            0.5 <= share / filtration(8, 8) <= 2,
            abs(share / expected - 1) <= 0.2,
            f"f = {filtration(8, 8):.6f}; measured share {share:.4f}, F = {expected:.4f}; that is "
            f"{share / filtration(8, 8):.0f} times f",
        ),
        at_size(
            "HTREE-10",
            size,
            LARGE,
            min(fits.values()) >= 0.95,
            ", ".join(f"{name} R^2 = {one:.3f}" for name, one in fits.items())
            + f"; {tree['buckets looked at']:.0f} buckets an event",
            "caches that hold small indexes bend the line",
        ),
        at_size(
            "HTREE-11",
            size,
            LARGE,
            ratio >= 6,
            f"Tama / H-Tree = {ratio:.1f}",
            "Tama's tables are arrays here",
        ),
        at_size(
            "HTREE-12",
            size,
            LARGE,
            deviations["H-Tree"] < deviations["Simple"] < deviations["Tama"],
            f"sd (sd / mean): {by_mean}",
            "the scan does nearly the same work for every event, so its deviation is timing noise",
            measured=f"Tama's work varies by only {last['Tama']['sd / mean of counts']:.1%} between events",
        ),
        at_size(
            "HTREE-42",
            early_size,
            MILLION,
            first["H-Tree"] <= first["Tama"],
            f"to the first match / all, at {early_size:,}: "
            + ", ".join(f"{name} {one:.2f}" for name, one in first.items()),
            "the buckets are looked up before the first comparison",
        ),
    ]


def _draw_sizes(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, plots = canvas(1, 2, "HT-n: m = 50, k = 20, w = 0.1, c = l = 8 (HTREE figure 4)")
    for name in ("Simple", "Tama", "H-Tree"):
        mine = of(lines, name)
        sizes = [line["subscriptions"] / 1e6 for line in mine]
        plots[0, 0].plot(sizes, [line["us per event"] / 1e3 for line in mine], marker="o", label=name)
        plots[0, 1].plot(sizes, [line["sd over events (us)"] for line in mine], marker="o", label=name)
    plots[0, 0].set(xlabel="subscriptions (millions)", ylabel="time per event (ms)", yscale="log")
    plots[0, 1].set(xlabel="subscriptions (millions)", ylabel="deviation over events (µs)", yscale="log")
    for one in plots.flat:
        one.legend(fontsize="small")
    save(pyplot, figure, path)


def _grid(
    workload: RangeWorkload, settings: list[tuple[int, int]], load: Load, note: Note
) -> list[dict[str, Any]]:
    """Time H-Trees of several (cells, levels) on one workload, each alternating with Tama.

    The trees do not fit into memory together. Tama does the same work beside each, so it scales their times.
    """
    ranges = workload.ranges()
    values = workload.events(load.events, PLANTED_EVERY)
    last = plan_of(workload, ranges, *settings[-1])
    lookup = lookup_us(last, ranges, values)
    tama = built(TamaCore((0.0, float(RESOLUTION))), ranges)
    lines = []
    for cells, levels in settings:
        plan = plan_of(workload, ranges, cells, levels)
        tree = built(HTreeCore(plan), ranges)
        timings = timed({"Tama": tama, "H-Tree": tree}, values, load, ranges)
        looked, compared = counted(tree, values)
        for name, timing in timings.items():
            is_tree = name == "H-Tree"
            lines.append(
                line_of(
                    workload,
                    name,
                    timing,
                    **{
                        "cells": cells,
                        "indexed attributes": levels,
                        "subscriptions per bucket": workload.subscriptions / plan.buckets,
                        "buckets looked at": looked if is_tree else "",
                        "subscriptions compared": compared if is_tree else "",
                        "us to look buckets up": lookup if is_tree and plan == last else "",
                    },
                )
            )
        del tree
        note(f"{workload.subscriptions:,} subscriptions, c = {cells}, l = {levels}")
    tama_us = float(np.median([line["us per event"] for line in of(lines, "Tama")]))
    for beside, line in zip(of(lines, "Tama"), of(lines, "H-Tree"), strict=True):
        line["us per event"] *= tama_us / beside["us per event"]
        beside["us per event"] = tama_us
    return lines


def run_levels(scale: Scale, note: Note) -> Outcome:
    """Figure 8: HT-l by the number of indexed attributes."""
    lines: list[dict[str, Any]] = []
    settings = [(CELLS, levels) for levels in LEVELS_TRIED]
    for size in GROWN[scale]:
        lines += _grid(RangeWorkload(size, constrained=25), settings, GROWN_LOADS[scale], note)
    return Outcome(lines, levels_verdicts(lines), partial(_draw_levels, lines))


def levels_verdicts(lines: list[dict[str, Any]]) -> list[Verdict]:
    """Derive the verdicts from the CSV lines."""
    size = max(line["subscriptions"] for line in lines)
    trees = [line for line in of(lines, "H-Tree") if line["subscriptions"] == size]
    tamas = [line for line in of(lines, "Tama") if line["subscriptions"] == size]
    steps = [b["us per event"] / a["us per event"] for a, b in itertools.pairwise(trees)]
    left = [b["subscriptions compared"] / a["subscriptions compared"] for a, b in itertools.pairwise(trees)]
    ratios = [a["us per event"] / b["us per event"] for a, b in zip(tamas, trees, strict=True)]
    mean = sum(steps) / len(steps)
    enough = [at for at, line in enumerate(trees[:-1]) if 100 <= line["subscriptions per bucket"] <= 500]
    texts = ", ".join(f"{one:.2f}" for one in steps)
    within = "none has 100 to 500 subscriptions per bucket"
    if enough:
        within = (
            f"{trees[enough[0]]['subscriptions per bucket']:.0f} per bucket at l = {LEVELS_TRIED[enough[0]]}"
        )
    later = steps[enough[0] :] if enough else steps
    return [
        at_size(
            "HTREE-21",
            size,
            LARGE,
            max(steps) <= 0.8 and mean <= 0.72,
            f"steps l = 4 to 8: {texts}, mean {mean:.2f}; candidates "
            + ", ".join(f"{one:.2f}" for one in left),
            "the buckets looked up grow 2.75-fold at each step; at l = 8 they take "
            f"{trees[-1]['us to look buckets up']:.0f} of {trees[-1]['us per event']:.0f} us",
        ),
        at_size(
            "HTREE-22",
            size,
            LARGE,
            ratios[0] >= 2.5 and ratios[-1] >= 17 and ratios[-1] / ratios[0] >= 3.5,
            f"Tama / H-Tree: {ratios[0]:.1f} at l = 4, {ratios[-1]:.1f} at l = 8",
            "Tama's tables are arrays here",
        ),
        at_size(
            "HTREE-23",
            size,
            LARGE,
            bool(enough) and min(later) > 0.7,
            f"{within}; steps from there: {', '.join(f'{one:.2f}' for one in later)}",
            measured=f"each further attribute still removes at least {1 - max(left):.0%} of the candidates",
        ),
    ]


def _draw_levels(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, plots = canvas(1, 2, "HT-l: m = 50, k = 25, w = 0.1, c = 8 (HTREE figure 8)")
    for size in dict.fromkeys(line["subscriptions"] for line in lines):
        mine = [line for line in of(lines, "H-Tree") if line["subscriptions"] == size]
        tama = [line for line in of(lines, "Tama") if line["subscriptions"] == size]
        label = f"H-Tree, n = {size:,}"
        levels = [line["indexed attributes"] for line in mine]
        plots[0, 0].plot(levels, [line["us per event"] / 1e3 for line in mine], marker="o", label=label)
        plots[0, 0].plot(
            levels,
            [line["us per event"] / 1e3 for line in tama],
            "--",
            marker="s",
            label=f"Tama, n = {size:,}",
        )
        plots[0, 1].plot(levels, [line["subscriptions compared"] for line in mine], marker="o", label=label)
    plots[0, 1].plot(
        levels, [line["buckets looked at"] for line in mine], "--", marker="^", label="buckets looked at"
    )
    plots[0, 0].set(xlabel="indexed attributes (number)", ylabel="time per event (ms)", yscale="log")
    plots[0, 1].set(
        xlabel="indexed attributes (number)", ylabel="subscriptions compared per event", yscale="log"
    )
    for one in plots.flat:
        one.legend(fontsize="small")
    save(pyplot, figure, path)


def run_cells(scale: Scale, note: Note) -> Outcome:
    """Figure 9: HT-c by the number of cells."""
    workload = RangeWorkload(CELLS_SIZE[scale], constrained=25)
    settings = [(cells, CELLS_LEVELS) for cells in CELLS_TRIED]
    lines = _grid(workload, settings, GROWN_LOADS[scale], note)
    return Outcome(lines, cells_verdicts(lines), partial(_draw_cells, lines))


def _refuses_three_cells() -> bool:
    try:
        HTreeCore(TreePlan((), 3))
    except CallerError:
        return True
    return False


def cells_verdicts(lines: list[dict[str, Any]]) -> list[Verdict]:
    """Derive the verdicts from the CSV lines."""
    trees = {line["cells"]: line for line in of(lines, "H-Tree")}
    tamas = {line["cells"]: line for line in of(lines, "Tama")}
    size = trees[8]["subscriptions"]
    time = {cells: line["us per event"] for cells, line in trees.items()}
    left = {cells: line["subscriptions compared"] for cells, line in trees.items()}
    ratio = {cells: tamas[cells]["us per event"] / time[cells] for cells in trees}
    first, last = time[5] / time[4], time[8] / time[7]
    return [
        at_size(
            "HTREE-24",
            size,
            LARGE,
            0.4 <= first <= 0.7 and 0.7 <= last <= 0.95,
            f"time c 4 to 5: {first:.2f}, 7 to 8: {last:.2f}; candidates {left[5] / left[4]:.3f} and "
            f"{left[8] / left[7]:.3f}",
            "the buckets looked up, which do not depend on c, take over the time that candidates leave",
        ),
        at_size(
            "HTREE-25",
            size,
            LARGE,
            ratio[4] >= 3.5 and ratio[8] >= 17,
            f"Tama / H-Tree: {ratio[4]:.1f} at c = 4, {ratio[8]:.1f} at c = 8",
            "Tama's tables are arrays here",
        ),
        at_size(
            "HTREE-26",
            size,
            LARGE,
            time[10] / time[8] >= 0.6 and _refuses_three_cells(),
            f"t(10) / t(8) = {time[10] / time[8]:.2f}; c = 3 is refused",
            "more cells still help",
        ),
    ]


def _draw_cells(lines: list[dict[str, Any]], path: Path) -> None:
    size = lines[0]["subscriptions"]
    pyplot, figure, plots = canvas(
        1, 1, f"HT-c: m = 50, k = 25, w = 0.1, l = 8,\nn = {size:,} (HTREE figure 9)"
    )
    for name in ("Tama", "H-Tree"):
        mine = of(lines, name)
        cells = [line["cells"] for line in mine]
        plots[0, 0].plot(cells, [line["us per event"] / 1e3 for line in mine], marker="o", label=name)
    plots[0, 0].set(xlabel="cells (number)", ylabel="time per event (ms)", yscale="log")
    plots[0, 0].legend(fontsize="small")
    save(pyplot, figure, path)
