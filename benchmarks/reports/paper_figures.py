"""Tables of the papers' matchers, claims and verdicts, for ``docs/papers.md``."""

from collections import Counter
from collections.abc import Callable, Mapping

from benchmarks.papers.best_algorithms import QUANTITIES, RATIO, RUNS
from benchmarks.reports.tables import markdown_table, provenance
from pubsub_cluster.papers.bench.rivals import best_for
from pubsub_cluster.papers.common.experiments.outcome import Claim
from pubsub_cluster.papers.common.measuring.record import read, rounded
from pubsub_cluster.papers.htree.experiments.claims import CLAIMS as HTREE
from pubsub_cluster.papers.lesub.experiments.claims import CLAIMS as LESUB
from pubsub_cluster.papers.matchers import MATCHERS
from pubsub_cluster.papers.riabov.experiments.claims import CLAIMS as RIABOV
from pubsub_cluster.papers.rr4089.experiments.claims import CLAIMS as RR4089
from pubsub_cluster.papers.topss.experiments.claims import CLAIMS as TOPSS

PAPERS: dict[str, Mapping[str, Claim]] = {
    "RR-4089": RR4089,
    "TOPSS": TOPSS,
    "RIABOV": RIABOV,
    "HTREE": HTREE,
    "LESUB": LESUB,
}
COMMAND = "python -m benchmarks.papers.claims --scale paper --keep"
VERDICTS = ("holds", "fails", "inconclusive", "not decided")


def summary() -> str:
    """Return each paper's count of verdicts, and where they were measured."""
    lines = read("claims")
    verdicts = {line["claim"]: line["verdict"] for line in lines}
    counts = {
        paper: Counter(verdicts.get(name, "not decided") for name in claims)
        for paper, claims in PAPERS.items()
    }
    counts["all"] = sum(counts.values(), Counter[str]())
    rows = [
        (name, str(count.total()), *(str(count[one]) for one in VERDICTS)) for name, count in counts.items()
    ]
    table = markdown_table(("paper", "claims", "hold", "fail", "inconclusive", "not decided"), rows)
    source = provenance(lines, "claims", COMMAND)
    small = sum(line["scale"] == "small" for line in lines)
    return f"{table}\n\n{source}" + (f" {small} verdicts used `--scale small`." if small else "")


def errata() -> str:
    """Return a table of the claims that hold only after a correction."""
    rows = [
        (line["claim"], *(line[one].replace("*", r"\*") for one in ("says", "correction")), line["corrected"])
        for line in read("claims")
        if line["correction"]
    ]
    return markdown_table(("claim", "as stated", "correction", "corrected claim"), rows)


def best() -> str:
    """Return the table of the product beside each paper's best algorithm."""
    lines, runs = read("best_algorithms"), dict[tuple[str, str], dict[str, str]]()
    for line in lines:
        shown = rounded(float(line["value"])) + (f" ({line['spread']})" if line["figure"] == RATIO else "")
        runs.setdefault((line["workload"], line["subscriptions"]), {})[line["figure"]] = shown
    rows = [
        (
            name,
            f"{size:,}",
            f"`{best_for(name)[0]}`",
            run[RATIO],
            *(f"{run[f'engine: {one}']} / {run[f'paper: {one}']}" for one in QUANTITIES),
        )
        for name, size in RUNS
        if (run := runs.get((name, str(size))))
    ]
    header = (
        "workload",
        "rules",
        "algorithm",
        "time, `Engine` / algorithm",
        "µs per event",
        "loading, s",
        "bytes per rule",
    )
    source = provenance(lines, "best_algorithms", "python -m benchmarks.papers.best_algorithms --keep")
    return f"{markdown_table(header, rows)}\n\n{source}"


def matchers() -> str:
    """Return a table of the matchers."""
    rows = [
        (f"`{name}`", matcher.paper, matcher.about, ", ".join(f"`{one}`" for one in matcher.parameters))
        for name, matcher in MATCHERS.items()
    ]
    return markdown_table(("name", "paper", "method", "parameters"), rows)


BLOCKS: dict[str, Callable[[], str]] = {
    "papers": summary,
    "matchers": matchers,
    "errata": errata,
    "best-algorithms": best,
}
