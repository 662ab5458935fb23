"""RR-4089 sections 2.2.3 and 3.1.1: microbenchmarks of cluster loops and table lookups."""

from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.papers.common.experiments.fits import straight_line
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
from pubsub_cluster.papers.common.matching.conjunctions import Comparison, Conjunctions
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical, typical_cpu_s
from pubsub_cluster.papers.rr4089.algorithms import check_kernels as hk
from pubsub_cluster.papers.rr4089.algorithms.cluster_kernels import WIDTH_MAX
from pubsub_cluster.papers.rr4089.algorithms.dynamic import Dynamic

ENTRIES, LOOP_ENTRIES = 1_000_000, 100_000
SECOND_COLUMN = "share of cache lines read in column 2"
CLUSTERS = (10, 100, 1_000, 10_000, 100_000, 300_000, 1_000_000)
TABLES = (5, 50, 100, 200, 300, 400, 500)
TABLE_SIZES: dict[Scale, tuple[int, ...]] = {
    "small": (1_000, 30_000, 300_000),
    "paper": (1_000, 30_000, 300_000, 4_000_000),
}
PREDICATES, SELECTIVITY, PASSES = 1_120, 1 / 35, 21
ATTRIBUTES = 32


class Cluster:
    """One cluster, in columns and in rows, and a bit vector.

    Parameters
    ----------
    entries, rest : int
    """

    def __init__(self, entries: int, rest: int) -> None:
        random = np.random.default_rng(rest)
        columns = random.integers(0, PREDICATES, (rest, entries), np.int32)
        line = np.arange(entries, dtype=np.int32)
        self.words = np.concatenate((columns.reshape(-1), line, np.zeros(hk.UNFOLD, np.int32)))
        self.rows = np.concatenate((columns, line[None]), axis=0).T.reshape(-1).copy()
        self.flags = (random.random(PREDICATES) < SELECTIVITY).astype(np.uint8)
        self.found = np.zeros(entries, np.int64)
        self.shape, self.rest = (0, entries, entries), rest
        self.matching = int((self.flags[columns] != 0).all(axis=0).sum())

    def columns(self, prefetched: int, is_special: bool = True) -> None:
        """Scan the columns."""
        arguments = self.words, self.flags, self.shape, self.rest, prefetched, self.found, is_special
        assert hk.check_cluster(*arguments) == self.matching

    def reads(self) -> Any:
        """Return the entries and the cache lines that a pass reads of each column, int64[2, rest]."""
        reads = np.zeros((2, self.rest), np.int64)
        hk.count_reads(self.words, self.flags, self.shape, self.rest, reads)
        return reads

    def by_rows(self) -> None:
        """Scan the rows."""
        assert hk.check_rows(self.rows, self.flags, self.shape[1], self.rest, self.found) == self.matching


def median_of(calls: Mapping[str, Callable[[], None]], repeats: int = 1) -> dict[str, float]:
    """Return the median seconds of each call; a timed pass repeats it."""

    def repeat(call: Callable[[], None]) -> None:
        for _ in range(repeats):
            call()

    seconds, _ = typical_cpu_s({name: partial(repeat, call) for name, call in calls.items()}, PASSES)
    return {name: one / repeats for name, one in seconds.items()}


def with_tables(
    widths: list[tuple[int, ...]], subscriptions: Conjunctions | None = None, values: int = 35
) -> tuple[Dynamic, Any]:
    """Return a matcher with fixed tables, and events for it."""
    core = Dynamic()
    core.is_automatic = False
    core.adopt(widths)
    everything = [(attribute, value) for attribute in range(ATTRIBUTES) for value in range(values)]
    core.insert(
        Conjunctions(  # one predicate for each value, so that all are known
            np.arange(len(everything), dtype=np.int64),
            np.arange(len(everything) + 1, dtype=np.int64),
            np.array([one[0] for one in everything], np.int32),
            np.full(len(everything), Comparison.EQ, np.int8),
            np.array([one[1] for one in everything], np.float64),
        )
        if subscriptions is None
        else subscriptions
    )
    random = np.random.default_rng(1)
    rows = random.integers(0, values, (1_000, ATTRIBUTES)).astype(np.float64)
    return core, rows


def _look_up_lines(what: str, cases: Mapping[int, tuple[Dynamic, Any]]) -> Lines:
    """Time the second phase of each case, in turn."""

    def second_phase_s(core: Dynamic, rows: Any) -> float:
        core.seconds[:], core.counters[:] = (0.0, 0.0), 0
        core.match(rows)
        return core.seconds[1] / len(rows)

    seconds = typical(in_rounds({x: partial(second_phase_s, *case) for x, case in cases.items()}, PASSES))
    return [
        _line(what, x, seconds[x], core.counters[hk.LOOKED_UP] / len(rows))
        for x, (core, rows) in cases.items()
    ]


def pairs(count: int) -> tuple[Conjunctions, int]:
    """Return subscriptions with all pairs of values of two attributes, and the number of values."""
    values = round(count**0.5)
    first, second = np.divmod(np.arange(values * values), values)
    constants = np.stack((first, second), axis=1).reshape(-1).astype(np.float64)
    number = values * values
    return (
        Conjunctions(
            np.arange(number, dtype=np.int64),
            2 * np.arange(number + 1, dtype=np.int64),
            np.tile(np.array([0, 1], np.int32), number),
            np.full(2 * number, Comparison.EQ, np.int8),
            constants,
        ),
        values,
    )


def _line(what: str, x: int, seconds: float, operations: float, second_column: Any = "") -> dict[str, Any]:
    """Return a line of the CSV; `operations` are predicate tests or table lookups."""
    return {
        "what": what,
        "x": x,
        "microseconds": 1e6 * seconds,
        "operations": operations,
        SECOND_COLUMN: second_column,
    }


