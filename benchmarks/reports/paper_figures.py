"""Tables of the papers' matchers, claims and verdicts, for ``docs/papers.md``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping

from benchmarks.reports.tables import markdown_table, provenance
from pubsub_cluster.papers.common.experiments.outcome import Claim
from pubsub_cluster.papers.common.measuring.record import read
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


def matchers() -> str:
    """Return a table of the matchers."""
    rows = [(f"`{name}`", matcher.paper, matcher.about) for name, matcher in MATCHERS.items()]
    return markdown_table(("name", "paper", "method"), rows)


BLOCKS: dict[str, Callable[[], str]] = {"papers": summary, "matchers": matchers}
