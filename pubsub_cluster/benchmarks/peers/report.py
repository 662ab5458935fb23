"""Turn a comparison's samples into CSV figures, and the CSV into tables."""

from __future__ import annotations

import statistics
from collections.abc import Iterator

from pubsub_cluster.benchmarks.peers.comparison import ORJSON, SEED, Samples
from pubsub_cluster.benchmarks.peers.systems import BASELINES, CLUSTER, ENGINE, QUAMINA, RULER, SYSTEMS
from pubsub_cluster.benchmarks.peers.workloads import WORKLOADS
from pubsub_cluster.benchmarks.record import Figure, range_of, rounded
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
RATIOS = {
    (ENGINE, ORJSON, "batch"): "batched time",
    (RULER, ENGINE, "batch"): "batched time",
    (CLUSTER, ENGINE, "batch"): "batched time",
    (ENGINE, RULER, "single"): "time of one event per call",
    (ENGINE, RULER, "load"): "load rate",
    (ENGINE, RULER, "change"): "time of subscribe then match",
}
BASELINE_RATIOS = [(*pair, quantity) for pair in BASELINES.items() for quantity in COLUMNS]
Line = dict[str, str]
Run = dict[str, Line]
"""The CSV lines of one workload and size, by figure."""


def figures_of(workload: str, size: int, samples: Samples) -> Iterator[Figure]:
    """Yield medians with ranges. A ratio is taken within each round before its median is."""

    def figure(name: str, values: list[float], unit: str) -> Figure:
        return Figure(name, statistics.median(values), unit, "", range_of(values), SEED, workload, size)

    for (system, quantity), values in samples.items():
        yield figure(f"{system}, {quantity}", values, UNITS.get(quantity, ""))
    for top, bottom, quantity in (*RATIOS, *BASELINE_RATIOS):
        pairs = zip(samples.get((top, quantity), ()), samples.get((bottom, quantity), ()), strict=False)
        if ratios := [a / b for a, b in pairs]:
            yield figure(f"{top} / {bottom}, {quantity}", ratios, "")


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


def details(lines: list[Line]) -> str:
    """Return every figure with its range, then the ratios."""
    rows, ratio_rows = [], []
    for workload, size, run in _runs(lines):
        for system in (*SYSTEMS, ORJSON):
            cells = [_cell(run.get(f"{system}, {quantity}")) for quantity in COLUMNS]
            cells.append(_note(run, system, size))
            if any(cells):
                rows.append([workload, f"{size:,}", system, *cells])
        ratios = [_cell(run.get(f"{top} / {bottom}, {quantity}")) for top, bottom, quantity in RATIOS]
        ratio_rows.append([workload, f"{size:,}", *ratios])
    ratio_heads = [f"{title}, {top} / {bottom}" for (top, bottom, _), title in RATIOS.items()]
    table = markdown_table(["workload", "rules", "system", *COLUMNS.values(), "note"], rows)
    return f"{table}\n\n{markdown_table(['workload', 'rules', *ratio_heads], ratio_rows)}"


def _runs(lines: list[Line]) -> list[tuple[str, int, Run]]:
    runs: dict[str, dict[int, Run]] = {workload: {} for workload in WORKLOADS}
    for line in lines:
        runs[line["workload"]].setdefault(int(line["subscriptions"]), {})[line["figure"]] = line
    return [(workload, size, run) for workload, sizes in runs.items() for size, run in sizes.items()]


def _cell(line: Line | None) -> str:
    if line is None:
        return ""
    return rounded(float(line["value"])) + (f" ({line['spread']})" if line["spread"] else "")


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
        return f"loaded only {loaded} rules in {_cell(abandoned)} s"
    if fallbacks := run.get(f"{system}, fallback events"):
        return f"{_cell(fallbacks)} events on the Python fallback"
    return "" if loaded in ("-", rounded(size)) else f"ran the {loaded} rules it can express"
