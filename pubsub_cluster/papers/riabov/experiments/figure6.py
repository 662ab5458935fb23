"""RIABOV figure 6: CSV, plot and verdicts from the simulation in `delivery`.

RIABOV-14 does not reproduce: on the same T = 200 cells, pairwise grouping beats Forgy k-means. Section 5.2
reports the opposite, although appendix A.3 allows for it. Forgy's groups have more expected waste, so the
network, costs and threshold are not the cause.

For C = 6, 8 and 10, this holds for both distances, for updates per move or per pass, and for either initial
assignment. Forgy wins about half the cases on coarser grids (C = 4 or 5), and up to all of them when given
more cells than the other methods. It can also win with the Pareto parameters swapped or with the misprinted
waste recursion (RIABOV-23), but RIABOV-13 then fails.
"""

from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.outcome import (
    Note,
    Outcome,
    Scale,
    Verdict,
    by_readings,
    canvas,
    decided,
    save,
    with_correction,
)
from pubsub_cluster.papers.riabov.experiments.delivery import (
    CELLS,
    CELLS_TRIED,
    EVENTS,
    GROUP_COUNTS,
    KEPT_CELLS,
    READINGS,
    SEEDS,
    THRESHOLDS,
    Case,
    Delivery,
    World,
    distinct_interests,
    distribution_costs,
    router_entries,
    run_all,
)
from pubsub_cluster.papers.riabov.experiments.network import BLOCKS, NODES, RECEIVERS
from pubsub_cluster.papers.riabov.stock import BLOCK_SHARE, MIXTURES
from pubsub_cluster.tuner.multicast.clustering import METHODS, PASSES_MAX, expected_waste

AT = 15
"""Percent: the paper's threshold."""
PUBLISHER_COUNTS, RECTANGLE_COUNTS = (1, 5, 10, 20), (1, 2, 4, 8, 16)
Means = dict[Case, Any]


def run(scale: Scale, note: Note) -> Outcome:
    """Simulate delivery, average over the seeds and decide the claims."""
    found = run_all(scale, note)
    means = {case: np.mean([one.improvement for one in made], axis=0) for case, made in found.items()}
    deviations = {case: np.std([one.improvement for one in made], axis=0) for case, made in found.items()}
    lines = [
        {
            **case._asdict(),
            "seeds": len(found[case]),
            "events": EVENTS[scale],
            "threshold %": percent,
            "improvement %": float(means[case][percent]),
            "deviation over seeds": float(deviations[case][percent]),
            "forming s": float(np.mean([one.seconds for one in found[case]])),
        }
        for case in found
        for percent in range(len(THRESHOLDS))
    ]
    world = World(1, 9, EVENTS[scale])
    verdicts = [
        _members(found, scale),
        _rule(),
        _threshold(means),
        _forgy_best(found, means),
        _gain(found, means),
        _scale_of(world, means),
        _sets(world),
        _state(world),
        _times(found),
        _spanning_tree(found, means),
        _stable(found),
        _grid(world),
        _recursion(),
        _network(world),
    ]
    return Outcome(lines, verdicts, partial(_draw, means))


def _cases(means: Means, reading: str, framework: str = "network") -> list[Case]:
    return [
        case
        for case in means
        if case.reading == reading and case.framework == framework and case.cells == CELLS
    ]


def _members(found: dict[Case, list[Delivery]], scale: Scale) -> Verdict:
    missed = sum(one.missed for made in found.values() for one in made)
    events = SEEDS[scale] * len(MIXTURES) * EVENTS[scale]
    ours = f"{events:,} events in {len(found)} ways: {missed} who are interested are not in the group"
    return decided("RIABOV-11", missed == 0, ours)


def _rule() -> Verdict:
    """Test each branch of the rule on events constructed for it."""
    unicast, group = np.full(5, 7.0), np.full(5, 3.0)
    interested, size = np.array([0, 2, 1, 2, 3]), np.array([9, 0, 10, 10, 10])
    paid = distribution_costs(unicast, group, interested, size, 0.2).tolist()
    pure = distribution_costs(unicast, group, interested, size, 0.0).tolist()
    return decided("RIABOV-12", paid == [0, 7, 7, 3, 3] and pure == [0, 7, 3, 3, 3], "each branch, and t = 0")


