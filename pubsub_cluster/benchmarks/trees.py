"""Compare spatial trees with the cluster's layouts on catalogues of ranges.

    python -m pubsub_cluster.benchmarks.trees [--sizes 10000 100000 1000000] [--only STOCK] [--keep]

The workloads are STOCK and ranges of three widths on 1 to 6 attributes, at three sizes. The layout is tuned
with freshly measured cost constants. Layout and trees read pre-encoded integers; the full engine on columns
is also timed. Runs are interleaved and measured in CPU time. Every pass is checked against the layout, and
the first events against brute force. A ratio above 1 means the tree is slower. A tree's size includes one
row number per box.
"""

from __future__ import annotations

import argparse
import statistics
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import numpy as np

from pubsub_cluster.algorithms.riabov import hilbert_r_tree, s_tree
from pubsub_cluster.algorithms.riabov.packed_tree import Searcher
from pubsub_cluster.base.arrays import I4
from pubsub_cluster.benchmarks import checksums
from pubsub_cluster.benchmarks.levels import KernelRun, PayloadRun, load
from pubsub_cluster.benchmarks.passes import Answer, Run
from pubsub_cluster.benchmarks.record import Figure, range_of, write
from pubsub_cluster.benchmarks.workload_report import SAMPLE_EVENTS, SAMPLE_FIRST, batches_of
from pubsub_cluster.benchmarks.workloads import Workload
from pubsub_cluster.benchmarks.workloads.htree import HTree
from pubsub_cluster.benchmarks.workloads.rules import MISSING, TOP, Events, Rules
from pubsub_cluster.benchmarks.workloads.stock import Stock
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.workers.calibration.measure import measure_steps

SIZES = (10_000, 100_000, 1_000_000)
ATTRIBUTES, WIDTHS = (1, 2, 3, 4, 6), (0.001, 0.01, 0.1)
MATCHES_MAX = 3_000
"""Of an event: with more, all that is measured is output."""
EVENTS, FEW_EVENTS = 2_000, 200
CHECKED = 5
ROW_BYTES = 4
TREES: dict[str, Callable[[Any, Any], Any]] = {
    "S-tree": s_tree.pack,
    "S-tree, M = 16": lambda lo, hi: s_tree.pack(lo, hi, 16),
    "Hilbert R-tree": hilbert_r_tree.pack,
}


class TreeRun:
    """A tree over the integers of a workload of ranges.

    Parameters
    ----------
    pack : callable
        ``pack(lo, hi)``.
    rules : Rules
        Of ranges alone.
    batches : list of Events
    """

    def __init__(self, pack: Callable[[Any, Any], Any], rules: Rules, batches: list[Events]) -> None:
        lo, hi = boxes_of(rules)
        begin = time.process_time()
        tree = pack(lo, hi)
        self.build_s = time.process_time() - begin
        self.bytes = tree.bytes + ROW_BYTES * rules.size
        self._searcher = Searcher(tree)
        self._points = [np.ascontiguousarray(batch.value) for batch in batches]

    def run(self) -> Answer:
        """Match all batches."""
        found = [(stops, places.copy()) for stops, places, _ in map(self._searcher.places, self._points)]
        order = self._searcher.tree.order
        return lambda: np.concatenate([checksums.of_rows(stops, order[places]) for stops, places in found])


def boxes_of(rules: Rules) -> tuple[I4, I4]:
    """Return the ranges of rules as boxes, int32[attributes, subscriptions]; a missing value is below all."""
    assert not len(rules.member) and rules.clauses_each == 1, "only ranges are boxes"
    lo = np.full((len(rules.domains), rules.size), MISSING, np.int32)
    hi = np.full((len(rules.domains), rules.size), TOP, np.int32)
    row = np.repeat(np.arange(rules.size), np.diff(rules.start))
    attribute = rules.attribute[rules.literal]
    lo[attribute, row], hi[attribute, row] = rules.lo[rules.literal], rules.hi[rules.literal]
    return lo, hi


def workloads(size: int) -> Iterator[tuple[str, Workload, int]]:
    """Give the workloads of one size: a name, what draws it, and the number of events."""
    for attributes in ATTRIBUTES:
        for width in WIDTHS:
            matches = size * width**attributes
            if matches <= MATCHES_MAX:
                name = f"{attributes} x {width:g}"
                made = HTree(name, size, attributes=attributes, constrained=attributes, width=width)
                yield name, made, EVENTS if matches < 300 else FEW_EVENTS
    yield "STOCK", Stock(subscriptions=size), FEW_EVENTS


def compare(
    name: str, workload: Workload, event_count: int, passes: int, constants: CostConstants
) -> list[Figure]:
    """Time layouts and the trees in turns."""
    rules, events = workload.rules(), workload.events(event_count)
    batches = batches_of(events)
    sample = workload.events(SAMPLE_EVENTS, first=SAMPLE_FIRST)
    loaded = load(rules, sample, constants=constants)
    trees = {tree: TreeRun(pack, rules, batches) for tree, pack in TREES.items()}
    engine = PayloadRun(loaded, batches, "columns")
    runs: dict[str, Run] = {"layout": KernelRun(loaded, batches), "engine": engine, **trees}
    expected = runs["layout"].run()()
    checksums.confirm(expected, rules, events, CHECKED)
    times: dict[str, list[float]] = {run: [] for run in runs}
    for _ in range(passes):
        for run, timed in runs.items():
            begin = time.process_time()
            answer = timed.run()
            times[run].append(1e6 * (time.process_time() - begin) / event_count)
            checksums.compare(run, answer(), expected)
            del answer  # or the next run would be timed freeing it

    def figure(what: str, value: float, unit: str, spread: str = "") -> Figure:
        return Figure(what, value, unit, "", spread, 1, name, rules.size)

    found = [
        figure("matches", float(checksums.match_counts(expected).mean()), "per event"),
        figure("layout, time", statistics.median(times["layout"]), "us/event", range_of(times["layout"])),
        figure("engine, time", statistics.median(times["engine"]), "us/event", range_of(times["engine"])),
        figure("layout, bytes", loaded.index_bytes / rules.size, "bytes/subscription"),
    ]

    def ratios_of(run: str) -> list[float]:
        return [one / other for one, other in zip(times[run], times["layout"], strict=True)]

    for tree, made in trees.items():
        ratios = ratios_of(tree)
        spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
        found.append(figure(f"{tree}, time / layout's", statistics.median(ratios), "x", spread))
        found.append(figure(f"{tree}, bytes", made.bytes / rules.size, "bytes/subscription"))
    return found


def main(arguments: Sequence[str] | None = None) -> int:
    """Measure; with ``--keep`` write ``benchmarks/results/trees.csv``."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES)
    parser.add_argument("--only", nargs="+", help="workloads, such as STOCK or '6 x 0.1'")
    parser.add_argument("--passes", type=int, default=9)
    parser.add_argument("--keep", action="store_true", help="lines of other sizes stay as they are")
    options = parser.parse_args(arguments)
    constants = CostConstants(**measure_steps())
    for size in options.sizes:
        for name, workload, event_count in workloads(size):
            if options.only and name not in options.only:
                continue
            figures = compare(name, workload, event_count, options.passes, constants)
            shown = (f"{one.figure} {one.value:.3g} {one.spread}".strip() for one in figures)
            sys.stdout.write(f"{name}, {size:,}: " + "; ".join(shown) + "\n")
            sys.stdout.flush()
            if options.keep:
                write("trees", figures, keep_others=True)
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
