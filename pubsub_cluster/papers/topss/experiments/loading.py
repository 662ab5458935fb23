"""TOPSS table 2: bulk loading of T4 into bit matrix, lists and a database.

All load the same in-memory columns; in the paper, Kdb read a file and the others generated data while
loading. Lists that grow by a constant, as in the paper, are measured only up to `LIST_MOST`, because
copying then takes minutes. Doubling lists are measured too.
"""

import math
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from pubsub_cluster.papers.common.experiments.fits import log_slope
from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    decided,
    save,
)
from pubsub_cluster.papers.common.matching.conjunctions import Conjunctions
from pubsub_cluster.papers.common.measuring.rounds import typical_cpu_s
from pubsub_cluster.papers.topss.algorithms.bit_matrix import BitMatrix
from pubsub_cluster.papers.topss.algorithms.counting import Counting
from pubsub_cluster.papers.topss.algorithms.growable_lists import GrowableLists
from pubsub_cluster.papers.topss.algorithms.sql import Sql
from pubsub_cluster.papers.topss.experiments.cores import (
    COLUMN_STORE,
    DATABASES,
    HAS_DUCKDB,
    STEP,
    WITHOUT_DUCKDB,
    WITHOUT_KDB,
    counting,
)
from pubsub_cluster.papers.topss.experiments.measures import PAPER_SIZES, part
from pubsub_cluster.papers.topss.workloads import T4

SIZES: dict[Scale, tuple[int, ...]] = {"small": (*PAPER_SIZES[:5], 200_000), "paper": PAPER_SIZES}
LIST_MOST = 1_000_000
MOST = {"list": LIST_MOST, "sql-sequential-sqlite": 100_000, "sql-grouping-sqlite": 100_000}
"""The most subscriptions for loaders that are slow at larger sizes."""
PAPER_MS = {
    "Kdb": (52, 84, 196, 706, 1699, 6976, 15658, 69811),
    "bit-wise": (6, 26, 52, 261, 523, 2712, 5428, 26976),
    "list-based": (6, 28, 58, 353, 862, 16093, 97746, 2678858),
}
MILLION = 1_000_000
LISTS = {"list": STEP, "list, doubling": 0}


def loaders() -> dict[str, Callable[[], Counting | Sql]]:
    """Return the factory of each core."""
    lists = {name: partial(counting, partial(GrowableLists, step)) for name, step in LISTS.items()}
    return {"bit-matrix": partial(counting, BitMatrix), **lists, **DATABASES}


def load(make: Callable[[], Counting | Sql], catalogue: Conjunctions) -> int:
    """Build a core; return how many ids it moved."""
    core = make()
    core.build(catalogue)
    if isinstance(core, Counting) and isinstance(core.association, GrowableLists):
        return int(core.association.moved[0])
    return 0


def passes_of(count: int) -> int:
    """Return the number of passes for a size."""
    return 7 if count <= 10_000 else 3 if count <= 500_000 else 1 if count > MILLION else 2


def measure(catalogue: Conjunctions) -> list[dict[str, Any]]:
    """Time each loader in turn; return CSV rows."""
    count = len(catalogue.owner)
    calls = {
        name: partial(load, make, catalogue)
        for name, make in loaders().items()
        if count <= MOST.get(name, count)
    }
    median, moved = typical_cpu_s(calls, passes_of(count))
    return [
        {
            "matcher": name,
            "subscriptions": count,
            "associations": len(catalogue.attribute),
            "ms": 1e3 * seconds,
            "us per subscription": 1e6 * seconds / count,
            "ids moved": moved[name],
        }
        for name, seconds in median.items()
    ]


def run(scale: Scale, note: Note) -> Outcome:
    """Load."""
    measure(T4.conjunctions(200))  # compile
    lines: list[dict[str, Any]] = []
    everything = T4.conjunctions(SIZES[scale][-1])
    for size in SIZES[scale]:
        lines += measure(part(everything, 0, size))
        note(f"{size:,} subscriptions")
    verdicts = timed_verdicts(lines)
    return Outcome(lines, verdicts, partial(_draw, lines))


def timed_verdicts(lines: Lines) -> list[Verdict]:
    """See `Experiment.timed_verdicts`."""
    return [_bit_wise(lines), _list_based(lines), _database(lines)]


