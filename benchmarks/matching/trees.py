"""Compare spatial trees with the cluster's layouts on catalogues of ranges.

    python -m benchmarks.matching.trees [--sizes 10000 100000 1000000] [--only STOCK] [--keep]

The workloads are STOCK and ranges of three widths on 1 to 6 attributes, at three sizes. The layout is tuned
with freshly measured cost constants. Layout and trees read pre-encoded integers; the full engine on columns
is also timed. Runs alternate and are measured in CPU time. Every pass is checked against the layout, and
the first events against brute force. A ratio above 1 means the tree is slower. A tree's size includes one
row number per box.
"""

from collections.abc import Callable, Iterator
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import I4
from pubsub_cluster.papers.bench.levels import KernelRun, PayloadRun, load
from pubsub_cluster.papers.bench.workload_report import SAMPLE_EVENTS, SAMPLE_FIRST, batches_of
from pubsub_cluster.papers.bench.workloads import Workload
from pubsub_cluster.papers.common.measuring import checksums
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.passes import Answer, Run, time_passes
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    benchmark,
    option,
    positive,
)
from pubsub_cluster.papers.common.workloads.rules import MISSING, TOP, Events, Rules
from pubsub_cluster.papers.htree.workloads import HTree
from pubsub_cluster.papers.riabov.algorithms import hilbert_r_tree, s_tree
from pubsub_cluster.papers.riabov.algorithms.packed_tree import Searcher
from pubsub_cluster.papers.riabov.stock import Stock
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.workers.calibration.measure import measure_steps

SIZES = (10_000, 100_000, 1_000_000)
ATTRIBUTES, WIDTHS = (1, 2, 3, 4, 6), (0.001, 0.01, 0.1)
MATCHES_MAX = 3_000
"""Per event; with more, writing the output dominates."""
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
        tree = pack(lo, hi)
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
    """Yield the workloads of one size: a name, the generator, and the number of events."""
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
) -> Results:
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
    timings = time_passes(runs, dict.fromkeys(runs, expected), passes, Stopwatch.cpu_s)
    results = Results(name, rules.size, 1)
    results.add("matches", "per event", float(checksums.match_counts(expected).mean()))
    for run in ("layout", "engine"):
        results.add(f"{run}, time", "us/event", *timings[run].us_per_event)
    results.add("layout, bytes", "bytes/subscription", loaded.index_bytes / rules.size)
    for tree, made in trees.items():
        results.add_ratio(
            f"{tree}, time / layout's", timings[tree].us_per_event, timings["layout"].us_per_event
        )
        results.add(f"{tree}, bytes", "bytes/subscription", made.bytes / rules.size)
    return results


@benchmark(
    "trees",
    option("--sizes", type=positive, nargs="+", default=SIZES),
    option("--only", nargs="+", help="workloads, such as STOCK or '6 x 0.1'"),
    passes=9,
)
def main(options: Options) -> Iterator[Results]:
    """Measure the selected workloads at each size."""
    constants = CostConstants(**measure_steps())
    for size in options.sizes:
        for name, workload, event_count in workloads(size):
            if not options.only or name in options.only:
                yield compare(name, workload, event_count, options.passes, constants)


if __name__ == "__main__":
    raise SystemExit(main())
