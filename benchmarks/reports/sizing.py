"""The formulas of docs/operations/sizing.md, and its example from recorded results."""

import math
from collections.abc import Mapping

from benchmarks.peers import report
from benchmarks.reports.tables import NOT_MEASURED
from pubsub_cluster.papers.common.measuring.record import read, rounded

SEARCHES, DAYS = 1_000_000, 30
# `routing_bytes_max` is half of the memory, and the disk also holds a scrub's copy and two full backups.
PEAK_FACTOR, ROUTING_FACTOR, DISK_FACTOR = 1.25, 2, 4
MATCH_BYTES, KEY_BYTES = 11, 70
BOTTLENECK_SHARE = 0.8
# The example's load.
BUSY_EVENTS_PER_S, KEYS_PER_DAY, MATCHES_PER_DAY = 200, 90_000, 4_000_000
STATE_MIB = round(DAYS * (MATCH_BYTES * MATCHES_PER_DAY + KEY_BYTES * KEYS_PER_DAY) / 2**20)


def shown_figures() -> dict[str, float]:
    """Return the marketplace's figures as its tables show them, so that a reader can repeat the sums."""
    lines = report.lines_of(read("service"), "marketplace", SEARCHES)
    return {line["figure"]: float(rounded(float(line["value"])).replace(",", "")) for line in lines}


def needs_mib(shown: Mapping[str, float]) -> tuple[float, float]:
    """Return the memory and the disk to provide for a cluster with one worker."""
    memory = ROUTING_FACTOR * (PEAK_FACTOR * shown["peak memory"] + shown["peak /dev/shm"])
    return memory, DISK_FACTOR * (shown["peak disk"] + STATE_MIB)


def gib(mib: float) -> int:
    """Round up to whole GiB."""
    return math.ceil(mib / 1024)


def example() -> str:
    """Return the formulas, filled in with the marketplace's figures."""
    if not (shown := shown_figures()):
        return NOT_MEASURED
    event_us = shown["workers' CPU per batched event"]
    notification_us = shown["coordinator's CPU per notification"]
    per_event = shown["matches per event"]
    matching = round(BUSY_EVENTS_PER_S * event_us / 1e6, 2)
    coordinator = round(BUSY_EVENTS_PER_S * per_event * notification_us / 1e6, 2)
    cores = matching + coordinator + 1
    events_per_s_max = BOTTLENECK_SHARE * 1e6 / (per_event * notification_us)
    peak, shared, stored = (shown[f"peak {what}"] for what in ("memory", "/dev/shm", "disk"))
    memory, disk = needs_mib(shown)
    return (
        f"A marketplace has {SEARCHES:,} saved searches, one worker, and one queue that keeps its keys for "
        f"{DAYS} days. A day brings {KEYS_PER_DAY:,} listings and {MATCHES_PER_DAY:,} notifications, and the "
        f"busiest time {BUSY_EVENTS_PER_S} listings a second. The mailer keeps up.\n\n"
        "```text\n"
        f"matching    = {BUSY_EVENTS_PER_S} x {event_us:g} µs = {matching:.2f}\n"
        f"coordinator = {BUSY_EVENTS_PER_S} x {per_event:g} x {notification_us:g} µs = {coordinator:.2f}\n"
        f"cores       = {matching:.2f} + {coordinator:.2f} + 1 = {cores:.2f}\n\n"
        f"memory      = {ROUTING_FACTOR} x ({PEAK_FACTOR} x {peak:,.0f} + {shared:,.0f}) "
        f"= {memory:,.0f} MiB\n"
        f"alert state = {DAYS} x ({MATCH_BYTES} x {MATCHES_PER_DAY:,} + {KEY_BYTES} x {KEYS_PER_DAY:,}) "
        f"bytes = {STATE_MIB:,} MiB\n"
        f"disk        = {DISK_FACTOR} x ({stored:,.0f} + {STATE_MIB:,}) = {disk:,.0f} MiB\n"
        "```\n\n"
        f"So provide **{math.ceil(cores)} cores, {gib(memory)} GiB of memory and {gib(disk)} GiB of disk**. "
        f"The coordinator's share reaches {BOTTLENECK_SHARE} at about {round(events_per_s_max, -1):,.0f} "
        "listings a second."
    )
