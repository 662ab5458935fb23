"""The sentences on speed and size in the README and the manual, from recorded results."""

import math

from benchmarks.papers import best_algorithms
from benchmarks.peers import alternatives, report, ticks
from benchmarks.peers.systems import LUCENE, RULER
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


def comparisons() -> str:
    """Return our CPU time relative to that of other systems, wins first."""
    recorded, papers = read(report.CSV), read("best_algorithms")
    postgres, opensearch = (f"{alternatives.NAME} in {one}" for one in (alternatives.POSTGRES, "OpenSearch"))

    def server(name: str, figure: str) -> list[tuple[Line, float]]:
        return _found(report.lines_of(recorded, name, SEARCHES), figure)

    of_ticks = [line for line in recorded if line["workload"].startswith(f"{ticks.NAME} with")]
    ratios = {
        "AWS event-ruler: routing events": report.shares_of(recorded, RULER),
        "Lucene Monitor: saved searches": report.shares_of(recorded, LUCENE),
        "OpenSearch: a million searches": server(opensearch, alternatives.ratio_of("match in batches")),
        "PostgreSQL: the same, with notifying": server(
            postgres, alternatives.ratio_of("tell once in batches")
        ),
        "The five papers' best algorithms": _found(
            [line for line in papers if line["subscriptions"] == "100000"], best_algorithms.RATIO
        ),
        "PostgreSQL: one listing at a time": server(postgres, alternatives.ratio_of("tell once singly")),
        "PostgreSQL: loading the searches": server(postgres, alternatives.ratio_of(alternatives.LOADING)),
        "Sorted lists: bare price thresholds": _found(of_ticks, ticks.USUAL.ratio),
    }
    rows = [
        (label, _span([ratio for _, ratio in found]), releases.named(line for line, _ in found))
        for label, found in ratios.items()
        if found
    ]
    if not rows:
        return NOT_MEASURED
    rates = [rate for _, rate in _found(of_ticks, ticks.RATE)]
    reached = f" A million price alerts take {rounded(min(rates))} ticks a second or more." if rates else ""
    table = markdown_table(("Compared with", "Our CPU time / theirs", "Our release"), rows)
    return f"{table}\n\nEvents come in batches, unless stated. A range covers several workloads.{reached}"


def _found(lines: list[Line], figure: str) -> list[tuple[Line, float]]:
    return [(line, float(line["value"])) for line in lines if line["figure"] == figure]


def _span(ratios: list[float]) -> str:
    ends = (f"{one:.{2 if one < 1 else 1}f}" for one in (min(ratios), max(ratios)))
    return " to ".join(dict.fromkeys(ends))
