"""The README's sentences on speed and size, from recorded results."""

from __future__ import annotations

import math

from benchmarks.peers import alternatives, busy_site, report, ticks
from benchmarks.peers.systems import ENGINE, LUCENE
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.tables import NOT_MEASURED, Line, markdown_table
from pubsub_cluster.benchmarks.record import read, rounded

CLAIMED_SEARCHES, DAYS = 1_000_000, 30
# As "Sizing" in docs/operations/deploy.md advises: `routing_bytes_max` is half of the memory, and the disk
# also holds a scrub's copy and two full backups.
PEAK_FACTOR, ROUTING_FACTOR, DISK_FACTOR = 1.25, 2, 4


def _values(lines: list[Line]) -> dict[str, float]:
    return {line["figure"]: float(line["value"]) for line in lines}


def service() -> str:
    """Return the delay at a fixed rate."""
    lines = report.lines_of(read("service"), "marketplace", CLAIMED_SEARCHES)
    if not (value := _values(lines)):
        return NOT_MEASURED
    events, edits, notifications = (
        rounded(value[f"edited: {what}"] / value["planned time of a phase"])
        for what in ("events", "edits", "notifications")
    )
    return (
        f"On {lines[0]['cores']} cores, a cluster serves "
        f"**{CLAIMED_SEARCHES:,} saved searches** with stemmed words, categories, prices and distances. "
        f"In a simulated marketplace, each second brings {edits} edits of searches, {events} listings and "
        f"{notifications} durable notifications. In the median run, 99 % of the notifications arrive within "
        f"**{math.ceil(value['edited: delay p99'])} ms**."
    )


def news() -> str:
    """Return the time per real article."""
    size = WORKLOADS["NEWS"].rules
    lines = report.lines_of(read(report.CSV), "NEWS", size)
    if not (value := _values(lines)):
        return NOT_MEASURED
    return (
        f"The library matches a real news article against {size:,} searches in "
        f"**{rounded(value[f'{ENGINE}, batch'])} µs**, in batches and with the words' stems cached. "
        f"Lucene Monitor takes {rounded(value[f'{LUCENE}, batch'])} µs."
    )


def month() -> str:
    """Return what an aged site needs and sustains. Only the paced run has edits, so its peaks count too."""
    paced, aged = (
        _values(report.lines_of(read("service"), name, CLAIMED_SEARCHES))
        for name in ("marketplace", "marketplace at capacity")
    )
    if not paced or "rate of old batches" not in aged:
        return NOT_MEASURED
    memory, shared, disk = (
        max(paced[f"peak {what}"], aged[f"aged site's peak {what}"])
        for what in ("memory", "/dev/shm", "disk")
    )
    return (
        f"For a month of {aged['old: matches'] / DAYS / 1e6:.0f} million notifications a day, provide "
        f"**{math.ceil(ROUTING_FACTOR * (PEAK_FACTOR * memory + shared) / 1024)} GiB of memory and "
        f"{math.ceil(DISK_FACTOR * disk / 1024)} GiB of disk**, with default settings and room for "
        "full backups and for [erasing users](docs/operations/erase.md). After that month, "
        f"the highest rate in batches was **{rounded(aged['rate of old batches'])} listings and "
        f"{rounded(aged['notifications of old batches'])} notifications a second** "
        f"in a run of {aged['old batches: time']:.0f} s."
    )


def alternatives_table() -> str:
    """Return the cluster's CPU time beside that of what users would build instead. The least is bold."""
    recorded = read(report.CSV)
    servers = [
        _values(report.lines_of(recorded, f"{alternatives.NAME} in {name}", CLAIMED_SEARCHES))
        for name in ("cluster", "PostgreSQL", "OpenSearch")
    ]
    prices = _values(report.lines_of(recorded, f"{ticks.NAME} with key", CLAIMED_SEARCHES))
    if not (prices and all(servers)):
        return NOT_MEASURED
    labels = {
        "match in batches": "match in batches, µs/listing",
        "tell once in batches": "match and notify once, in batches, µs/listing",
        "tell once singly": "match and notify once, one at a time, µs/listing",
        alternatives.LOADING: "load the rules, s",
    }
    rows = {label: [*(one.get(figure) for one in servers), None] for figure, label in labels.items()}
    for call, way in ("`send` with `linger=True`", busy_site.BY_SEND), ("`publish`", busy_site.BY_PUBLISH):
        ours, theirs = (
            _values(report.lines_of(recorded, f"{busy_site.NAME} in {one}", busy_site.RULES))
            for one in (way, alternatives.POSTGRES)
        )
        if ours and theirs:
            rate = f"{ours[busy_site.RATE]:.0f} of {busy_site.OFFERED_PER_S} listings/s"
            label = f"busy site by {call} ({busy_site.RULES:,} rules, {rate} reached), µs/listing"
            rows[label] = [ours[busy_site.CPU], theirs[busy_site.CPU], None, None]
    rows["price tick, µs"] = [prices[ticks.CLUSTER], None, None, prices[ticks.PLAIN]]
    heads = (
        f"{CLAIMED_SEARCHES:,} rules",
        "cluster",
        "PostgreSQL",
        "OpenSearch percolator",
        "sorted lists",
    )
    return markdown_table(heads, [(label, *_cells(values)) for label, values in rows.items()])


def _cells(values: list[float | None]) -> list[str]:
    least = min(filter(None, values))
    return ["" if one is None else f"**{rounded(one)}**" if one == least else rounded(one) for one in values]
