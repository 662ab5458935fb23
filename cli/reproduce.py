"""``reproduce``: run the papers' experiments and test their claims."""

from __future__ import annotations

import json
import re
import textwrap
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.cli.common import emit_json, json_option, note
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.system.platforms import require_cluster_support, require_linux

if TYPE_CHECKING:
    from pubsub_cluster.papers.common.experiments.outcome import Claim, Verdict

KINDS = {"E": "exact", "C": "counted", "R": "measured ratio", "S": "measured curve", "N": "none"}
SMALL_SCALE_S = {
    "rr4089-3a": 15, "rr4089-3b": 3, "rr4089-3c": 15, "rr4089-3d": 10, "rr4089-6.2.2": 25, "rr4089-4a": 8,
    "rr4089-4b": 7, "rr4089-3.1": 1, "rr4089-kernels": 4, "rr4089-analysis": 25, "topss-2": 50,
    "topss-3": 3, "topss-4": 2, "topss-table-1": 30, "topss-table-2": 20, "riabov-4": 1, "riabov-6": 135,
    "riabov-trees": 10, "htree-index": 7, "htree-4": 20, "htree-5": 10, "htree-6": 10, "htree-7": 15,
    "htree-8": 15, "htree-9": 15, "htree-10": 10, "htree-11": 20, "htree-12": 10, "htree-13": 5,
    "htree-14": 6, "htree-15": 1, "htree-t3": 1, "lesub-time": 25, "lesub-ratio": 9, "lesub-insertion": 6,
    "lesub-workers": 20, "lesub-schema": 3, "lesub-trees": 15, "lesub-hanson": 6, "lesub-neon": 5,
    "lesub-costs": 25, "rr4089-54": 3,
}  # fmt: skip
"""About how long each experiment takes at the small scale, on one core."""


@click.command()
@click.argument("figures", nargs=-1)
@click.option(
    "--list",
    "as_list",
    is_flag=True,
    help="List the experiments, with their rough seconds at the small scale.",
)
@click.option("--all", "all_figures", is_flag=True, help="Run all experiments.")
@click.option(
    "--scale",
    type=click.Choice(["small", "paper"]),
    default="small",
    show_default=True,
    help="`small` takes minutes on two cores; `paper` uses the paper's sizes.",
)
@click.option(
    "--out",
    "folder",
    type=click.Path(file_okay=False, path_type=Path),
    default=Path("reproductions"),
    show_default=True,
    help="Folder for the CSV, PNG and verdict files.",
)
@json_option
def reproduce(
    figures: tuple[str, ...], as_list: bool, all_figures: bool, scale: str, folder: Path, as_json: bool
) -> None:
    """Reproduce the papers' experiments and test their claims.

    Each experiment writes a CSV, a PNG and a verdict on whether each claim meets its stated criterion on
    this machine. Needs networkx and matplotlib (the `reproduce` extra).

    \b
    Example:
      pubsub-cluster reproduce --list
      pubsub-cluster reproduce riabov-6 --scale paper
    """
    require_cluster_support("an experiment")  # even their list imports what Windows lacks
    try:
        from pubsub_cluster.papers.figures import FIGURES, RECORDED
        from pubsub_cluster.papers.figures import reproduce as run
    except ModuleNotFoundError as missing:
        raise click.ClickException(
            f"{missing.name} is not installed. {install_advice('reproduce')}"
        ) from missing

    if as_list or not (figures or all_figures):
        if as_json:
            emit_json(
                [
                    {"name": name, "about": one.about, "seconds": SMALL_SCALE_S[name]}
                    for name, one in FIGURES.items()
                ]
            )
            return
        width = max(map(len, FIGURES))
        for name, experiment in FIGURES.items():
            echo(f"{name:<{width}}  {SMALL_SCALE_S[name]:>3} s  {experiment.about}")
        return
    unknown = set(figures) - set(FIGURES)
    if unknown:
        raise click.BadParameter(
            f"there is no experiment {', '.join(sorted(unknown))}; see `pubsub-cluster reproduce --list`"
        )
    require_linux("an experiment")
    reports: list[dict[str, Any]] = []
    names, totals = list(FIGURES if all_figures else figures), Counter[str]()
    for at, name in enumerate(names):
        left = f", about {sum(SMALL_SCALE_S[one] for one in names[at:])} s left" if scale == "small" else ""
        note(f"{name}: experiment {at + 1} of {len(names)}{left}")
        verdicts, paths = run(name, "paper" if scale == "paper" else "small", folder, note)
        files = [str(path) for path in paths]
        reports.append({"name": name, "verdicts": [one._asdict() for one in verdicts], "files": files})
        if as_json:
            continue
        for one in verdicts:
            echo_lines(_text(one, FIGURES[name].claims[one.claim]))
        totals.update(one.verdict for one in verdicts)
        echo(f"{name}: " + ", ".join(files))
    if as_json:
        emit_json(reports)
    else:
        echo("In all: " + ", ".join(f"{verdict} {count}" for verdict, count in totals.most_common()))
        recorded = json.loads(RECORDED.read_text())
        found = {one["claim"]: one["verdict"] for report in reports for one in report["verdicts"]}
        for claim, verdict in found.items():
            if verdict not in (recorded[claim], "not decided"):
                echo(f"{claim}: {verdict} here; recorded at the paper's scale: {recorded[claim]}")


def _text(verdict: Verdict, claim: Claim) -> str:
    parts = {
        "paper": f"{claim.says} ({claim.where})",
        "test": re.sub(r"\b([ECRSN]):", lambda letter: f"{KINDS[letter[1]]}:", claim.holds_when),
        "ours": verdict.ours,
        "why": verdict.why,
        "note": claim.caveat,
        "corrected": claim.correction and f"{claim.correction}. This {verdict.corrected}.",
    }
    lines = (
        textwrap.fill(
            text, 100, initial_indent=f"  {label:<10}", subsequent_indent=" " * 12, break_on_hyphens=False
        )
        for label, text in parts.items()
        if text
    )
    return "\n".join([f"{verdict.claim}  {verdict.verdict}", *lines])
