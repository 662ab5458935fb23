"""Write recorded benchmark results, and the table of unindexed conditions, into the manual.

    python -m benchmarks.reports.figures [--check]

A page marks each generated block with a pair of comments. `BLOCKS` defines their contents.
"""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Callable
from pathlib import Path

from benchmarks.matching import division
from benchmarks.peers import alternatives, busy_site, report, ticks
from benchmarks.peers.systems import CLUSTER, ENGINE
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.reports import paper_figures, readme_claims, releases, sizing
from benchmarks.reports.tables import NOT_MEASURED, Line, Table, markdown_table, provenance
from docgen.page import formatted
from pubsub_cluster.language.lint.unindexed import UNINDEXED
from pubsub_cluster.papers.common.measuring.record import ROOT, read

BLOCK = re.compile(r"<!-- figures ([a-z0-9-]+): [^>]*-->\n.*?<!-- /figures -->", re.DOTALL)
PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
# A cluster adds much the same to each workload, and the table of matchers has them all.
CLUSTER_WORKLOADS = ("SERVICE", "MARKETPLACE", "NEWS", "WEBHOOKS")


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
    return Table("systems", _module("papers.systems --keep"), labels)()


BLOCKS: dict[str, Callable[[], str]] = {
    "service-claim": readme_claims.service,
    "month-claim": readme_claims.month,
    "sizing-example": sizing.example,
    "division": lambda: sizing.division_table({name: f"{name}, µs" for name in division.DIVISIONS}),
    "coordinator-limit": lambda: sizing.division_table(
        {
            division.WORKERS: "workers, CPU µs per event",
            division.LOOP: "coordinator's loop, CPU µs per event",
            division.LIMIT: "estimated limit, events/s",
            division.FED: "estimated busy workers",
        }
    ),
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
    "spark-orders": Table(
        "spark_costs",
        _part("spark-costs"),
        {
            "matches": "matches",
            "changed rules": "`match`, with compiling the rules, CPU s",
            "unchanged rules": "`match` again in that process, with the same rules, CPU s",
            "Spark SQL": "Spark SQL, CPU s",
            "changed rules / Spark SQL": "with compiling, relative to Spark SQL",
            "unchanged rules / Spark SQL": "with the same rules, relative to Spark SQL",
        },
        is_part=True,
        shows=lambda line: line["workload"].endswith("order lines"),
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
        shows=lambda line: line["workload"].endswith("flights"),
    ),
    "live-drift": Table(
        "live_drift",
        _module("papers.live_drift --keep --plot docs/images/live-drift.svg"),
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
        _module("papers.delivery --keep"),
        {
            "9 modes: interested in an event, of receivers": "listeners interested in an event, %",
            "9 modes, 100 groups, from 50% on: messages, of unicast's": "messages, % of unicast",
            "9 modes, 100 groups, from 50% on: receipts wasted, of all": "receipts wasted, %",
            "9 modes, 1/8 as wide: interested in an event, of receivers": "narrow: listeners interested, %",
            "9 modes, 1/8 as wide, 100 groups, from 50% on: messages, of unicast's": "narrow: messages, %",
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
