"""Turn a comparison's samples into CSV figures, and the CSV into tables."""

from benchmarks.peers.comparison import EXTRA, MISSING, ORJSON, SEED, Samples
from benchmarks.peers.systems import (
    BASELINES,
    CLUSTER,
    ENGINE,
    HYPERSCAN,
    LUCENE,
    QUAMINA,
    RE2_FILTER,
    RULER,
)
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.reports.tables import cell, markdown_table
from pubsub_cluster.papers.common.measuring.record import rounded
from pubsub_cluster.papers.common.measuring.runner import (
    Results,
)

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
    MISSING: "%",
    EXTRA: "%",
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
    *((peer, ENGINE, "batch") for peer in (RULER, LUCENE)),
    (CLUSTER, ENGINE, "batch"),
    (ENGINE, LUCENE, "batch"),
    *((ENGINE, peer, quantity) for peer in (RULER, LUCENE) for quantity in ("single", "load", "change")),
    *((ENGINE, peer, quantity) for peer in (RE2_FILTER, HYPERSCAN) for quantity in ("batch", "single")),
    *((*pair, quantity) for pair in BASELINES.items() for quantity in COLUMNS),
]
SINGLE_RATIO = f"{ENGINE}, single / batch"
TARGETS = {SINGLE_RATIO: "<= 4", f"{ENGINE} / {RE2_FILTER}, batch": "<= 1.5"}
NAMES = {
    ENGINE: "`Engine`",
    RULER: "event-ruler",
    QUAMINA: "quamina",
    LUCENE: "Lucene Monitor",
    RE2_FILTER: "`re2.Filter`",
    HYPERSCAN: "Hyperscan",
}
COMPARED = {
    "batch": "Matching batches",
    "single": "Matching one event per call",
    "change": "Subscribe then match",
    "load": "Loading",
    "memory": "Memory",
}
TITLES = {
    "W0": "Five equalities",
    "SERVICE": "Routing log records",
    "NESTED": "Nested audit records",
    "EVENTBRIDGE": "EventBridge patterns",
    "TEXT": "Substrings and wildcards",
    "WORDS": "Words and phrases",
    "MARKETPLACE": "Saved searches",
    "NEWS": "Searches on real articles",
    "NEWS-BOOLEAN": "Boolean searches on real articles",
    "WEBHOOKS": "GitHub webhooks",
    "WEBHOOKS-WIDE": "GitHub webhooks, any field",
    "ADS": "Ad targeting",
    "LOGS": "Log lines and patterns",
    "AGENTS": "Regular expressions",
    "AGENTS-SHORT": "Short regular expressions",
}
Line = dict[str, str]
Run = dict[str, Line]
"""The CSV lines of one workload and size, by figure."""


def results_of(workload: str, size: int, samples: Samples) -> Results:
    """Return the samples, and the ratios between systems that both have a quantity."""
    results = Results(workload, size, SEED, TARGETS)
    for (system, quantity), values in samples.items():
        results.add(f"{system}, {quantity}", UNITS.get(quantity, ""), *values)
    for top, bottom, quantity in RATIOS:
        tops, bottoms = samples.get((top, quantity), []), samples.get((bottom, quantity), [])
        if count := min(len(tops), len(bottoms)):  # some systems are loaded more often than others
            results.add_ratio(f"{top} / {bottom}, {quantity}", tops[:count], bottoms[:count])
    if (ENGINE, "single") in samples:
        results.add_ratio(SINGLE_RATIO, samples[ENGINE, "single"], samples[ENGINE, "batch"])
    return results


def headline(lines: list[Line]) -> str:
    """Return `Engine` and its peers at each workload's usual size, with the best medians in bold."""
    rows, notes = [], []
    for workload, size, run in _usual_runs(lines):
        title = f"{TITLES[workload]}: {workload}, {size:,}"
        systems = [system for system in NAMES if f"{system}, batch" in run]
        for system in systems:
            cells = [_ranked(run, system, systems, quantity) for quantity in COMPARED]
            rows.append([title if system == systems[0] else "", NAMES[system], *cells])
        notes += [f"{workload}: {NAMES[one]} {note}." for one in NAMES if (note := _note(run, one, size))]
    table = markdown_table(["workload", "system", *(COLUMNS[quantity] for quantity in COMPARED)], rows)
    return f"{table}\n\n{' '.join(notes)}".strip()


