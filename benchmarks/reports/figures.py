"""Write recorded benchmark results into the manual.

    python -m benchmarks.reports.figures [--check]

A page marks each generated block with a pair of comments. `BLOCKS` defines their contents.
"""

import os
import re
import sys
from collections.abc import Callable
from pathlib import Path

from benchmarks.peers import alternatives, busy_site, report, ticks
from benchmarks.peers.systems import CLUSTER, ENGINE
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.reports import paper_figures, readme_claims, releases, sizing
from benchmarks.reports.tables import NOT_MEASURED, Line, Table, cell, markdown_table, provenance
from docgen.page import formatted
from pubsub_cluster.papers.common.measuring.record import ROOT, read

BLOCK = re.compile(r"<!-- figures ([a-z0-9-]+): [^>]*-->\n.*?<!-- /figures -->", re.DOTALL)
PAGES = (ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md")))
# A cluster adds much the same to each workload, and the table of matchers has them all.
CLUSTER_WORKLOADS = ("SERVICE", "MARKETPLACE", "NEWS", "WEBHOOKS")
FIRST_RUNS = {
    "Engine, 2,000 rules on 10,000": "a script with an `Engine`",
    "Cluster, 2,000 rules on 10,000": "a script with a `Cluster`",
    "match, 2,000 rules on 10,000": "the command `match`",
}


def _part(name: str) -> str:
    return f"make figures PARTS={name}"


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


def _first_run() -> str:
    """Return the time by the clock of short programs, with an empty kernel cache and a full one."""
    lines = read("breadth")
    wall = {(line["workload"], line["figure"]): cell(line) for line in lines}
    rows = [
        (label, wall["cold", f"{name}, wall"], wall["start", f"{name}, wall"])
        for name, label in FIRST_RUNS.items()
        if lines
    ]
    table = markdown_table(("program", "empty cache, s", "full cache, s"), rows)
    return f"{table}\n\n{provenance(lines, 'breadth', _part('first-run'))}"


BLOCKS: dict[str, Callable[[], str]] = {
    "service-claim": readme_claims.service,
    "size-claim": readme_claims.size,
    "sizing-example": sizing.example,
    "first-run": _first_run,
    "service": Table(
        "service",
        _part("service"),
        {
            "workers' CPU per batched event": "matching in batches, CPU µs per event",
            "matches per event": "notifications per event",
            "coordinator's CPU per notification": "coordinator, CPU µs per notification",
            "edited: delay p50": "median delay, ms",
            "edited: delay p99": "p99 delay, ms",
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
    "alternatives-claim": readme_claims.comparisons,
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
            ticks.USUAL.cost: "CPU µs per tick",
            **{way.ratio: f"relative to the lists, {way.name}" for way in ticks.WAYS},
            ticks.RATE: "ticks a second reached",
            ticks.SLOW_DELAY: "p99 delay, ms",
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
    "spark-backtest": Table(
        "spark_costs",
        _part("spark-costs"),
        {
            "alerts": "alerts",
            "backtest": "`match`, CPU s",
            "pandas": "`applyInPandas`, CPU s",
            "backtest / pandas": "relative to pandas",
        },
        is_part=True,
        shows=lambda line: line["workload"].endswith("readings"),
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
