"""Redraw each paper's main figures from the recorded results, for ``docs/papers.md``.

python -m benchmarks.reports.paper_plots
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from pubsub_cluster.papers.common.experiments.outcome import canvas, read_lines, save
from pubsub_cluster.papers.common.measuring.record import RESULTS, ROOT

MARKED_POINTS_MAX = 20
AXIS_LABELS = {"at": "share of inequalities", "from hour": "start of window, simulated hours"}


@dataclass(frozen=True)
class Panel:
    """Column `y` against `x`, with a curve per value of `series`; `log` names the logarithmic axes."""

    title: str
    experiment: str
    x: str
    y: str
    series: str = "matcher"
    log: str = "xy"
    only: Mapping[str, tuple[Any, ...]] = field(default_factory=dict)

    def draw(self, axes: Any) -> None:
        """Plot the lines whose values are among those in `only`."""
        curves: dict[str, list[tuple[float, float]]] = {}
        for line in read_lines(RESULTS / "papers" / f"{self.experiment}.csv"):
            if all(line[column] in values for column, values in self.only.items()):
                curves.setdefault(line[self.series], []).append((line[self.x], line[self.y]))
        for name, points in curves.items():
            marker = "o" if len(points) <= MARKED_POINTS_MAX else ""
            axes.plot(*zip(*points, strict=True), marker=marker, markersize=4, label=name)
        axes.set(title=self.title, xlabel=AXIS_LABELS.get(self.x, self.x), ylabel=self.y)
        axes.set(**{f"{axis}scale": "log" for axis in self.log})
        if "y" not in self.log:
            axes.set_ylim(bottom=min(0, axes.get_ylim()[0]))
        axes.legend(fontsize="small")


_SIZE, _TIME = "subscriptions", "us per event"
_TOPSS = {"matcher": ("bit-matrix", "list", "sql-grouping-duckdb", "sql-sequential-duckdb")}
_RIABOV = {"framework": ("network",), "modes": (9,), "groups": (11,), "cells": (8,)}
PANELS = {
    "rr4089": [
        Panel("Figure 3a: matching", "rr4089-3a", _SIZE, "microseconds per event"),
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
        Panel("Table 1: matching", "topss-table-1", _SIZE, "ms per event", only=_TOPSS),
        Panel("Table 2: loading", "topss-table-2", _SIZE, "ms", only=_TOPSS),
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
        Panel("Figure 4: subscriptions", "htree-4", _SIZE, _TIME, log="y"),
        Panel("Figure 6: constraints", "htree-6", "constraints", _TIME, log="y"),
        Panel(
            "Figure 8: levels", "htree-8", "indexed attributes", _TIME, log="y", only={_SIZE: (5_000_000,)}
        ),
        Panel("Figure 9: cells", "htree-9", "cells", _TIME, log="y"),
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