def losses(lines: list[Line]) -> str:
    """Return a list of every place in `headline` where a peer has a better median than `Engine`."""
    runs, items = _usual_runs(lines), []
    for quantity, label in COMPARED.items():
        winners = [
            f"{name} on {', '.join(won)}"
            for peer, name in NAMES.items()
            if (won := [workload for workload, _, run in runs if _beats(run, peer, ENGINE, quantity)])
        ]
        if winners:
            items.append(f"- **{label}:** {'; '.join(winners)}.")
    return "\n".join(items)


def better_time_us(run: dict[str, Line], peer: str) -> float:
    """Return a peer's time per event, in batches or singly: some peers are slower in batches."""
    return min(float(run[f"{peer}, {quantity}"]["value"]) for quantity in ("batch", "single"))


def shares_of(lines: list[Line], peer: str) -> list[tuple[Line, float]]:
    """Return the batched time of `Engine` on each workload of a peer, and its share of the peer's."""
    runs = [(run[f"{ENGINE}, batch"], run) for _, _, run in _usual_runs(lines) if f"{peer}, batch" in run]
    return [(ours, float(ours["value"]) / better_time_us(run, peer)) for ours, run in runs]


def claim(lines: list[Line]) -> str:
    """Return one sentence on the batched speed beside event-ruler, over all workloads that it ran."""
    runs = [run for _, _, run in _usual_runs(lines) if f"{RULER} / {ENGINE}, batch" in run]
    times_us = [float(run[f"{ENGINE}, batch"]["value"]) for run in runs]
    ratios = [better_time_us(run, RULER) / ours for run, ours in zip(runs, times_us, strict=True)]
    return (
        f"AWS event-ruler runs {len(runs)} of the workloads, with "
        f"{int(runs[0][f'{ENGINE}, batch']['subscriptions']):,} rules each. On those, an event in a batch "
        f"takes the library **{min(times_us):.0f} to {max(times_us):.0f} µs** from JSON to the ids of the "
        f"rules it matches. That is {min(ratios):.1f} to {max(ratios):.0f} times as fast."
    )


def lines_of(lines: list[Line], name: str, size: int) -> list[Line]:
    """Return the lines of one run."""
    return [line for line in lines if (line["workload"], line["subscriptions"]) == (name, str(size))]


def headline_lines(lines: list[Line]) -> list[Line]:
    """Return the lines of the runs that `headline` shows."""
    return [line for _, _, run in _usual_runs(lines) for line in run.values()]


def _usual_runs(lines: list[Line]) -> list[tuple[str, int, Run]]:
    return [(name, size, run) for name, size, run in _runs(lines) if size == WORKLOADS[name].rules]


def _runs(lines: list[Line]) -> list[tuple[str, int, Run]]:
    runs: dict[str, dict[int, Run]] = {workload: {} for workload in WORKLOADS}
    for line in lines:
        if line["workload"] in runs:
            runs[line["workload"]].setdefault(int(line["subscriptions"]), {})[line["figure"]] = line
    return [(workload, size, run) for workload, sizes in runs.items() for size, run in sizes.items()]


def _median(run: Run, system: str, quantity: str) -> str:
    line = run.get(f"{system}, {quantity}")
    return rounded(float(line["value"])) if line else "-"


def _beats(run: Run, system: str, other: str, quantity: str) -> bool:
    one, two = run.get(f"{system}, {quantity}"), run.get(f"{other}, {quantity}")
    if not one or not two:
        return False
    excess = float(one["value"]) - float(two["value"])
    return excess > 0 if quantity == "load" else excess < 0


def _ranked(run: Run, system: str, systems: list[str], quantity: str) -> str:
    text = cell(run[f"{system}, batch"]) if quantity == "batch" else _median(run, system, quantity)
    rivals = [one for one in systems if one != system and f"{one}, {quantity}" in run]
    return f"**{text}**" if rivals and all(_beats(run, system, one, quantity) for one in rivals) else text


def _note(run: Run, system: str, size: int) -> str:
    loaded = _median(run, system, "rules loaded")
    if abandoned := run.get(f"{system}, load abandoned after"):
        return f"loaded only {loaded} rules in {rounded(float(abandoned['value']))} s"
    if f"{system}, {MISSING}" in run:
        missing, extra = (_median(run, system, kind) for kind in (MISSING, EXTRA))
        return f"lacks {missing}% of our matches and adds {extra}%"
    return "" if loaded in ("-", rounded(size)) else f"ran the {loaded} rules it can express"