def _threshold(means: Means) -> Verdict:
    parts, is_held = [], {}
    for framework in ("network", "application"):
        for reading in READINGS:
            cases = _cases(means, reading, framework)
            near = sum(bool(means[case][AT] >= means[case].max() - 2.0) for case in cases)
            worst = min(float(means[case][AT] - means[case][0]) for case in cases)
            best = sorted(int(means[case].argmax()) for case in cases)
            is_held[framework, reading] = near >= 0.8 * len(cases) and worst >= -1.0
            parts.append(
                f"{framework}, {reading}: {near} of {len(cases)} within 2 points, best t {best[0]} to "
                f"{best[-1]} % (median {best[len(best) // 2]}), against t = 0 at least {worst:+.1f}"
            )
    why = "see the cases in the CSV"
    return decided("RIABOV-13", is_held["network", "mean"], "; ".join(parts), why)


def _forgy_best(found: dict[Case, list[Delivery]], means: Means) -> Verdict:
    parts, is_held = [], {}
    for reading in READINGS:
        for cells in CELLS_TRIED:
            cases = [
                case for case in means if case[:3] == ("network", reading, "forgy") and case.cells == cells
            ]
            best = pairwise_better = 0
            for case in cases:
                mine = means[case][AT]
                pairwise, tree = (means[case._replace(clustering=name)][AT] for name in METHODS[1:])
                best += bool(mine >= pairwise and mine >= tree)
                pairwise_better += bool(pairwise > mine)
            is_held[reading, cells] = best > len(cases) / 2
            parts.append(
                f"{reading}, C = {cells}: best in {best} of {len(cases)}, "
                f"pairwise better in {pairwise_better} ({len(found[cases[0]])} seeds)"
            )
    why = "the heaviest cells have similar subscribers, which gives Forgy a poor start"
    ours = f"decided by mean, C = {CELLS}; " + "; ".join(parts)
    return decided("RIABOV-14", is_held["mean", CELLS], ours, why)


def _gain(found: dict[Case, list[Delivery]], means: Means) -> Verdict:
    parts, gains = [], {}
    for reading in READINGS:
        for cells in CELLS_TRIED:
            case = Case("network", reading, "forgy", 9, 11, cells)
            gain = float(means[case][AT] - means[case][0])
            gains[reading, cells] = gain
            parts.append(f"{reading}, C = {cells}: {gain:+.1f} ({len(found[case])} seeds)")
    return by_readings(
        "RIABOV-15",
        {reading: gains[reading, CELLS] >= 5.0 for reading in READINGS},
        f"judged at C = {CELLS}; " + ", ".join(parts),
        "groups that waste little leave little for a threshold to save",
    )


def _scale_of(world: World, means: Means) -> Verdict:
    unicast = world.unicast_costs()
    ideal = world.costs("network", world.interested)
    no_members = np.zeros(len(unicast), np.int64)
    interested = world.interested.sum(axis=1, dtype=np.int64)
    alone = distribution_costs(unicast, ideal, interested, no_members, 0.0).sum()
    exact = distribution_costs(unicast, ideal, interested, interested, 1.0).sum()
    scale = (unicast.sum() - ideal.sum()) / 100
    zero, whole = (unicast.sum() - alone) / scale, (unicast.sum() - exact) / scale
    top = max(float(one.max()) for case, one in means.items() if case.framework == "network")
    low = min(float(one.min()) for one in means.values())
    is_held = abs(zero) < 1e-9 and abs(whole - 100) < 1e-9 and top <= 100 + 1e-9
    ours = f"unicast {zero:.0f}, ideal {whole:.0f}, all else {low:.1f} to {top:.1f}"
    return decided("RIABOV-16", bool(is_held), ours)


