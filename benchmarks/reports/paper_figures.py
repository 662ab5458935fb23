"""Tables of the papers' matchers, claims and verdicts, for ``docs/papers/``."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from functools import partial

from benchmarks.reports.tables import Line, markdown_table, provenance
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


def _page_name(paper: str) -> str:
    return paper.lower().replace("-", "")


def claims_of(paper: str) -> str:
    """Return one paper's claims that fail, are inconclusive or need a caveat."""
    lines = [line for line in read("claims") if line["claim"] in PAPERS[paper]]
    holding, failing, inconclusive, _ = (
        [line for line in lines if line["verdict"] == verdict] for verdict in VERDICTS
    )
    parts = [f"{len(holding)} of the {len(PAPERS[paper])} claims hold."]
    sections: tuple[tuple[str, list[Line], list[str]], ...] = (
        ("Claims that fail", failing, ["why"]),
        ("Within timing noise", inconclusive, []),
        ("Qualified verdicts", [line for line in lines if line["caveat"]], ["caveat"]),
    )
    for title, mine, more in sections:
        if mine:
            rows = [[line[column] for column in ("claim", "says", *more)] for line in mine]
            parts += [f"## {title}", markdown_table(("claim", "the paper says", *more), rows)]
    return "\n\n".join([*parts, provenance(lines, "claims", COMMAND)])


def summary() -> str:
    """Return each paper's count of verdicts, and where they were measured."""
    lines = read("claims")
    verdicts = {line["claim"]: line["verdict"] for line in lines}
    counts = {
        f"[{paper}]({_page_name(paper)}.md)": Counter(verdicts.get(name, "not decided") for name in claims)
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


BLOCKS: dict[str, Callable[[], str]] = {"papers": summary, "matchers": matchers} | {
    f"claims-{_page_name(paper)}": partial(claims_of, paper) for paper in PAPERS
}
