"""Plot the phases of a run one after another, with the tuner's builds marked. Needs matplotlib."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.probes.timeline import Phase, Timeline
from pubsub_cluster.base.arrays import F8
from pubsub_cluster.papers.common.measuring.record import run_name
from pubsub_cluster.papers.common.measuring.runner import option

PANELS: tuple[tuple[str, str, Callable[[Phase], F8]], ...] = (
    ("worker CPU,\nµs/event", "log", lambda phase: phase.worker_us()),
    ("batch p50, ms", "log", lambda phase: phase.percentile_ms(50)),
    ("batch p99, ms", "log", lambda phase: phase.percentile_ms(99)),
    ("thousand\nevents/s", "linear", lambda phase: phase.per_second("events") / 1e3),
    ("thousand\nchanges/s", "linear", lambda phase: phase.per_second("version") / 1e3),
)
PLOT = option("--plot", type=Path, help="draw the timeline into this file")
REFERENCE_COLOURS = ("tab:green", "tab:red")


def draw(timeline: Timeline, path: Path) -> None:
    """Write the plot, in the format that the path's suffix names."""
    import matplotlib
    from matplotlib.figure import Figure
    from matplotlib.ticker import LogLocator

    phases = timeline.phases
    figure = Figure(figsize=(10, 8), layout="constrained")
    panels: Any = figure.subplots(len(PANELS), sharex=True)
    starts = np.cumsum([0.0, *(phase.readings[-1]["at_s"] for phase in phases)])
    for axes, (label, scale, series) in zip(panels, PANELS, strict=True):
        for phase, start_s in zip(phases, starts, strict=False):
            _draw_phase(axes, phase, start_s, series)
        for start_s, stop_s in zip(starts[1::2], starts[2::2], strict=False):
            axes.axvspan(start_s, stop_s, color="0.94", zorder=0)
        axes.set(ylabel=label, yscale=scale, xlim=(0, starts[-1]))
        if scale == "log":
            low, high = axes.get_ylim()
            axes.yaxis.set_major_locator(LogLocator(subs=(1, 2, 5) if high < 100 * low else (1,)))
            axes.yaxis.set_major_formatter("{x:g}")
            axes.minorticks_off()
        else:
            axes.set_ylim(0, 1.1 * axes.get_ylim()[1])
        axes.grid(axis="y", alpha=0.3)
    names = panels[0].secondary_xaxis("top")
    names.set_xticks((starts[1:] + starts[:-1]) / 2, [phase.name for phase in phases])
    names.tick_params(length=0)
    panels[-1].set_xlabel("seconds of publishing")
    lines = {label: line for line, label in zip(*panels[0].get_legend_handles_labels(), strict=True)}
    figure.legend(lines.values(), lines.keys(), loc="outside lower center", ncols=3, frameon=False)
    figure.suptitle(f"{run_name(timeline.workload, timeline.subscriptions)} subscriptions")
    with matplotlib.rc_context({"svg.hashsalt": "pubsub-cluster", "svg.fonttype": "none"}):
        figure.savefig(path, metadata={"Date": None})


def _draw_phase(axes: Any, phase: Phase, start_s: float, series: Callable[[Phase], F8]) -> None:
    edges = start_s + phase.column("at_s")
    axes.stairs(series(phase), edges, baseline=None, color="tab:blue", linewidth=1.5, label="live cluster")
    for (name, other), colour in zip(phase.references.items(), REFERENCE_COLOURS, strict=False):
        level = np.nanmedian(series(other))
        axes.hlines(level, edges[0], edges[-1], colour, "dashed", label=f"{name} (measured afterwards)")
    for at_s, build in phase.builds:
        if build.get("tables_chosen_anew"):
            label, colour, style = "build: tables chosen from scratch", "black", "solid"
        elif build.get("decisions"):
            label, colour, style = "build: tables adjusted", "tab:orange", "solid"
        else:
            label, colour, style = "build: same tables", "0.5", "dotted"
        axes.axvline(start_s + at_s, color=colour, linestyle=style, linewidth=0.8, label=label)
