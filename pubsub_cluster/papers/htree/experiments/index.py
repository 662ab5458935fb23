"""HTREE sections 3 and 4: untimed checks of the index's properties."""

import itertools
import math
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.fits import straight_line
from pubsub_cluster.papers.common.experiments.outcome import (
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
    with_correction,
)
from pubsub_cluster.papers.htree.algorithms import h_tree_kernels
from pubsub_cluster.papers.htree.algorithms.h_tree import HTreeCore
from pubsub_cluster.papers.htree.algorithms.plan import Axis, TreePlan, index_of
from pubsub_cluster.papers.htree.algorithms.ranges import Ranges, equal_sized
from pubsub_cluster.papers.htree.algorithms.tradeoff import best_cells, cost
from pubsub_cluster.papers.htree.experiments.measure import (
    CELLS,
    LEVELS,
    axes,
    brute_force,
    built,
    counted,
)
from pubsub_cluster.papers.htree.range_workloads import RangeWorkload
from pubsub_cluster.papers.htree.workloads import RESOLUTION

TABLE_1 = (
    ((0.0, 0.1), (0.2, 0.3)),
    ((0.2, 0.3), (0.8, 0.9)),
    ((0.2, 0.3), (0.1, 0.2)),
    ((0.7, 0.8), (0.3, 0.4)),
    ((0.5, 0.6), (0.4, 0.5)),
    ((0.1, 0.2), (0.8, 0.9)),
    ((0.4, 0.5), (0.6, 0.7)),
    ((0.9, 1.0), (0.9, 1.0)),
    ((0.6, 0.7), (0.5, 0.6)),
    ((0.8, 0.9), (0.3, 0.4)),
)
BUCKETS = {0: [0, 2], 2: [1, 5], 5: [4], 6: [6], 8: [3, 9], 9: [8], 10: [7]}
EVENT = (0.24, 0.82)
TRADEOFFS = ((8, 4, 10, 0.5, 6.325), (3, 5, 10, 0.5, 7.071), (8, 4, 10, 0.7, 6.669))
SIZE: dict[Scale, int] = {"small": 20_000, "paper": 200_000}
EVENTS = 100
CHECKED_ROWS = 2_000


def _example() -> list[Verdict]:
    """Figure 2 and table 1."""
    core = HTreeCore(TreePlan((Axis(0), Axis(1)), 4))
    table = np.array(TABLE_1)
    attribute = np.tile(np.arange(2), (len(table), 1))
    subject = built(core, equal_sized(attribute, table[:, :, 0].copy(), table[:, :, 1].copy()))
    heads, pool, _ = core.lists.arrays
    held = {
        bucket: sorted(subject.order[pool[start : start + size]].tolist())
        for bucket, (start, size) in enumerate(heads.tolist())
        if size
    }
    _, row = core.match(np.array([EVENT])).pairs()
    found = subject.order[row].tolist()
    looked, compared = core.seen[0].tolist()
    shown = ", ".join(f"b{bucket} {ids}" for bucket, ids in held.items())
    return [
        decided("HTREE-01", held == BUCKETS, shown, "other buckets"),
        decided(
            "HTREE-02",
            found == [1] and (looked, compared) == (4, 2),
            f"{looked} buckets, {compared} candidates, result {found}",
            "other buckets",
        ),
    ]


def narrow_rows(count: int, cells: int) -> Ranges:
    """Return random ranges of one attribute, up to a segment wide, some exactly so and at its edges."""
    random = np.random.default_rng(cells)
    segment = RESOLUTION // cells
    width = random.integers(0, segment + 1, count)
    width[::5] = segment
    lo = random.integers(0, RESOLUTION - width)
    lo[::7] = lo[::7] // segment * segment
    return equal_sized(np.zeros((count, 1), np.int16), lo.astype(np.int16), (lo + width).astype(np.int16))


