"""Write recorded benchmark results into the manual.

    python -m pubsub_cluster.benchmarks.figures [--check]

A page marks each generated block with a pair of comments. `BLOCKS` defines their contents.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from pathlib import Path

from pubsub_cluster.benchmarks import paper_figures
from pubsub_cluster.benchmarks.peers import report
from pubsub_cluster.benchmarks.record import ROOT, read
from pubsub_cluster.benchmarks.tables import NOT_MEASURED, Line, Table, provenance

BLOCK = re.compile(r"<!-- figures ([a-z0-9-]+): [^>]*-->\n.*?<!-- /figures -->", re.DOTALL)
PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))


def _modules(*commands: str) -> list[str]:
    return [f"python -m pubsub_cluster.benchmarks.{command}" for command in commands]


def _as_named(*figures: str) -> dict[str, str]:
    return {figure: figure for figure in figures}


def _peers(table: Callable[[list[Line]], str]) -> str:
    lines = read(report.CSV)
    return f"{table(lines)}\n\n{provenance(lines, report.CSV, ['make peers'])}" if lines else NOT_MEASURED


def _systems() -> str:
    fastest_first = sorted(read("systems"), key=lambda line: -float(line["value"]))
    labels = {line["figure"]: f"`{line['figure']}`" for line in fastest_first}
    return Table("systems", _modules("systems --keep"), labels)()


BLOCKS: dict[str, Callable[[], str]] = {
    "peers-headline": lambda: _peers(report.headline),
    "peers": lambda: _peers(report.details),
    "engine": Table(
        "engine",
        _modules("suite"),
        {
            "kernel": "kernel, µs/event",
            "multiple of the floor": "kernel / floor",
            "time of scan / kernel": "scan / kernel",
            "matches": "matches/event",
            "index": "index, bytes/subscription",
            "build": "build, s",
        },
        run_per_row=True,
    ),
    "baselines": Table(
        "engine",
        _modules("suite"),
        {f"time of {name} / kernel": name for name in ("duckdb", "mokaccino")},
        run_per_row=True,
    ),
    "cluster": Table(
        "engine",
        _modules("suite"),
        {
            "cluster, columns": "column batches, events/s",
            "cluster, share of two kernels' rate": "throughput / two kernels'",
            "single events, sustained": "single events/s",
            "single events, p99 at 1,000/s": "p99 latency at 1,000 single events/s, µs",
            "memory of everything": "memory, bytes/subscription",
        },
    ),
    "main-job": Table(
        "main_job",
        _modules("main_job"),
        {
            "flights matched through the client, swaps included": "flights/s",
            "matches per flight": "matches per flight",
            "load, durable": "durable loading, alerts/s",
            "start to READY, kernels cached": "start with cached kernels, s",
        },
    ),
    "churn": Table(
        "churn",
        _modules("churn", "restart"),
        {
            "load from a file, durable and in a generation": "load from a file and index, s",
            "restart, first answer, killed right after the load": "crash recovery after loading, s",
            "restart, first answer, killed at rest": "crash recovery when idle, s",
            "single subscribe, p99 at half load": "subscribe p99, ms",
            "batch, longest at half load, during nothing": "slowest batch in steady state, ms",
            "batch, longest at half load, during a swap": "slowest batch during a layout swap, ms",
            "batch, longest at half load, during an epoch": "slowest batch during compaction, ms",
            "batch, longest at half load, during a replica more": "slowest batch while adding a replica, ms",
            "batch, longest at half load, during a shard more": "slowest batch while adding a shard, ms",
        },
    ),
    "backpressure": Table(
        "backpressure",
        _modules("backpressure --keep"),
        {
            "capacity": "capacity without changes, events/s",
            "changes without events": "changes/s without events",
            "change rate, with changes": "changes/s sustained beside events",
            "change rate, after a pause": "changes/s beside events, after a pause",
            **_as_named("changes in the slowest second"),
            **{
                f"batch {percentile}, {phase}": f"batch {percentile}, {phase}, ms"
                for percentile in ("p50", "p99")
                for phase in ("quiet", "with changes", "after a pause")
            },
            **_as_named("batch p99, with changes / quiet", "batch p99, after a pause / quiet"),
            "batch p99, resuming": "batch p99, resuming, ms",
        },
    ),
    "live-drift": Table(
        "live_drift",
        _modules("live_drift --keep"),
        {
            **_as_named(
                *(
                    f"after {drift}: {figure}"
                    for drift in ("schema drift", "skew")
                    for figure in ("live cluster", "fresh build", "frozen tuner", "live / fresh")
                )
            ),
        },
    ),
    "reclaim": Table(
        "reclaim",
        _modules("reclaim"),
        {
            f"memory after round {count} of inserting and removing all, grown by": f"after round {count}, %"
            for count in (1, 10)
        },
    ),
    "builds": Table(
        "builds",
        _modules("builds"),
        {
            f"build after {count:,} were replaced, whole": f"{count:,} subscriptions replaced, ms"
            for count in (100, 40_000)
        },
    ),
    "configuration": Table(
        "configuration",
        _modules("configuration_sample"),
        {
            "choosing tables, from a sample": "from a sample, s",
            "choosing tables, from all clauses": "from all clauses, s",
            "expected cost, tables of a sample / of all": "expected matching cost, sample / all",
        },
    ),
    "trees": Table(
        "trees",
        _modules(
            "trees --sizes 10000 100000 --only STOCK '1 x 0.001' '2 x 0.01' '4 x 0.01' '6 x 0.1' --keep"
        ),
        {
            "layout, time": "layout, µs/event",
            **{f"{tree}, time / layout's": f"{tree} / layout" for tree in ("S-tree", "Hilbert R-tree")},
        },
        run_per_row=True,
    ),
    "text-search": Table(
        "text_search",
        _modules("text_search"),
        {f"{name}, time a text": name for name in ("kernel", "pyahocorasick", "ahocorasick-rs", "hyperscan")},
        run_per_row=True,
    ),
    "shared-index": Table(
        "shared_index",
        _modules("shared_index --record"),
        {
            "SharedIndex.match": "`SharedIndex.match`, µs",
            "SharedIndex.match / Engine.match": "time / that of `Engine.match`",
            "private memory when empty": "private memory of an empty reader, MiB",
            "private memory per rule": "further private bytes per rule",
        },
    ),
    "sigma": Table(
        "sigma",
        _modules("sigma"),
        {
            "events, from the archives": "events/s",
            "time of sqlite / match, 2,390 events": "SQLite's time / ours, on 2,390 events",
            "time with 10 x the rules / with them": "slowdown with ten times the rules",
            "command, start to end": "whole command, s",
            "command, peak memory": "peak memory, MB",
        },
    ),
    "retained": Table(
        "retained",
        _modules("retained --live"),
        {
            "taken in, CPU of an event, JSON": "JSON, CPU µs/event",
            "memory of an event, JSON": "JSON, bytes/event",
            "taken in, CPU of an event, columns": "columns, CPU µs/event",
            "memory of an event, columns": "columns, bytes/event",
        },
    ),
    "delivery": Table(
        "delivery",
        _modules("delivery --keep"),
        {
            "9 modes: interested in an event, of receivers": "listeners interested in an event, %",
            "9 modes, 100 groups, by cost: messages, of unicast's": "messages, % of unicast",
            "9 modes, 100 groups, by cost: receipts wasted, of all": "receipts wasted, %",
            "9 modes, 100 groups: formed, CPU": "forming the groups, CPU s",
            "9 modes, 1/8 as wide: interested in an event, of receivers": "narrow: listeners interested, %",
            "9 modes, 1/8 as wide, 100 groups, by cost: messages, of unicast's": "narrow: messages, %",
        },
    ),
    "webhooks": Table(
        "webhooks",
        _modules("webhooks --keep"),
        {
            "bare loop": "a bare aiohttp loop, requests/s",
            "webhook": "one webhook queue, requests/s",
            "webhook / bare loop": "webhook / bare loop, %",
            "beside 100 dead targets / alone": "beside 100 dead targets / alone, %",
        },
    ),
    "fan-out": Table(
        "fan_out",
        _modules("fan_out --keep"),
        {
            f"2 processes: one event to the last receiver, {route}, {statistic}": f"{route}, {statistic}, ms"
            for route in ("ring", "pubsub", "unicast")
            for statistic in ("median", "p99")
        },
    ),
    "pipeline": Table(
        "pipeline",
        _modules("pipeline --work FOLDER --keep"),
        {
            "session start": "session start, s",
            "Parquet to Parquet, 5,000,000 events": "Parquet to Parquet, events/s",
            "Parquet to Parquet, share of bare engines": "the same, share of bare engines",
            "DataFrame to Parquet, 5,000,000 events": "DataFrame to Parquet, events/s",
            "layout file, bytes per subscription": "layout file, bytes/subscription",
        },
    ),
    "faults": Table(
        "faults",
        ["python tests/faults/run.py --faults 1000 --record"],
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
    "durable": Table(
        "faults_durable",
        ["python tests/faults/durable.py --kills 50,50 --record"],
        {
            **_as_named("coordinators killed", "receivers killed"),
            "notifications written down": "notifications received",
            **_as_named("notifications lost", "notifications repeated, with the same key"),
        },
    ),
    "queue-faults": Table(
        "faults_queues",
        ["python tests/faults/queue_faults.py --record"],
        _as_named(
            *(f"{kind}s killed" for kind in ("coordinator", "consumer", "worker", "tuner", "gateway")),
            "webhook senders killed",
            *(f"notifications {what}" for what in ("received", "lost", "repeated")),
            "guarantees violated",
        ),
    ),
    "overload": Table(
        "overload",
        ["python tests/faults/overload.py --record"],
        {
            "coordinator, largest growth": "coordinator's peak memory growth, MB",
            "coordinator after the peers left": "coordinator's memory afterwards, MB",
            "answer to a client that behaves, median": "median reply to a normal client, ms",
            "answer to a client that behaves, longest": "slowest reply to a normal client, ms",
        },
    ),
    "systems": _systems,
    **paper_figures.BLOCKS,
}


def rendered(page: Path) -> str:
    """Return a page's text with its blocks regenerated and their links made relative to it."""

    def block(found: re.Match[str]) -> str:
        body = BLOCKS[found[1]]().replace("](/", f"]({os.path.relpath(ROOT, page.parent)}/")
        return f"<!-- figures {found[1]}: generated by make docs, do not edit -->\n{body}\n<!-- /figures -->"

    return BLOCK.sub(block, page.read_text())


def main() -> int:
    """Rewrite stale pages, or with ``--check`` list them; return the exit code."""
    check = "--check" in sys.argv[1:]
    stale = {page: text for page in PAGES if (text := rendered(page)) != page.read_text()}
    for page, text in stale.items():
        if check:
            sys.stderr.write(f"{page.relative_to(ROOT)} is stale: run `make docs`\n")
        else:
            page.write_text(text)
    return 1 if stale and check else 0


if __name__ == "__main__":
    raise SystemExit(main())
