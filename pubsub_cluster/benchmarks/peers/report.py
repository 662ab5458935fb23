"""Turn a comparison's samples into CSV figures, and the CSV into tables."""

from __future__ import annotations

from pubsub_cluster.benchmarks.peers.comparison import ORJSON, SEED, Samples
from pubsub_cluster.benchmarks.peers.systems import BASELINES, CLUSTER, ENGINE, QUAMINA, RULER
from pubsub_cluster.benchmarks.peers.workloads import WORKLOADS
from pubsub_cluster.benchmarks.record import rounded
from pubsub_cluster.benchmarks.runner import (
    Results,
)
from pubsub_cluster.benchmarks.tables import markdown_table

CSV = "peers"
UNITS = {
    "batch": "us/event",
    "single": "us/event",
    "change": "us",
    "load": "rules/s",
    "load and first match": "s",
    "load abandoned after": "s",
    "memory": "MiB",
    "matches": "per event",
}
COLUMNS = {
    "batch": "batched, µs/event",
    "single": "one event per call, µs",
    "change": "subscribe then match, µs",
    "load": "rules loaded/s",
    "load and first match": "load and first match, s",
    "memory": "memory, MiB",
    "matches": "matches/event",
}
RATIOS = [
    (ENGINE, ORJSON, "batch"),
    (RULER, ENGINE, "batch"),
    (CLUSTER, ENGINE, "batch"),
    *((ENGINE, RULER, quantity) for quantity in ("single", "load", "change")),
    *((*pair, quantity) for pair in BASELINES.items() for quantity in COLUMNS),
]
Line = dict[str, str]
Run = dict[str, Line]
"""The CSV lines of one workload and size, by figure."""


def results_of(workload: str, size: int, samples: Samples) -> Results:
    """Return the samples, and the ratios between systems that both have a quantity."""
    results = Results(workload, size, SEED)
    for (system, quantity), values in samples.items():
        results.add(f"{system}, {quantity}", UNITS.get(quantity, ""), *values)
    for top, bottom, quantity in RATIOS:
        tops, bottoms = samples.get((top, quantity), []), samples.get((bottom, quantity), [])
        if count := min(len(tops), len(bottoms)):  # some systems are loaded more often than others
            results.add_ratio(f"{top} / {bottom}, {quantity}", tops[:count], bottoms[:count])
    return results


def headline(lines: list[Line]) -> str:
    """Return the medians at each workload's usual size, with the better of Engine and event-ruler in bold."""
    paired = ("batch", "single", "change", "load", "memory")
    alone = {
        f"cluster, {COLUMNS['batch']}": (CLUSTER, "batch"),
        f"cluster, {COLUMNS['single']}": (CLUSTER, "single"),
        "quamina, µs/event": (QUAMINA, "batch"),
    }
    heads = ["workload (Engine / event-ruler)", *(COLUMNS[quantity] for quantity in paired), *alone]
    rows = [
        [
            f"{workload}, {size:,} rules",
            *(_pair(run, quantity) for quantity in paired),
            *(_median(run, system, quantity) for system, quantity in alone.values()),
        ]
        for workload, size, run in _runs(lines)
        if size == WORKLOADS[workload].rules
    ]
    notes = [
        f"{workload}: {system} {note}."
        for workload, size, run in _runs(lines)
        for system in (RULER, QUAMINA)
        if size == WORKLOADS[workload].rules and (note := _note(run, system, size))
    ]
    table = markdown_table(heads, rows)
    return f"{table}\n\n{' '.join(['Medians of CPU time; the better of each pair is bold.', *notes])}"


def _runs(lines: list[Line]) -> list[tuple[str, int, Run]]:
    runs: dict[str, dict[int, Run]] = {workload: {} for workload in WORKLOADS}
    for line in lines:
        runs[line["workload"]].setdefault(int(line["subscriptions"]), {})[line["figure"]] = line
    return [(workload, size, run) for workload, sizes in runs.items() for size, run in sizes.items()]


def _median(run: Run, system: str, quantity: str) -> str:
    line = run.get(f"{system}, {quantity}")
    return rounded(float(line["value"])) if line else "-"


def _pair(run: Run, quantity: str) -> str:
    cells = {system: _median(run, system, quantity) for system in (ENGINE, RULER)}
    if "-" not in cells.values() and cells[ENGINE] != cells[RULER]:
        lower, higher = sorted(cells, key=lambda system: float(run[f"{system}, {quantity}"]["value"]))
        better = higher if quantity == "load" else lower
        cells[better] = f"**{cells[better]}**"
    return " / ".join(cells.values())


def _note(run: Run, system: str, size: int) -> str:
    loaded = _median(run, system, "rules loaded")
    if abandoned := run.get(f"{system}, load abandoned after"):
        return f"loaded only {loaded} rules in {rounded(float(abandoned['value']))} s"
    return "" if loaded in ("-", rounded(size)) else f"ran the {loaded} rules it can express"