def _loop_lines(cluster: Cluster, x: int, ways: Mapping[str, Callable[[], None]], repeats: int = 1) -> Lines:
    tests, cache_lines = cluster.reads()
    share = cache_lines[1] / cache_lines[0]
    return [_line(what, x, seconds, tests.sum(), share) for what, seconds in median_of(ways, repeats).items()]


def run(scale: Scale, note: Note) -> Outcome:
    """Time loops and lookups."""
    note("loops over a cluster")
    lines = _loops()
    note("lookups in tables")
    lines += _look_ups(scale)
    return Outcome(lines, verdicts(lines), partial(_draw, lines))


def _loops() -> Lines:
    """Compare specialised and generic loops, columns and rows, prefetch depths and cluster sizes."""
    lines = []
    for rest in (3, 5, 10):
        one = Cluster(LOOP_ENTRIES, rest)
        ways = {"special loop": partial(one.columns, 0), "generic loop": partial(one.columns, 0, False)}
        lines += _loop_lines(one, rest, ways, 5)
    many, wide = Cluster(ENTRIES, 4), Cluster(ENTRIES, 10)
    lines += _loop_lines(many, 4, {"columns": partial(many.columns, 0), "rows": many.by_rows})
    lines += _loop_lines(
        wide,
        10,
        {
            "first 3 columns prefetched": partial(wide.columns, 3),
            "all columns prefetched": partial(wide.columns, 11),
        },
    )
    for size in CLUSTERS:
        one = Cluster(size, 4)
        lines += _loop_lines(one, size, {"cluster": partial(one.columns, 3)}, max(1, LOOP_ENTRIES // size))
    return lines


def _look_ups(scale: Scale) -> Lines:
    """Time lookups by the width, number and size of tables."""
    by_width = {
        width: with_tables(
            [tuple(sorted((at + step) % ATTRIBUTES for step in range(width))) for at in range(ATTRIBUTES)]
        )
        for width in range(1, WIDTH_MAX + 1)
    }
    schemas: list[tuple[int, ...]] = [(a, b) for a in range(ATTRIBUTES) for b in range(a + 1, ATTRIBUTES)]
    schemas += [(a, a + 1, a + 2) for a in range(ATTRIBUTES - 2)]
    return [
        *_look_up_lines("32 tables, by attributes", by_width),
        *_look_up_lines("tables", {count: with_tables(schemas[:count]) for count in TABLES}),
        *_look_up_lines(
            "accesses of a table", {size: with_tables([(0, 1)], *pairs(size)) for size in TABLE_SIZES[scale]}
        ),
    ]


def verdicts(lines: Lines) -> list[Verdict]:
    """Derive the verdicts from the CSV lines."""

    def of(what: str, column: str = "microseconds") -> dict[int, float]:
        return {line["x"]: line[column] for line in lines if line["what"] == what}

    def fit(what: str) -> tuple[float, float, float]:
        return straight_line(list(of(what)), list(of(what).values()))

    generic = {rest: took / of("special loop")[rest] for rest, took in of("generic loop").items()}
    tests = of("special loop", "operations")[10] / LOOP_ENTRIES
    rows, share = of("rows")[4] / of("columns")[4], of("columns", SECOND_COLUMN)[4]
    ahead = of("first 3 columns prefetched")[10] / of("all columns prefetched")[10]
    per_attribute, fixed, linear = fit("32 tables, by attributes")
    by_size = list(of("accesses of a table").values())
    retrieving, (per_check, _, checking) = fit("tables")[2], fit("cluster")
    return [
        decided(
            "RR-41",
            min(generic.values()) >= 1.1,
            ", ".join(f"{rest} predicates {ratio:.2f}" for rest, ratio in generic.items()),
            measured=f"an entry takes only {tests:.2f} of its 10 tests, which leaves little to unroll",
        ),
        decided(
            "RR-42",
            rows >= 1.3 and share < 1,
            f"rows / columns {rows:.2f}; {share:.0%} of column 2's lines",
            "the hardware prefetches rows, but not the scattered reads of later columns",
        ),
        decided("RR-43", ahead <= 1.05, f"first 3 / all: {ahead:.2f}", "CPUs now allow more pending reads"),
        decided(
            "RR-46",
            linear >= 0.9 and by_size[-1] <= 2 * by_size[0],
            f"R^2 = {linear:.3f}: {1e3 * fixed / ATTRIBUTES:.1f} + {1e3 * per_attribute / ATTRIBUTES:.1f} ns "
            "per attribute; by size: "
            + ", ".join(f"{size:,} {took:.2f} µs" for size, took in of("accesses of a table").items()),
            "a lookup mostly waits for memory, and a large table misses the caches",
        ),
        decided(
            "RR-47",
            retrieving >= 0.95 and checking >= 0.95,
            f"R^2 = {retrieving:.3f} in tables, {checking:.3f} in subscriptions; "
            f"{1e3 * per_check:.2f} ns per check",
            "larger structures miss the caches more often",
        ),
    ]


def _draw(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 4, "RR-4089 sections 2.2.3 and 3.1.1")
    panels = {
        "predicates left": ("special loop", "generic loop"),
        "entries of a cluster": ("cluster",),
        "tables": ("tables",),
        "attributes of each of 32 tables": ("32 tables, by attributes",),
    }
    for at, (label, names) in enumerate(panels.items()):
        for name in names:
            mine = [line for line in lines if line["what"] == name]
            axes[0, at].plot(
                [line["x"] for line in mine], [line["microseconds"] for line in mine], "o-", label=name
            )
        axes[0, at].set(xlabel=label, ylabel="time, µs", ylim=(0, None))
        axes[0, at].legend(fontsize=7)
    save(pyplot, figure, path)
