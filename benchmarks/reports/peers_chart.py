"""Draws the figures of ``make peers`` as a chart: ``python -m benchmarks.reports.peers_chart``."""

from matplotlib.figure import Figure

from benchmarks.peers import report
from benchmarks.peers.systems import ENGINE, HYPERSCAN, LUCENE, RULER
from benchmarks.peers.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.record import ROOT, read, rounded

PICTURE = ROOT / "docs/images/peers.png"
PEERS = {  # the fastest one that can express all of a workload's rules
    "SERVICE": (RULER, "AWS event-ruler"),
    "EVENTBRIDGE": (RULER, "AWS event-ruler"),
    "WEBHOOKS": (RULER, "AWS event-ruler"),
    "MARKETPLACE": (LUCENE, "Lucene Monitor"),
    "AGENTS": (HYPERSCAN, "Hyperscan"),
}
OURS, THEIRS = "#3558d6", "#b4bbc9"


def main() -> None:
    """Write the picture."""
    lines, figure = read(report.CSV), Figure(figsize=(8, 3.1), layout="constrained")
    axes, labels = figure.add_subplot(), []
    for row, (workload, (peer, name)) in enumerate(PEERS.items()):
        size = WORKLOADS[workload].rules
        run = {line["figure"]: line for line in report.lines_of(lines, workload, size)}
        for time_us, title, colour, shift in (
            (float(run[f"{ENGINE}, batch"]["value"]), "pubsub-cluster", OURS, -0.2),
            (report.better_time_us(run, peer), name, THEIRS, 0.2),
        ):
            bar = axes.barh(row + shift, time_us, 0.38, color=colour)
            axes.bar_label(bar, [f"{rounded(time_us)}  {title}"], padding=4, fontsize=9)
        labels.append(f"{report.TITLES[workload]}\n{size:,} rules")
    axes.set_yticks(range(len(labels)), labels, fontsize=9)
    axes.set_xticks([])
    axes.tick_params(length=0)
    axes.invert_yaxis()
    axes.margins(x=0.3, y=0.02)
    axes.spines[["top", "right", "bottom"]].set_visible(False)
    axes.set_title("CPU microseconds per event; shorter is better", loc="left", fontsize=10)
    figure.savefig(PICTURE, dpi=130)


if __name__ == "__main__":
    main()
