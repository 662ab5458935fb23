"""Write recorded benchmark results, and the table of unindexed conditions, into the manual.

    python -m benchmarks.figures [--check]

A page marks each generated block with a pair of comments. `BLOCKS` defines their contents.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from pathlib import Path

from benchmarks import paper_figures, readme_claims, releases, sizing
from benchmarks.peers import alternatives, busy_site, churn, report, services, ticks
from benchmarks.peers.systems import CLUSTER, ENGINE
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.tables import NOT_MEASURED, Line, Table, markdown_table, provenance
from docgen.page import formatted
from pubsub_cluster.benchmarks.record import ROOT, read
from pubsub_cluster.language.lint.unindexed import UNINDEXED

BLOCK = re.compile(r"<!-- figures ([a-z0-9-]+): [^>]*-->\n.*?<!-- /figures -->", re.DOTALL)
PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
# A cluster adds much the same to each workload, and the table of matchers has them all.
CLUSTER_WORKLOADS = ("SERVICE", "NESTED", "MARKETPLACE", "NEWS", "WEBHOOKS")


def _part(name: str) -> str:
    return f"make figures PARTS={name}"


def _module(command: str) -> str:
    return f"python -m benchmarks.{command}"


def _costs_of(system: str) -> dict[str, str]:
    return {f"{system}, {one}": report.COLUMNS[one] for one in ("batch", "single", "load", "memory")}


def _peers_headline() -> str:
    lines = report.headline_lines(read(report.CSV))
    return (
        f"{report.headline(lines)}\n\n{provenance(lines, report.CSV, 'make peers')}"
        if lines
        else NOT_MEASURED
    )


def _nats() -> str:
    lines = report.lines_of(read(report.CSV), services.NAME, services.RULES)
    return (
        f"{report.services_table(lines)}\n\n{provenance(lines, report.CSV, 'make peers')}"
        if lines
        else NOT_MEASURED
    )


def _peers_part(name: str, labels: dict[str, str]) -> Callable[[], str]:
    """Return a table of those figures that are recorded, which depends on the servers that have run."""

    def shows(line: Line) -> bool:
        return line["workload"].startswith(f"{name} ")

    def table() -> str:
        recorded = {line["figure"] for line in read(report.CSV) if shows(line)}
        known = {figure: label for figure, label in labels.items() if figure in recorded}
        return Table(report.CSV, "make peers", known, run_per_row=True, is_part=True, shows=shows)()

    return table


def _unindexed() -> str:
    rows = [(one.name, f"`` {one.example} ``", one.reason, one.remedy) for one in UNINDEXED]
    return markdown_table(("Condition", "Example", "Reason", "Remedy"), rows)


def _as_named(*figures: str) -> dict[str, str]:
    return {figure: figure for figure in figures}


def _systems() -> str:
    fastest_first = sorted(read("systems"), key=lambda line: -float(line["value"]))
    labels = {line["figure"]: f"`{line['figure']}`" for line in fastest_first}
    return Table("systems", _module("systems --keep"), labels)()


BLOCKS: dict[str, Callable[[], str]] = {
    "service-claim": readme_claims.service,
    "month-claim": readme_claims.month,
    "sizing-example": sizing.example,
    "month": Table(
        "service",
        _part("month"),
        {
            "saved again: pairs": "remembered alerts",
            "aged site's peak memory": "peak memory, MiB",
            "aged site's peak /dev/shm": "peak `/dev/shm`, MiB",
            "aged site's peak disk": "peak disk, MiB",
            "rate of first batches": "new site, first batches after a restart, events/s",
            "rate of batches": "new site, batches, events/s",
            "rate of singles": "new site, single events/s",
            "rate of old batches": "aged site, batches, events/s",
            "notifications of old batches": "their notifications/s",
            "old batches: time": "sustained for, s",
            "restart with pairs: time": "restart of the aged site, s",
        },
        is_part=True,
    ),
    "service": Table(
        "service",
        _part("service"),
        {
            "peak memory above empty": "peak memory above an empty cluster, bytes per rule",
            "workers' CPU per batched event": "matching in batches, CPU µs per event",
            "matches per event": "notifications per event",
            "coordinator's CPU per notification": "coordinator, CPU µs per notification",
            "edited: delay p50": "median delay, ms",
            "edited: delay p99": "p99 delay, ms",
            "edited: edit p99": "p99 time of an edit, ms",
            "rebuilt: delay max": "longest delay during a rebuild, ms",
            "rebuilt: bare sync max": "meanwhile, longest disk sync outside the cluster, ms",
        },
        run_per_row=True,
    ),
    "sizing": Table(
        "service",
        _part("service"),
        {
            "peak memory": "peak memory, MiB",
            "peak /dev/shm": "peak `/dev/shm`, MiB",
            "worker's private memory": "a worker's private memory, MiB",
            "peak disk": "disk, MiB",
            "loading": "loading and indexing, s",
            "restart": "restart, s",
        },
        run_per_row=True,
    ),
    "bystander": Table(
        "bystander",
        _part("bystander"),
        {
            "longest wait, ten times the size": "longest wait, ms",
            "longest bare sync, ten times the size": "longest disk sync outside the cluster, ms",
            "coordinator's extra memory, ten times the size": "coordinator's extra memory, MiB",
        },
        run_per_row=True,
    ),
    "maintenance": Table(
        "maintenance",
        _part("maintenance"),
        {
            "time, ten times the size": "time, s",
            "longest wait, ten times the size": "a publisher's longest wait, ms",
            "longest bare sync, ten times the size": "longest disk sync outside the cluster, ms",
        },
        run_per_row=True,
    ),
    "alternatives-claim": readme_claims.alternatives_table,
    "news-claim": readme_claims.news,
    "peers-claim": lambda: report.claim(read(report.CSV)),
    "peers-headline": _peers_headline,
    "peers-losses": lambda: report.losses(read(report.CSV)),
    "cluster-costs": Table(
        "peers",
        "make peers",
        _costs_of(CLUSTER),
        run_per_row=True,
        shows=lambda line: line["workload"] in CLUSTER_WORKLOADS,
    ),
    "large-engine": Table(
        "peers",
        "make peers",
        _costs_of(ENGINE),
        run_per_row=True,
        is_part=True,
        shows=lambda line: int(line["subscriptions"]) > WORKLOADS[line["workload"]].rules,
    ),
    "nats": _nats,
    "saved-searches": _peers_part(
        alternatives.NAME,
        {
            **{kind: f"{kind}, µs" for kind in alternatives.KINDS},
            alternatives.LOADING: "loading, s",
            alternatives.MEMORY: "memory, MiB",
        },
    ),
    "busy-site": _peers_part(
        busy_site.NAME,
        {
            busy_site.CPU: "µs per listing",
            busy_site.RATIO: "relative to PostgreSQL",
            busy_site.RATE: "listings a second reached",
            busy_site.DELAY: "median delay, ms",
            busy_site.SLOW_DELAY: "p99 delay, ms",
        },
    ),
    "ticks": _peers_part(
        ticks.NAME,
        {
            ticks.CLUSTER: "cluster, µs per tick",
            ticks.PLAIN: "sorted lists, µs per tick",
            ticks.RATE: "cluster, ticks a second",
            ticks.MATCHES: "matches per tick",
        },
    ),
    "engine-churn": Table(
        "peers",
        "make peers",
        {
            churn.SUBSCRIBED: "`subscribe_many` and the first match, s",
            churn.LOADED: "`Engine.load` and the first match, s",
            churn.LONGEST: "longest call while rules change, ms",
            churn.TAIL: "p99.9 of those calls, ms",
        },
        is_part=True,
    ),
    "first-apply": Table(
        "loading",
        _part("loading"),
        {
            "the applying process": "the whole `apply`, ms",
            "longest wait of a publisher": "longest wait of a publisher, ms",
            "longest wait of a subscriber": "longest wait of a subscriber, ms",
            "longest wait for the status": "longest wait for `status`, ms",
        },
    ),
    "cluster": Table(
        "engine",
        _part("cluster"),
        {
            "cluster, columns": "column batches, events/s",
            "single events, sustained": "single events/s",
            "single events, p50 at 1,000/s": "median latency at 1,000 single events/s, µs",
            "single events, p99 at 1,000/s": "p99 latency, µs",
            "memory of everything": "memory, bytes/subscription",
        },
    ),
    "shared-index": Table(
        "shared_index",
        _part("shared-index"),
        {
            "SharedIndex.match": "`SharedIndex.match`, CPU µs",
            "SharedIndex.match / Engine.match": "relative to `Engine.match`",
            "private memory when empty": "private memory of an empty reader, MiB",
            "private memory per rule": "further private bytes per rule",
        },
    ),
    "http": Table(
        "http_gateway",
        _part("http"),
        {
            "HTTP": "HTTP, events/s",
            "HTTP / ZeroMQ": "relative to the Python client, %",
            "gateway CPU per batch": "gateway, CPU ms per batch",
        },
    ),
    "pipeline": Table(
        "pipeline",
        _part("spark"),
        {
            "session start": "session start, s",
            "Parquet to Parquet, 5,000,000 events": "Parquet to Parquet, events/s",
            "DataFrame to Parquet, 5,000,000 events": "DataFrame to Parquet, events/s",
            "layout file, bytes per subscription": "layout file, bytes/subscription",
        },
    ),
    "spark-joins": Table(
        "spark_costs",
        _part("spark-costs"),
        {
            "matches": "matches",
            "transform": "`transform(match)` and a plain write, CPU s",
            "write_result": "`match_files` and `write_result`, CPU s",
            "Spark SQL": "Spark SQL, CPU s",
            "DuckDB": "DuckDB, CPU s",
        },
        is_part=True,
    ),
    "sigma": Table(
        "sigma",
        _part("sigma"),
        {
            "events, from the archives": "events/s",
            "command, start to end": "whole command, s",
            "command, peak memory": "peak memory, MB",
        },
    ),
    "backpressure": Table(
        "backpressure",
        _part("changes"),
        {
            "changes without events": "changes/s without events",
            "change rate, with changes": "changes/s beside events",
            "batch p99, quiet": "batch p99 without changes, ms",
            "batch p99, with changes": "batch p99 with changes, ms",
        },
    ),
    "queues": Table(
        "queues",
        _part("queues"),
        {
            "per notification": "CPU µs per notification",
            "memory while empty": "memory of empty queues, MiB",
            "memory while draining": "memory, MiB",
            "disk": "disk, MiB",
        },
        shows=lambda line: line["workload"] != "owners",
        run_per_row=True,
    ),
    "keyed-queues": Table(
        "keyed_queues",
        _part("keyed-queues"),
        {
            "plain": "plain queue, CPU µs per event",
            "keyed / plain, all news": "keyed / plain, if every match is new",
            "keyed / plain, no news": "keyed / plain, if none is",
            "disk": "disk, bytes per alert",
            "one starts to match": "an event that changes one of the key's alerts, CPU ms",
            "clearing / keyed": "with `clear_when` and `notify_cleared` / keyed",
        },
        shows=lambda line: int(line["subscriptions"]) >= 1_000_000,
        is_list=True,
        is_part=True,
    ),
    "spark-streams": Table(
        "spark_streams",
        _part("spark-streams"),
        {
            "no edit": "a micro-batch of 2,000 listings, CPU s",
            "20 edits / none": "after 20 edits, relative to none",
            "keyed": "CPU µs per listing",
            "keyed / dropDuplicates": "relative to matching and `dropDuplicates`",
            "keyed, ten times the keys": "5,000,000 remembered keys, relative to 500,000",
            "alerts": "alerts per listing",
            "layout": "layout file, bytes per search",
            "small keyed": "a keyed micro-batch, CPU s",
            "keyed / plain": "relative to one without a key",
        },
        is_list=True,
    ),
    "timed-alarms": Table(
        "timed_alarms",
        _part("timed-alarms"),
        {
            "neither": "with neither, CPU µs per event",
            "hold_s / neither": "with `hold_s`, relative to neither",
            "order_by / neither": "with `order_by`, relative to neither",
            "event_time / both": "`event_time`, relative to only `hold_s` and `order_by`",
            "silence_s": "with `silence_s`, CPU µs per event",
            "silence_s / order_by": "relative to a queue with `order_by`",
        },
        is_list=True,
    ),
    "webhooks": Table(
        "webhooks",
        _part("webhooks"),
        {
            "webhook": "one webhook queue, requests/s",
        },
    ),
    "live-drift": Table(
        "live_drift",
        _module("live_drift --keep --plot docs/images/live-drift.svg"),
        _as_named(
            *(
                f"after {drift}: {figure}"
                for drift in ("schema drift", "skew")
                for figure in ("live cluster", "fresh build", "frozen tuner", "live / fresh")
            )
        ),
    ),
    "delivery": Table(
        "delivery",
        _module("delivery --keep"),
        {
            "9 modes: interested in an event, of receivers": "listeners interested in an event, %",
            "9 modes, 100 groups, by cost: messages, of unicast's": "messages, % of unicast",
            "9 modes, 100 groups, by cost: receipts wasted, of all": "receipts wasted, %",
            "9 modes, 1/8 as wide: interested in an event, of receivers": "narrow: listeners interested, %",
            "9 modes, 1/8 as wide, 100 groups, by cost: messages, of unicast's": "narrow: messages, %",
        },
    ),
    "faults": Table(
        "faults",
        "python tests/faults/run.py --faults 1000 --record",
        {
            **_as_named(
                "faults",
                "workers killed",
                "coordinators killed",
                "TCP resets",
                "TCP stalls",
                "TCP black holes",
                "processes paused",
                "frozen processes replaced",
                "volumes filled",
                "CPU contentions",
                "changes acknowledged",
                "durable notifications",
                "live notifications lost and reported",
            ),
            "events judged": "events checked",
            "batches refused after two deaths": "batches refused as poison",
            "broken promises": "guarantees violated",
        },
    ),
    "queue-faults": Table(
        "faults_queues",
        "python tests/faults/queue_faults.py --faults 120 --record",
        _as_named(
            *(f"{kind}s killed" for kind in ("coordinator", "consumer", "worker", "tuner", "gateway")),
            "webhook senders killed",
            *(f"notifications {what}" for what in ("received", "lost", "repeated")),
            "alarms matched",
            "alarms cleared",
            "guarantees violated",
        ),
    ),
    "overload": Table(
        "overload",
        "python tests/faults/overload.py --record",
        {
            "coordinator, largest growth": "coordinator's peak memory growth, MB",
            "coordinator after the peers left": "coordinator's memory afterwards, MB",
            "answer to a client that behaves, median": "median reply to a normal client, ms",
            "answer to a client that behaves, longest": "slowest reply to a normal client, ms",
        },
    ),
    "systems": _systems,
    "unindexed": _unindexed,
    **paper_figures.BLOCKS,
}


def rendered(page: Path) -> str:
    """Return a page's text with its blocks regenerated and their links made relative to it."""

    def block(found: re.Match[str]) -> str:
        body = BLOCKS[found[1]]().replace("](/", f"]({os.path.relpath(ROOT, page.parent)}/")
        body = f"\n{formatted(body)}"
        return f"<!-- figures {found[1]}: generated by make docs, do not edit -->\n{body}\n<!-- /figures -->"

    return BLOCK.sub(block, page.read_text())


def main() -> int:
    """Rewrite stale pages, or with ``--check`` list them; return the exit code."""
    check = "--check" in sys.argv[1:]
    if not check:
        releases.update()
    stale = {page: text for page in PAGES if (text := rendered(page)) != page.read_text()}
    for page, text in stale.items():
        if check:
            sys.stderr.write(f"{page.relative_to(ROOT)} is stale: run `make docs`\n")
        else:
            page.write_text(text)
    return 1 if stale and check else 0


if __name__ == "__main__":
    raise SystemExit(main())