def _cells() -> list[Verdict]:
    """HTREE-03 to -05 and -41."""
    is_single, is_found, counts = True, True, []
    for cells in (4, 8):
        ranges = narrow_rows(CHECKED_ROWS, cells)
        core = HTreeCore(TreePlan((Axis(0, 0.0, float(RESOLUTION)),), cells))
        order = core.build(ranges)
        heads = core.lists.heads[:, 1]
        is_single &= int(heads.sum()) == ranges.rows
        counts.append(int(np.count_nonzero(heads)))
        edges = np.arange(cells) * (RESOLUTION // cells)
        values = np.concatenate((edges, np.random.default_rng(3).integers(0, RESOLUTION, 200)))
        events = values.astype(np.int16)[:, None]
        rows = core.match(events)
        for event, (first, stop) in enumerate(itertools.pairwise(rows.stops.tolist())):
            mine = np.sort(order[rows.row[first:stop]])
            is_found &= np.array_equal(mine, brute_force(ranges, events[event]))
    wide = HTreeCore(TreePlan(axes((0,)), 11))
    wide.build(RangeWorkload(CHECKED_ROWS, 1, 1).ranges())
    is_split = int(wide.lists.heads[:, 1].sum()) > CHECKED_ROWS
    apart = _copies_apart(5)
    return [
        decided(
            "HTREE-03",
            is_single and is_found,
            f"{2 * CHECKED_ROWS:,} ranges up to a segment wide in one cell each; 2 or 3 cells find all "
            "matches, "
            "values on edges included",
            "see the answers",
        ),
        decided(
            "HTREE-04",
            counts == [3, 7] and TreePlan(axes(range(2)), 4).buckets == 16 and is_split,
            f"4 segments: {counts[0]} cells, 16 buckets; w = 0.1 needs c <= 10, at c = 11 some are split",
            "see the counts",
        ),
        decided(
            "HTREE-05",
            abs((5 / 4) ** 8 - 5.96) < 0.005 and max(apart) <= 2**8,
            f"(5/4)^8 = {(5 / 4) ** 8:.2f}, with the cell for no constraint (6/5)^8 = "
            f"{(6 / 5) ** 8:.2f}; copies "
            f"without overlap {np.mean(apart):.1f} on average, up to {max(apart)} of 256, with overlap 1",
            "see the counts",
        ),
        decided(
            "HTREE-41",
            not (is_single and is_found),
            "figures 4 to 15 have W = 0.125 for w = 0.1; ranges as wide as W are found (HTREE-03)",
            measured="ranges as wide as W fit one cell, and all their matches are found",
        ),
    ]


def _copies_apart(cells: int) -> list[int]:
    """Return the copies of subscriptions of eight ranges of width 1/c in cells that do not overlap."""
    workload = RangeWorkload(CHECKED_ROWS, LEVELS, LEVELS, 1 / cells)
    ranges = workload.ranges()
    segment = RESOLUTION / cells
    spans = (ranges.hi // segment - ranges.lo // segment + 1).reshape(-1, LEVELS)
    return [math.prod(row) for row in np.minimum(spans, 2).astype(int).tolist()]


def _filtering(size: int) -> tuple[list[dict[str, Any]], list[Verdict]]:
    """HTREE-06 and -08: the candidates left after each level."""
    lines = []
    full = RangeWorkload(size, 1, 1)
    ranges, values = full.ranges(), full.events(EVENTS)
    kept: dict[int, tuple[float, float]] = {}
    for cells in (5, 8):
        subject = built(HTreeCore(TreePlan(axes((0,)), cells)), ranges)
        counted(subject, values)
        assert isinstance(subject.core, HTreeCore)
        share = subject.core.seen[:, 1] / size
        kept[cells] = float(share.max()), float(share.mean())
    workload = RangeWorkload(size)
    ranges, values = workload.ranges(), workload.events(EVENTS)
    for levels in range(1, LEVELS + 1):
        plan = TreePlan(axes(range(levels)), CELLS)
        looked, compared = counted(built(HTreeCore(plan), ranges), values)
        lines.append(
            {
                "indexed attributes": levels,
                "subscriptions": size,
                "buckets": plan.buckets,
                "buckets looked at": looked,
                "subscriptions compared": compared,
            }
        )
    slope, _, quality = straight_line(
        range(1, LEVELS + 1), [math.log(line["subscriptions compared"]) for line in lines]
    )
    is_power = all(line["buckets"] == CELLS ** line["indexed attributes"] for line in lines)
    shown = ", ".join(f"c = {c}: {most:.3f}, {mean:.3f} on average" for c, (most, mean) in kept.items())
    return lines, [
        decided(
            "HTREE-06",
            all(most <= 3 / cells for cells, (most, _) in kept.items()),
            f"share kept at most {shown} (3/c = 0.600 and 0.375)",
            "centres are not even",
        ),
        decided(
            "HTREE-08",
            quality >= 0.99 and is_power,
            f"log candidates by l: slope {slope:.3f}, R^2 = {quality:.4f}; {CELLS}^l buckets",
            "too few subscriptions for the last levels",
        ),
    ]


def _tradeoff() -> Verdict:
    ours, is_held = [], True
    for levels, least, greatest, weight, cells in TRADEOFFS:
        found = best_cells(levels, least, greatest, weight)
        grid = np.linspace(least, greatest, 60_001)
        best = grid[np.argmin([cost(one, levels, least, greatest, weight) for one in grid.tolist()])]
        short = math.sqrt(least * greatest) * (weight / (1 - weight)) ** (1 / (2 * levels))
        is_held &= abs(found - cells) < 5e-4 and abs(best - found) < 2e-4 and abs(short - found) < 1e-9
        ours.append(f"{found:.3f} (alpha {weight}, L {least}, R {greatest}, l {levels})")
    return decided("HTREE-09", is_held, "; ".join(ours), "see the values")


def copies_of(ranges: Ranges, plan: TreePlan) -> list[int]:
    """Return the number of buckets of each row, without storing it."""
    index, levels = index_of(plan)[:], len(plan.axes)
    work = np.zeros(levels, np.int64), np.zeros(levels, np.int64)
    bucket = np.empty(1, np.int64)
    return [
        int(h_tree_kernels.first_buckets(ranges.taken(np.array([row]))[:], index, work, bucket))
        for row in range(ranges.rows)
    ]


def _wide() -> Verdict:
    """HTREE-38: the geometric mean of copies, whose exponent is the mean number of wide axes."""
    pieces = 4  # ceil(0.5 * 8)
    parts, is_held, is_as_printed = [], True, True
    for attributes, wide in ((50, 20), (50, 50)):
        workload = RangeWorkload(CHECKED_ROWS, attributes, wide, 0.5)
        plan = TreePlan(axes(range(LEVELS)), CELLS, 1 << 30)
        copies = copies_of(workload.ranges(), plan)
        exponent = LEVELS * wide / attributes
        mean = math.exp(float(np.mean(np.log(copies))))
        printed = pieces ** (LEVELS * wide / (attributes * wide))
        is_held &= abs(mean ** (1 / exponent) / pieces - 1) <= 0.2
        is_as_printed &= 0.5 <= mean / printed <= 2
        parts.append(
            f"m = {attributes}, k = u = {wide}: geometric mean {mean:.0f}, s^(lu/m) = "
            f"{pieces**exponent:.0f}, "
            f"as printed {printed:.2f}"
        )
    return with_correction("HTREE-38", is_as_printed, is_held, "; ".join(parts))


def _order(size: int) -> Verdict:
    """HTREE-39."""
    workload = RangeWorkload(size)
    ranges, values = workload.ranges(), workload.events(EVENTS, 10)
    answers = []
    for order in (range(6), (5, 3, 1, 0, 2, 4)):
        core = HTreeCore(TreePlan(axes(order), CELLS))
        subject = built(core, ranges)
        event, row = core.match(values).pairs()
        pairs = np.sort((event << 32) | subject.order[row])
        answers.append((core.seen.tolist(), pairs.tolist()))
    ours = f"two orders of 6 attributes, {EVENTS} events: same buckets, candidates and matches"
    return decided("HTREE-39", answers[0] == answers[1], ours, "see the candidates")


def run(scale: Scale, note: Note) -> Outcome:
    """Run all checks of the index."""
    lines, filtering = _filtering(SIZE[scale])
    note("candidates by level")
    verdicts = [*_example(), *_cells(), *filtering, _tradeoff(), _wide(), _order(SIZE[scale])]
    return Outcome(lines, sorted(verdicts), partial(_draw, lines))


def _draw(lines: list[dict[str, Any]], path: Path) -> None:
    size = lines[0]["subscriptions"]
    pyplot, figure, plots = canvas(1, 1, f"HT-n: n = {size:,}, c = 8 (HTREE section 3.5)")
    levels = [line["indexed attributes"] for line in lines]
    for key in ("subscriptions compared", "buckets looked at", "buckets"):
        plots[0, 0].plot(levels, [line[key] for line in lines], marker="o", label=key)
    plots[0, 0].set(xlabel="indexed attributes (number)", ylabel="number", yscale="log")
    plots[0, 0].legend(fontsize="small")
    save(pyplot, figure, path)
