"""TOPSS table 1: time per event on T4 of bit matrix, lists, and a database, from values to matches.

DuckDB replaces the paper's Kdb. The faster of the two queries counts, including query generation. SQLite is
also measured, up to `SQLITE_MOST`. Databases get fewer events, and all their results are cross-checked.
"""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from pubsub_cluster.base.arrays import F8
from pubsub_cluster.base.errors import CallerError
from pubsub_cluster.papers.common.experiments.outcome import (
    Lines,
    Note,
    Outcome,
    Scale,
    Verdict,
    canvas,
    save,
)
from pubsub_cluster.papers.common.matching.conjunctions import Comparison, Conjunctions
from pubsub_cluster.papers.common.measuring.rounds import typical_cpu_s
from pubsub_cluster.papers.topss.algorithms.counting import Counting
from pubsub_cluster.papers.topss.algorithms.sql import Sql
from pubsub_cluster.papers.topss.experiments import matching_verdicts
from pubsub_cluster.papers.topss.experiments.cores import (
    ASSOCIATIONS,
    COLUMN_STORE,
    DATABASES,
    counting,
    counting_by_lists,
)
from pubsub_cluster.papers.topss.experiments.measures import (
    PAPER_SIZES,
    check_answers,
    part,
)
from pubsub_cluster.papers.topss.workloads import T4

SIZES: dict[Scale, tuple[int, ...]] = {"small": (*PAPER_SIZES[:5], 200_000), "paper": PAPER_SIZES}
EVENTS, PREDICATE_EVENTS = 10, 1_000
SQLITE_MOST = 100_000
PASSES = 9


def events_of_databases(count: int) -> int:
    """Return the number of events that a database gets."""
    return 10 if count <= 10_000 else 3 if count <= 200_000 else 1


def measure(catalogue: Conjunctions) -> list[dict[str, Any]]:
    """Time the matchers that fit at this size; return CSV rows."""
    count, values = len(catalogue.owner), T4.events(EVENTS)
    asked = values[: events_of_databases(count)]
    cores: dict[str, Counting] = {}
    for name, association in ASSOCIATIONS.items():
        for suffix, make in (("", counting), ("-ordered", counting_by_lists)):
            core = make(association)
            try:
                core.build(catalogue)
            except CallerError:
                continue
            cores[f"{name}{suffix}"] = core
    median, _ = typical_cpu_s({name: partial(core.match, values) for name, core in cores.items()}, PASSES)
    lines = [_line(name, catalogue, median[name] / EVENTS, EVENTS) for name in cores]
    answers = {name: core.match(asked) for name, core in cores.items()}
    cores.clear()
    for name, make_database in DATABASES.items():
        if name in COLUMN_STORE or count <= SQLITE_MOST:
            line, answers[name] = ask(name, make_database, catalogue, asked)
            lines.append(line)
    check_answers(answers, catalogue, asked)
    distinct = distinct_predicates(catalogue)
    return [{**line, "distinct predicates": distinct} for line in lines]


def distinct_predicates(catalogue: Conjunctions) -> int:
    """Count the distinct predicates."""
    slot = catalogue.attribute.astype(np.int64) * len(Comparison) + catalogue.comparison
    return len(np.unique(slot << 32 | catalogue.constant.astype(np.int64)))


def ask(
    name: str, make: Callable[[], Sql], catalogue: Conjunctions, values: F8
) -> tuple[dict[str, Any], tuple[Any, Any]]:
    """Time a database; return its CSV row and its matches."""
    core = make()
    core.build(catalogue)
    median, answers = typical_cpu_s({"": partial(core.match, values)}, 3)
    line = _line(name, catalogue, median[""] / len(values), len(values))
    table = "rows" if "sequential" in name else "subs_preds"
    line["rows"] = int(core.database.numbers(f"SELECT count(*) FROM {table}")[0])
    line["predicates evaluated"] = (
        line["rows"] if table == "rows" else int(core.database.numbers("SELECT count(*) FROM preds")[0])
    )
    return line, answers[""]


def _line(name: str, catalogue: Conjunctions, seconds: float, events: int) -> dict[str, Any]:
    return {
        "matcher": name,
        "subscriptions": len(catalogue.owner),
        "associations": len(catalogue.attribute),
        "distinct predicates": 0,
        "events": events,
        "ms per event": 1e3 * seconds,
        "rows": 0,
        "predicates evaluated": 0,
    }


def predicate_phase(catalogue: Conjunctions) -> dict[str, float]:
    """Return ms per event of the first phase alone, by table and by list."""
    values = T4.events(PREDICATE_EVENTS)
    cores = {
        "table": counting(ASSOCIATIONS["list"]),
        "list": counting_by_lists(ASSOCIATIONS["list"]),
    }
    for core in cores.values():
        core.build(catalogue)
    calls = {name: partial(core.predicates.bits, values) for name, core in cores.items()}
    median, _ = typical_cpu_s(calls, PASSES)
    return {name: 1e3 * seconds / PREDICATE_EVENTS for name, seconds in median.items()}


def run(scale: Scale, note: Note) -> Outcome:
    """Match."""
    measure(T4.conjunctions(200))  # compile
    lines: list[dict[str, Any]] = []
    everything = T4.conjunctions(SIZES[scale][-1])
    for size in SIZES[scale]:
        lines += measure(part(everything, 0, size))
        note(f"{size:,} subscriptions")
    phase = predicate_phase(part(everything, 0, SIZES[scale][0]))
    return Outcome(lines, matching_verdicts.verdicts(lines, phase), partial(_draw, lines))


def timed_verdicts(lines: Lines) -> list[Verdict]:
    """See `Experiment.timed_verdicts`."""
    return matching_verdicts.verdicts(lines, {"table": 0.0, "list": 0.0})


def _draw(lines: list[dict[str, Any]], path: Path) -> None:
    pyplot, figure, axes = canvas(1, 1, "Time per event on T4 (TOPSS table 1)")
    figure.set_size_inches(10.5, 5.5)
    for name in ("byte-matrix", "bit-matrix", "list", *DATABASES):
        points = matching_verdicts.of(lines, name)
        axes[0, 0].plot(list(points), list(points.values()), marker="o", label=name)
    for name, paper in matching_verdicts.PAPER_MS.items():
        label = f"{name}, the paper's"
        axes[0, 0].plot(PAPER_SIZES, paper, linestyle=":", marker="x", label=label)
    axes[0, 0].set(xlabel="subscriptions (number)", ylabel="time per event (ms)", xscale="log", yscale="log")
    axes[0, 0].legend(fontsize="small", loc="upper left", bbox_to_anchor=(1, 1))
    save(pyplot, figure, path)