def of(lines: list[dict[str, Any]], name: str, column: str = "ms") -> dict[int, float]:
    """Return a column by the number of subscriptions."""
    return {line["subscriptions"]: line[column] for line in lines if line["matcher"] == name}


def better_database(lines: list[dict[str, Any]]) -> dict[int, float]:
    """Return ms of the quicker of the column store's two schemas."""
    both = [of(lines, name) for name in COLUMN_STORE]
    return {size: min(one[size] for one in both) for size in both[0]}


def _shown(points: dict[int, float]) -> str:
    return ", ".join(f"{size:,}: {value:.3g}" for size, value in points.items())


def _undecided(claim: str, ours: str) -> Verdict:
    return Verdict(claim, "not decided", ours, "the scale `paper` has 1,000,000 and 5,000,000")


def _bit_wise(lines: list[dict[str, Any]]) -> Verdict:
    bit, list_ = of(lines, "bit-matrix"), of(lines, "list")
    found = log_slope(list(bit), list(bit.values()))
    others = [list_, better_database(lines)] if HAS_DUCKDB else [list_]
    # The paper has a tie at 1,000 subscriptions; a difference within a tenth counts as one.
    slower = [size for size in bit if any(bit[size] > 1.1 * other.get(size, math.inf) for other in others)]
    ours = f"slope {found:.2f}; ms {_shown(bit)}; slower than another at " + (_list(slower) or "no size")
    if max(bit) < MILLION:
        return _undecided("TOPSS-26", ours)
    if not HAS_DUCKDB:
        return Verdict("TOPSS-26", "not decided", ours, WITHOUT_DUCKDB)
    why = "setup dominates small loads, and cache misses large ones"
    return decided("TOPSS-26", 0.95 <= found <= 1.05 and not slower, ours, why)


def _list(sizes: list[int]) -> str:
    return ", ".join(f"{size:,}" for size in sizes)


def _list_based(lines: list[dict[str, Any]]) -> Verdict:
    list_, doubling, bit = (of(lines, name) for name in ("list", "list, doubling", "bit-matrix"))
    moved = {name: of(lines, name, "ids moved") for name in LISTS}
    large = [size for size in list_ if 100_000 <= size <= MILLION]
    found, linear = (log_slope(large, [one[size] for size in large]) for one in (list_, doubling))
    at = max(list_)
    ours = (
        f"slope from 100,000 on {found:.2f}, doubling {linear:.2f}; list/bit at "
        f"{_shown({size: list_[size] / bit[size] for size in list_})}; ids moved at {at:,}: "
        f"{moved['list'][at]:,}, doubling {moved['list, doubling'][at]:,}"
    )
    if at < MILLION:
        return _undecided("TOPSS-27", ours)
    associations = of(lines, "list, doubling", "associations")
    is_linear = all(moved["list, doubling"][size] <= 2 * associations[size] for size in associations)
    holds = found >= 1.5 and list_[MILLION] / bit[MILLION] >= 5 and is_linear
    why = f"lists grow by {STEP} ids and copied as they grow; copying runs at memory bandwidth"
    return decided("TOPSS-27", holds, ours, why)


def _database(lines: list[dict[str, Any]]) -> Verdict:
    if not HAS_DUCKDB:
        return Verdict("TOPSS-28", "not decided", "", WITHOUT_DUCKDB)
    list_, bit, better = of(lines, "list"), of(lines, "bit-matrix"), better_database(lines)
    ratios = {size: better[size] / bit[size] for size in better}
    ours = f"DBMS ms {_shown(better)}; list ms {_shown(list_)}; DBMS/bit {_shown(ratios)}"
    return Verdict("TOPSS-28", "not decided", ours, WITHOUT_KDB)


def _draw(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 1, "Bulk loading of T4 (TOPSS table 2)")
    figure.set_size_inches(10.5, 5.5)
    for name in loaders():
        points = of(lines, name)
        axes[0, 0].plot(list(points), list(points.values()), marker="o", label=name)
    for name, paper in PAPER_MS.items():
        label = f"{name}, the paper's"
        axes[0, 0].plot(PAPER_SIZES, paper, linestyle=":", marker="x", label=label)
    axes[0, 0].set(xlabel="subscriptions (number)", ylabel="time to load (ms)", xscale="log", yscale="log")
    axes[0, 0].legend(fontsize="small", loc="upper left", bbox_to_anchor=(1, 1))
    save(pyplot, figure, path)
