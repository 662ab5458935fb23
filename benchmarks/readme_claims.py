"""The README's sentences on speed and size, from recorded results."""

from __future__ import annotations

import math

from benchmarks.peers import report
from benchmarks.peers.systems import ENGINE, LUCENE
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.tables import NOT_MEASURED, Line
from pubsub_cluster.benchmarks.record import read, rounded

CLAIMED_SEARCHES, DAYS = 1_000_000, 30
# As "Sizing" in docs/operations/deploy.md advises, with the `routing_bytes_max` of the Kubernetes manifest.
MEMORY_FACTOR, ROUTING_MIB, DISK_FACTOR = 1.25, 1024, 2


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
        f"Each second, {edits} of them are edited while {events} listings cause {notifications} durable "
        f"notifications, and 99 % of those arrive within **{math.ceil(value['edited: delay p99'])} ms** "
        "in the median run of a simulated marketplace."
    )


def news() -> str:
    """Return the time per real article."""
    size = WORKLOADS["NEWS"].rules
    lines = report.lines_of(read(report.CSV), "NEWS", size)
    if not (value := _values(lines)):
        return NOT_MEASURED
    return (
        f"Against {size:,} searches, a real news article in a batch takes the library "
        f"**{rounded(value[f'{ENGINE}, batch'])} µs** once its words are known. "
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
        f"**{math.ceil((MEMORY_FACTOR * memory + shared + ROUTING_MIB) / 1024)} GiB of memory and "
        f"{math.ceil(DISK_FACTOR * disk / 1024)} GiB of disk**. With that month's alerts remembered, "
        f"the highest rate in batches was **{rounded(aged['rate of old batches'])} listings and "
        f"{rounded(aged['notifications of old batches'])} notifications a second**, "
        f"sustained for {aged['old batches: time']:.0f} s."
    )
