"""Plot W0's time and memory against its size, from the results that `benchmarks.suite` has recorded.

    python -m pubsub_cluster.benchmarks.plots

Needs matplotlib (the `demo` extra). The files carry no date, so that they change only with the figures.
"""

from __future__ import annotations

from collections.abc import Mapping

from pubsub_cluster.benchmarks.record import ROOT, read

FOLDER = ROOT / "docs" / "images"
BASELINES = ("scan", "counting", "propagation", "propagation+prefetch")


def by_size(figure: str) -> dict[int, float]:
    """Return the recorded values of one figure."""
    rows = [row for row in read("engine") if (row["workload"], row["figure"]) == ("W0", figure)]
    return dict(sorted((int(row["subscriptions"]), float(row["value"])) for row in rows))


def _save(name: str, title: str, unit: str, lines: Mapping[str, dict[int, float]], log: bool = False) -> None:
    import matplotlib

    matplotlib.use("Agg")
    matplotlib.rcParams["svg.hashsalt"] = "pubsub-cluster"
    from matplotlib import pyplot

    figure, axes = pyplot.subplots(figsize=(7.6, 3.8), layout="tight")
    for label, values in lines.items():
        if values:
            axes.plot(list(values), list(values.values()), marker="o", label=label)
    axes.set(xscale="log", xlabel="subscriptions", ylabel=unit, title=f"W0: {title}")
    if log:
        axes.set_yscale("log")
    else:
        axes.set_ylim(bottom=0)
    axes.grid(True, alpha=0.3)
    axes.legend(loc="center left", bbox_to_anchor=(1.0, 0.5), fontsize="small")
    FOLDER.mkdir(parents=True, exist_ok=True)
    figure.savefig(FOLDER / f"{name}.svg", metadata={"Date": None})
    pyplot.close(figure)


def main() -> int:
    """Draw all plots."""
    kernel = by_size("kernel")
    times = {"kernel": kernel, "floor": by_size("floor")}
    for name in BASELINES:
        ratios = by_size(f"time of {name} / kernel")
        times[name] = {size: ratio * kernel[size] for size, ratio in ratios.items()}
    _save("w0-time", "time per event", "us per event", times, log=True)
    _save("w0-memory", "memory of the index", "bytes per subscription", {"index": by_size("index")})
    floor = {"kernel / floor": by_size("multiple of the floor")}
    _save("w0-floor", "the kernel as a multiple of the floor", "multiple", floor)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
