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

from benchmarks import paper_figures
from benchmarks.peers import churn, report, services
from benchmarks.tables import NOT_MEASURED, Table, markdown_table, provenance
from pubsub_cluster.benchmarks.record import ROOT, read
from pubsub_cluster.language.lint.unindexed import UNINDEXED

BLOCK = re.compile(r"<!-- figures ([a-z0-9-]+): [^>]*-->\n.*?<!-- /figures -->", re.DOTALL)
PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))


def _part(name: str) -> str:
    return f"make figures PARTS={name}"


def _module(command: str) -> str:
    return f"python -m pubsub_cluster.benchmarks.{command}"


def _peers_headline() -> str:
    lines = read(report.CSV)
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
    "service": Table(
        "service",
        _part("service"),
        {
            "matches per event": "matches per event",
            "steady: delay p50": "median delay of a notification, ms",
            "steady: delay p99": "p99 delay, ms",
            "edited: delay p99": "p99 delay with edits, ms",
            "rebuilt: delay max": "longest delay with edits and a rebuild, ms",
            "rebuilt: bare sync max": "meanwhile, longest disk sync outside the cluster, ms",
            "rebuilt: longest turn": "meanwhile, longest turn of the coordinator, ms",
            "edited: edit p99": "p99 time of an edit, ms",
            "workers' CPU per batched event": "matching in batches, CPU µs per event",
            "coordinator's CPU per notification": "coordinator, CPU µs per notification",
            "workers' and tuner's CPU, edited / steady": "CPU of worker and tuner, with edits / without",
            "workers' CPU, trickle / steady": "CPU of the worker, `trickle` / `steady`",
            "loading": "loading and indexing, s",
            "loading, CPU of all processes": "the same in CPU s, with the client",
            "peak memory above empty": "peak memory above an empty cluster, bytes per rule",
            "worker's private memory / empty": "a worker's private memory / that of an empty one",
            "restart": "restart to the first answer, s",
            **{f"{one}: builds": f"builds in `{one}`" for one in ("steady", "trickle", "edited", "rebuilt")},
            "planned time of a phase": "length of a phase, s",
        },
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
            "longest wait, usual size": "longest wait at the usual size, ms",
            "longest wait, ten times the size": "at ten times the size, ms",
            "longest wait, ten times the size / usual": "ratio",
            "longest bare sync, ten times the size": "longest disk sync outside the cluster at that size, ms",
            "coordinator's extra memory, ten times the size": "coordinator's extra memory there, MiB",
        },
        run_per_row=True,
    ),
    "neighbours": Table(
        "neighbours",
        _part("neighbours"),
        _as_named("beside a named tenant / alone", "beside the default tenant / alone"),
        run_per_row=True,
    ),
    "peers-claim": lambda: report.claim(read(report.CSV)),
    "peers-headline": _peers_headline,
    "matching": Table(
        "peers",
        "make peers",
        {
            "engine, batch": "`Engine`, batched, µs",
            "engine, single": "`Engine`, single, µs",
            "cluster, batch": "cluster, batched, µs",
            "cluster, single": "cluster, single, µs",
        },
        run_per_row=True,
    ),
    "peers": Table(
        "peers",
        "make peers",
        {
            "event-ruler / engine, batch": "batched speed-up",
            "engine / event-ruler, single": "single event, time ratio",
            "engine / event-ruler, change": "subscribe then match, time ratio",
            "engine / event-ruler, load": "loading speed-up",
        },
        run_per_row=True,
    ),
    "single-ratio": Table(
        "peers", "make peers", {report.SINGLE_RATIO: "single / batched"}, run_per_row=True, is_part=True
    ),
    "lucene": Table(
        "peers",
        "make peers",
        {
            "lucene-monitor / engine, batch": "batched speed-up",
            "engine / lucene-monitor, single": "single event, time ratio",
            "engine / lucene-monitor, change": "subscribe then match, time ratio",
            "engine / lucene-monitor, load": "loading speed-up",
        },
        run_per_row=True,
        is_part=True,
    ),
    "regex": Table(
        "peers",
        "make peers PEERS_FLAGS='--keep AGENTS AGENTS-SHORT'",
        {
            "re2-filter, batch": "`re2.Filter`, µs per event",
            "engine / re2-filter, batch": "`Engine` batched / `re2.Filter`",
            "engine / re2-filter, single": "`Engine` single / `re2.Filter`",
            "re2-filter, load": "`re2.Filter`, patterns loaded/s",
            "hyperscan, rules loaded": "patterns that Hyperscan accepts",
            "hyperscan, batch": "Hyperscan on those, µs per event",
            "engine / hyperscan, batch": "`Engine` batched, on all patterns / Hyperscan",
            "hyperscan, load": "Hyperscan, patterns loaded/s",
        },
        is_part=True,
    ),
    "nats": _nats,
    "engine-churn": Table(
        "peers",
        "make peers",
        {
            churn.LONGEST: "longest call, ms",
            churn.TAIL: "p99.9 of all calls, ms",
            churn.GENERATIONS: "indexes built meanwhile",
        },
        is_part=True,
    ),
    "engine-load": Table(
        "peers",
        "make peers",
        {
            churn.SUBSCRIBED: "`subscribe_many` and the first match, s",
            churn.LOADED: "`Engine.load` and the first match, s",
            churn.READY_RATIO: "time ratio",
            churn.LOAD_RATIO: "time ratio without the first match",
        },
        is_part=True,
    ),
    "loading": Table(
        "peers",
        "make peers",
        {
            "engine, load": "`Engine`, rules/s",
            "engine, memory": "`Engine`, MiB",
            "cluster, load": "cluster, rules/s",
            "cluster, memory": "cluster, MiB",
        },
        run_per_row=True,
    ),
    "loading-kinds": Table(
        "loading",
        _part("loading"),
        {
            "text, with": "text form, CPU µs per rule",
            "text, with / without": "relative to a similar plain rule",
            "JSON, with": "JSON form, CPU µs per rule",
            "JSON, with / without": "relative to a similar plain rule",
        },
        run_per_row=True,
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
    "send": Table(
        "send",
        _part("send"),
        {
            "send, all processes": "`send`, CPU µs per event",
            "send, all processes / Engine.match": "relative to `Engine.match`",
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
    "apply": Table(
        "rule_sets",
        _part("rule-sets"),
        {
            "read": "reading the file, s",
            "read and apply / read": "reading and applying 100 changes, relative to that",
            "first apply": "first apply, s",
            "p99, quiet": "a publisher's p99 alone, µs",
            "p99 while applying / quiet": "its p99 beside repeated applies, relative to that",
        },
    ),
    "owner-listing": Table(
        "rule_sets",
        _part("rule-sets"),
        {
            f"an owner's {count} rules": f"listing an owner's {count} rules, ms"
            for count in ("10", "100", "1,000")
        },
    ),
    "words": Table(
        "words",
        _part("words"),
        {
            "plain": "plain, CPU µs per event",
            "stemmed": "stemmed, CPU µs per event",
            "stemmed / plain": "time ratio",
            "plain, matches per event": "plain, matches per event",
            "stemmed, matches per event": "stemmed, matches per event",
        },
    ),
    "searches": Table(
        "searches",
        _part("searches"),
        {
            **{one: f"{one}, CPU µs per event" for one in ("words", "beginnings", "phrases", "nearness")},
            **_as_named("beginnings / words", "nearness / phrases"),
            **{f"{one} / Lucene, {one}": f"{one} / Lucene Monitor" for one in ("beginnings", "nearness")},
            **_as_named(*(f"{one}, matches per event" for one in ("beginnings", "phrases", "nearness"))),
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
            "transform / Spark SQL": "`transform(match)` / Spark SQL",
            "transform / DuckDB": "`transform(match)` / DuckDB",
            "write_result / plain write": "`match_files`: with `write_result` / with a plain write",
        },
        is_part=True,
    ),
    "spark-build": Table(
        "spark_costs",
        _part("spark-costs"),
        {"200 partitions": "`build`, 200 shuffle partitions, CPU s", "200 partitions / 2": "relative to 2"},
        is_part=True,
    ),
    "spark-command": Table(
        "spark_costs",
        _part("spark-costs"),
        {
            "build": "`pipeline build`, CPU s",
            "build / default JVM": "`build`, relative to Java's default options",
            "match": "`pipeline match`, CPU s",
            "match / default JVM": "`match`, relative to Java's default options",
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
    "restart": Table(
        "restart",
        _part("restart"),
        {
            "load from a file, durable and in a generation": "`load` from a file, and indexing, s",
            "restart, first answer, killed right after the load": "restart after a crash, just loaded, s",
            "restart, first answer, killed at rest": "restart after a crash when idle, s",
            "restart, first answer, stopped at rest": "restart after a clean stop, s",
        },
    ),
    "first-use": Table(
        "first_use",
        _part("first-use"),
        {
            "cold, wall": "empty cache, s",
            "warm, wall": "full cache, s",
            "cold / warm, wall": "empty / full",
            "cold / warm": "empty / full, in CPU time",
        },
    ),
    "fan-out": Table(
        "fan_out",
        _part("fan-out"),
        {
            f"2 processes: one event to the last receiver, {route}, {statistic}": f"{route}, {statistic}, ms"
            for route in ("ring", "unicast")
            for statistic in ("median", "p99")
        },
    ),
    "queues": Table(
        "queues",
        _part("queues"),
        {
            "per notification": "CPU µs per notification",
            "memory while draining": "memory, MiB",
            "disk": "disk, MiB",
        },
        run_per_row=True,
    ),
    "keyed-queues": Table(
        "keyed_queues",
        _part("keyed-queues"),
        {
            "plain": "plain queue, CPU µs per event",
            "keyed / plain, all news": "keyed / plain, if every match is news",
            "keyed / plain, no news": "keyed / plain, if none is",
            "restart": "restart of the coordinator, CPU s",
            "memory": "memory, bytes per pair",
            "clearing / keyed": "with `clear_when` and `notify_cleared` / keyed",
        },
        is_part=True,
    ),
    "quota": Table(
        "queues",
        _part("quota"),
        {
            "without a quota": "without a quota, µs",
            "with quotas": "with quotas, µs",
            "with quotas / without": "time ratio",
        },
        is_part=True,
    ),
    "webhooks": Table(
        "webhooks",
        _part("webhooks"),
        {
            "webhook": "one webhook queue, requests/s",
            "webhook / bare loop": "relative to a bare aiohttp loop, %",
            "beside 100 dead targets / alone": "beside 100 dead targets, relative to alone, %",
        },
    ),
    "webhook-delay": Table(
        "webhook_delay",
        _part("webhook-delay"),
        {
            "delay without bad ones": "mean delay without bad ones, ms",
            "delay beside 1 % bad ones": "beside 1 % bad ones, ms",
            "beside / without": "ratio",
        },
        run_per_row=True,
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
    "durable": Table(
        "faults_durable",
        "python tests/faults/durable.py --kills 50,50 --record",
        {
            **_as_named("coordinators killed", "receivers killed"),
            "notifications written down": "notifications received",
            **_as_named("notifications lost", "notifications repeated, with the same key"),
        },
    ),
    "queue-faults": Table(
        "faults_queues",
        "python tests/faults/queue_faults.py --faults 120 --record",
        _as_named(
            *(f"{kind}s killed" for kind in ("coordinator", "consumer", "worker", "tuner", "gateway")),
            "webhook senders killed",
            *(f"notifications {what}" for what in ("received", "lost", "repeated")),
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