def _sets(world: World) -> Verdict:
    counts = [distinct_interests(world, count) for count in RECTANGLE_COUNTS]
    bounds = [(2 * count + 1) ** 4 for count in RECTANGLE_COUNTS]
    is_held = all(a <= b for a, b in zip(counts, bounds, strict=True)) and sorted(set(counts)) == counts
    ours = ", ".join(f"k = {k}: {n}" for k, n in zip(RECTANGLE_COUNTS, counts, strict=True))
    return decided("RIABOV-17", is_held, ours)


def _state(world: World) -> Verdict:
    kept, bits, owners = world.kept(world.grid())
    sizes, entries = [], []
    for count in (11, 21, 41, 61):
        groups = world.groups(kept, bits, owners, "forgy", "total", count)
        for publishers in PUBLISHER_COUNTS:
            sizes.append(publishers * count)
            entries.append(router_entries(world, publishers, groups))
    factor = np.dot(sizes, entries) / np.dot(sizes, sizes)
    left = np.array(entries) - factor * np.array(sizes)
    fit = 1.0 - float((left**2).sum() / ((np.array(entries) - np.mean(entries)) ** 2).sum())
    ours = f"{factor:.0f} entries per publisher and group, of {NODES} nodes; R^2 = {fit:.3f}"
    return decided("RIABOV-18", fit >= 0.95, ours, "more groups are smaller groups, of smaller trees")


def _seconds(found: dict[Case, list[Delivery]], reading: str, clustering: str, groups: int) -> float:
    return float(
        np.mean(
            [
                one.seconds
                for case in found
                if (case.framework, case.reading, case.clustering, case.groups, case.cells)
                == ("network", reading, clustering, groups, CELLS)
                for one in found[case]
            ]
        )
    )


def _times(found: dict[Case, list[Delivery]]) -> Verdict:
    parts, is_held = [], {}
    for reading in READINGS:
        times = {name: [_seconds(found, reading, name, n) for n in GROUP_COUNTS] for name in METHODS}
        is_held[reading] = all(a < b for a, b in zip(times["forgy"], times["pairwise"], strict=True))
        parts += [
            f"{reading}, {name}: " + ", ".join(f"{1e3 * one:.1f} ms" for one in times[name])
            for name in METHODS
        ]
    ours = f"{KEPT_CELLS} cells, 11 and 61 groups; " + "; ".join(parts)
    why = "our pairwise grouping keeps each group's closest partner, which spares most distances"
    return by_readings("RIABOV-19", is_held, ours, why)


def _spanning_tree(found: dict[Case, list[Delivery]], means: Means) -> Verdict:
    parts, is_held = [], {}
    for reading in READINGS:
        ratio = max(
            _seconds(found, reading, "spanning-tree", n) / _seconds(found, reading, "pairwise", n)
            for n in GROUP_COUNTS
        )
        cases = [case for case in _cases(means, reading) if case.clustering == "spanning-tree"]
        lowest = sum(
            all(means[case][AT] <= means[case._replace(clustering=name)][AT] for name in METHODS[:2])
            for case in cases
        )
        is_held[reading] = ratio <= 0.5 and lowest > len(cases) / 2
        parts.append(f"{reading}: time ratio {ratio:.2f}, lowest in {lowest} of {len(cases)} cases")
    return decided(
        "RIABOV-20",
        is_held["mean"],
        "; ".join(parts),
        "Forgy starts from the heaviest cells and then often does worse than the spanning tree",
    )


def _stable(found: dict[Case, list[Delivery]]) -> Verdict:
    parts, ends = [], True
    for reading in READINGS:
        runs = [
            one
            for case in found
            if case.reading == reading and case.clustering == "forgy" and case.framework == "network"
            for one in found[case]
        ]
        ends &= all(one.is_stable or one.passes == PASSES_MAX for one in runs)
        parts.append(f"{reading}: {sum(one.is_stable for one in runs)} of {len(runs)} runs came to rest")
    return decided("RIABOV-21", ends, "; ".join(parts) + f"; the others ended after {PASSES_MAX} passes")


