"""The sentences on speed and size in the README and the manual, from recorded results."""

import math

from benchmarks.peers import alternatives, report, ticks
from benchmarks.reports import releases, sizing
from benchmarks.reports.sizing import SEARCHES, gib
from benchmarks.reports.tables import NOT_MEASURED, Line, markdown_table
from pubsub_cluster.papers.common.measuring.record import read, rounded


def _values(lines: list[Line]) -> dict[str, float]:
    return {line["figure"]: float(line["value"]) for line in lines}


def service() -> str:
    """Return the delay at a fixed rate."""
    lines = report.lines_of(read("service"), "marketplace", SEARCHES)
    if not (value := _values(lines)):
        return NOT_MEASURED
    events, edits, notifications = (
        rounded(value[f"edited: {what}"] / value["planned time of a phase"])
        for what in ("events", "edits", "notifications")
    )
    return (
        f"On {lines[0]['cores']} cores, a cluster serves "
        f"**{SEARCHES:,} saved searches** with stemmed words, categories, prices and distances. "
        f"In a simulated marketplace, each second brings {edits} edits of searches, {events} listings and "
        f"{notifications} durable notifications. Of those, 99 % arrive within "
        f"**{math.ceil(value['edited: delay p99'])} ms**."
    )


def size() -> str:
    """Return what the example of the sizing page needs."""
    if not (value := sizing.shown_figures()):
        return NOT_MEASURED
    memory, disk = sizing.needs_mib(value)
    return (
        f"For a million saved searches and {sizing.MATCHES_PER_DAY / 1e6:.0f} million notifications a day, "
        f"provide **{gib(memory)} GiB of memory and {gib(disk)} GiB of disk**."
    )


def alternatives_table() -> str:
    """Return the cluster's CPU time relative to that of what users would build instead."""
    recorded = read(report.CSV)
    names = (f"{alternatives.NAME} in {alternatives.POSTGRES}", f"{ticks.NAME} with key")
    runs = [report.lines_of(recorded, name, SEARCHES) for name in names]
    if not all(runs):
        return NOT_MEASURED
    postgres, prices = map(_values, runs)
    labels = {
        "tell once in batches": "Matching and notifying, listings in batches",
        "tell once singly": "Matching and notifying, one listing at a time",
        alternatives.LOADING: "Loading the rules",
    }
    ratios = {label: postgres[alternatives.ratio_of(kind)] for kind, label in labels.items()}
    rows = [(label, f"{_ratio(ratio)} PostgreSQL's") for label, ratio in ratios.items()]
    table = markdown_table((f"With {SEARCHES:,} rules", "Our CPU time"), rows)
    release, of_ticks = map(releases.named, runs)
    return (
        f"{table}\n\nMedians of the rounds' ratios, with {release} on {runs[0][0]['cores']} cores. "
        f"Bare price thresholds, 1,000 ticks at a time, take {_ratio(prices[ticks.USUAL.ratio])} "
        f"the CPU time of sorted lists ({of_ticks})."
    )


def _ratio(ratio: float) -> str:
    """Return a share below one, and otherwise a factor of at least two digits."""
    return f"{100 * ratio:.0f} % of" if ratio < 1 else f"{ratio:,.{int(ratio < 10)}f} times"
