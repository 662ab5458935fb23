"""Redraw each paper's main figures from the recorded results, for ``docs/papers.md``.

python -m benchmarks.reports.paper_plots
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pubsub_cluster.papers.common.experiments.outcome import canvas, read_lines, save
from pubsub_cluster.papers.common.measuring.record import RESULTS, ROOT
from pubsub_cluster.papers.rr4089.experiments import sweep
from pubsub_cluster.papers.topss.experiments import loading, matching_verdicts
from pubsub_cluster.papers.topss.experiments.measures import PAPER_SIZES

MARKED_POINTS_MAX = 20
AXIS_LABELS = {"at": "share of inequalities", "from hour": "start of window, simulated hours"}


@dataclass(frozen=True)
class Panel:
    """Column `y` against `x`, with a curve per value of `series`; `log` names the logarithmic axes.

    `paper` has the paper's own points, by the name of our curve.
    """

    title: str
    experiment: str
    x: str
    y: str
    series: str = "matcher"
    log: str = "xy"
    only: Mapping[str, tuple[Any, ...]] = field(default_factory=dict)
    paper: Mapping[str, list[tuple[float, float]]] = field(default_factory=dict)

    def draw(self, axes: Any) -> None:
        """Plot the lines whose values are among those in `only`."""
        curves: dict[str, list[tuple[float, float]]] = {}
        for line in read_lines(RESULTS / "papers" / f"{self.experiment}.csv"):
            if all(line[column] in values for column, values in self.only.items()):
                curves.setdefault(line[self.series], []).append((line[self.x], line[self.y]))
        for name, points in curves.items():
            marker = "o" if len(points) <= MARKED_POINTS_MAX else ""
            (curve,) = axes.plot(*zip(*points, strict=True), marker=marker, markersize=4, label=name)
            if name in self.paper:
                axes.plot(*zip(*self.paper[name], strict=True), "x:", color=curve.get_color())
        if self.paper:
            axes.plot([], [], "x:", color="black", label="the paper's")
        axes.set(title=self.title, xlabel=AXIS_LABELS.get(self.x, self.x), ylabel=self.y)
        axes.set(**{f"{axis}scale": "log" for axis in self.log})
        if "y" not in self.log:
            axes.set_ylim(bottom=min(0, axes.get_ylim()[0]))
        axes.legend(fontsize="small")


def _of_topss(times_ms: Mapping[str, tuple[float, ...]]) -> dict[str, list[tuple[float, float]]]:
    ours = {"bit-matrix": "bit-wise", "list": "list-based", "sql-grouping-duckdb": "Kdb"}
    return {name: list(zip(PAPER_SIZES, times_ms[theirs], strict=True)) for name, theirs in ours.items()}


_RR4089: dict[str, list[tuple[float, float]]] = {
    name: [(sweep.PAPER_SIZE, 10 * ms)] for name, ms in sweep.PAPER_MS.items()
}
_SIZE, _TIME = "subscriptions", "us per event"
_TOPSS = {"matcher": ("bit-matrix", "list", "sql-grouping-duckdb", "sql-sequential-duckdb")}
_RIABOV = {"framework": ("network",), "modes": (9,), "groups": (11,), "cells": (8,)}
PANELS = {
    "rr4089": [
        Panel("Figure 3a: matching", "rr4089-3a", _SIZE, "microseconds per event", paper=_RR4089),
        Panel("Figure 3d: loading", "rr4089-3d", _SIZE, "seconds to load"),
        Panel("Figure 4a: schema drift", "rr4089-4a", "from hour", "events per second", "strategy", ""),
        Panel("Figure 4b: skew", "rr4089-4b", "from hour", "events per second", "strategy", ""),
    ],
    "topss": [
        Panel(
            "Figure 2.3: mixed domains",
            "topss-2",
            "predicates",
            "ms per event",
            "structure",
            only={"workload": ("T-MIX",)},
        ),
        Panel("Figure 3: counting", "topss-3", _SIZE, "ms per event", "association"),
        Panel(
            "Table 1: matching",
            "topss-table-1",
            _SIZE,
            "ms per event",
            only=_TOPSS,
            paper=_of_topss(matching_verdicts.PAPER_MS),
        ),
        Panel(
            "Table 2: loading", "topss-table-2", _SIZE, "ms", only=_TOPSS, paper=_of_topss(loading.PAPER_MS)
        ),
    ],
    "riabov": [
        Panel(
            f"Figure 6: {reading} distance",
            "riabov-6",
            "threshold %",
            "improvement %",
            "clustering",
            "",
            {**_RIABOV, "reading": (reading,)},
        )
        for reading in ("mean", "total")
    ],
    "htree": [
        Panel("Figure 4 (paper: 12 times Tama's speed at 5 M)", "htree-4", _SIZE, _TIME, log="y"),
        Panel("Figure 6 (paper: 30 times Tama's speed)", "htree-6", "constraints", _TIME, log="y"),
        Panel(
            "Figure 8 (paper: 5 to 35 times Tama's speed)",
            "htree-8",
            "indexed attributes",
            _TIME,
            log="y",
            only={_SIZE: (5_000_000,)},
        ),
        Panel("Figure 9 (paper: 7 to 35 times Tama's speed)", "htree-9", "cells", _TIME, log="y"),
    ],
    "lesub": [
        Panel("Subscriptions", "lesub-time", _SIZE, _TIME),
        Panel("Inequalities", "lesub-ratio", "at", _TIME, log="", only={"figure": ("ratio",)}),
    ],
}


def main() -> None:
    """Write one image per paper."""
    for paper, panels in PANELS.items():
        pyplot, figure, axes = canvas(len(panels) // 2, 2, "")
        for panel, one in zip(panels, axes.flat, strict=True):
            panel.draw(one)
        save(pyplot, figure, ROOT / "docs" / "images" / f"paper-{paper}.png")


if __name__ == "__main__":
    main()
