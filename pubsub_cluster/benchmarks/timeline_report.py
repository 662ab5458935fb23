"""Report the phases of a run as figures, a table and a plot."""

from __future__ import annotations

import argparse
import statistics
import sys
from dataclasses import dataclass, field
from pathlib import Path

import numpy as np

from pubsub_cluster.benchmarks import figures
from pubsub_cluster.benchmarks.record import ROOT, Figure, range_of, rounded, write
from pubsub_cluster.benchmarks.timeline import Phase
from pubsub_cluster.benchmarks.timeline_plot import draw


def add_options(parser: argparse.ArgumentParser) -> argparse.ArgumentParser:
    """Add the size, and the options of `Report.publish`."""
    parser.add_argument("--subscriptions", type=int, default=1_000_000)
    parser.add_argument("--keep", action="store_true", help="write the CSV, the manual's table and its plot")
    parser.add_argument("--plot", type=Path, help="draw the plot into this file")
    return parser


@dataclass
class Report:
    """The phases and figures of one run; a figure with several values shows their median and range."""

    name: str
    workload: str
    subscriptions: int
    seed: int
    targets: dict[str, str]
    phases: list[Phase] = field(default_factory=list)
    values: dict[tuple[str, str], list[float]] = field(default_factory=dict)

    def add(self, figure: str, unit: str, *values: float) -> None:
        """Add measurements of a figure."""
        self.values.setdefault((figure, unit), []).extend(values)

    def add_phase(self, phase: Phase) -> None:
        """Add a phase to the plot, and its latencies to the figures."""
        self.phases.append(phase)
        for percent in (50, 99):
            self.add(f"batch p{percent}, {phase.name}", "ms", float(np.percentile(phase.latency_ms, percent)))

    def publish(self, options: argparse.Namespace) -> None:
        """Print the figures, and write what the options ask for."""
        run = self.seed, self.workload, self.subscriptions
        found = [
            Figure(name, statistics.median(values), unit, self.targets.get(name, ""), range_of(values), *run)
            for (name, unit), values in self.values.items()
        ]
        for one in found:
            sys.stdout.write(
                f"{one.figure:<48}{rounded(one.value):>10} {one.unit:<9}{one.spread:<24}{one.target}\n"
            )
        title = f"{self.workload}, {self.subscriptions:,} subscriptions"
        if options.plot:
            draw(self.phases, title, options.plot)
        if options.keep:
            write(self.name, found)
            draw(self.phases, title, ROOT / "docs" / "images" / f"{self.name.replace('_', '-')}.svg")
            figures.main()