def _grid(world: World) -> Verdict:
    grid = world.grid()
    numbers = int(np.prod([len(one.cuts) + 1 for one in grid.dimensions if one.cuts is not None]))
    interests = world.interests(grid)
    is_covered = len(interests.owners) == len(np.unique(world.rectangles.receiver))
    return decided(
        "RIABOV-22",
        numbers <= CELLS**4 and is_covered,
        f"{numbers} cells of numbers, C^N = {CELLS**4}; the outermost have no end",
    )


def _recursion() -> Verdict:
    """Grow random groups cell by cell, by the definition and by both recursions."""
    random = np.random.default_rng(23)
    differs = wrong = closed = 0
    for _ in range(2_000):
        cells = random.random((int(random.integers(2, 7)), 12)) < random.uniform(0.2, 0.8)
        weight = random.uniform(0.01, 1.0, len(cells))
        members, p = cells[0], weight[0]
        corrected = printed = 0.0
        for cell, mine in zip(cells[1:], weight[1:], strict=True):
            new, lost = (cell & ~members).sum(), (members & ~cell).sum()
            corrected = (p * (corrected + new) + mine * lost) / (p + mine)
            printed = (printed * p * (1 + new) + mine * lost) / (p + mine)
            members, p = members | cell, p + mine
        truth = float((weight * (members & ~cells).sum(axis=1)).sum() / p)
        size = np.array([members.sum()])
        reach = np.array([(weight * cells.sum(axis=1)).sum()])
        wrong += abs(corrected - truth) > 1e-9
        differs += abs(printed - truth) > 1e-9
        closed += abs(float(expected_waste(np.array([p]), reach, size)[0]) - truth) > 1e-9
    ours = f"of 2,000 random groups the corrected one is off in {wrong}, the printed one in {differs}"
    return with_correction("RIABOV-23", differs == 0, wrong == 0 and closed == 0, ours)


def _network(world: World) -> Verdict:
    shares = np.bincount(world.rectangles.block, minlength=BLOCKS) / len(world.rectangles.block)
    error = np.sqrt(np.array(BLOCK_SHARE) * (1 - np.array(BLOCK_SHARE)) / len(world.rectangles.block))
    is_near = bool((np.abs(shares - BLOCK_SHARE) <= 4 * error).all())
    count = world.network.graph.number_of_nodes()
    ours = f"{RECEIVERS} stub nodes and {count - RECEIVERS} transit nodes; shares " + ", ".join(
        f"{share:.3f}" for share in shares
    )
    return decided("RIABOV-24", count == NODES and is_near, ours)


def _draw(means: Means, path: Path) -> None:
    title = f"Improvement over unicast by the threshold (RIABOV figure 6; C = {CELLS})"
    pyplot, figure, axes = canvas(len(GROUP_COUNTS) * len(READINGS), len(MIXTURES), title)
    rows = [(reading, groups) for reading in reversed(READINGS) for groups in GROUP_COUNTS]
    for row, (reading, groups) in enumerate(rows):
        for column, modes in enumerate(sorted(MIXTURES)):
            one = axes[row, column]
            for colour, method in zip(("#1f5a93", "#d9661f", "#5b8c3a"), METHODS, strict=True):
                for framework, style in (("network", "-"), ("application", ":")):
                    case = Case(framework, reading, method, modes, groups, CELLS)
                    label = method if framework == "network" else None
                    one.plot(100 * THRESHOLDS, means[case], style, color=colour, label=label)
            one.axvline(AT, color="#8a97a3", linewidth=0.8)
            one.set(xlabel="threshold (%)", ylabel="improvement (%)", xlim=(0, 100), ylim=(-40, 100))
            one.set_title(f"{modes} modes, {groups} groups, {reading}", fontsize=10)
    axes[0, 0].legend(fontsize="small", title="dotted: application level", title_fontsize="small")
    save(pyplot, figure, path)
