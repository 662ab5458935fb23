"""``reproduce``: run the papers' experiments and test their claims."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.cli.common import emit_json, json_option, note
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.system.platforms import require_cluster_support, require_linux


@click.command()
@click.argument("figures", nargs=-1)
@click.option("--list", "as_list", is_flag=True, help="List the experiments.")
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
        from pubsub_cluster.papers.figures import FIGURES
        from pubsub_cluster.papers.figures import reproduce as run
    except ModuleNotFoundError as missing:
        raise click.ClickException(
            f"{missing.name} is not installed. {install_advice('reproduce')}"
        ) from missing

    if as_list or not (figures or all_figures):
        if as_json:
            emit_json([{"name": name, "about": one.about} for name, one in FIGURES.items()])
            return
        width = max(map(len, FIGURES))
        for name, experiment in FIGURES.items():
            echo(f"{name:<{width}}  {experiment.about}")
        return
    unknown = set(figures) - set(FIGURES)
    if unknown:
        raise click.BadParameter(
            f"there is no experiment {', '.join(sorted(unknown))}; see `pubsub-cluster reproduce --list`"
        )
    require_linux("an experiment")
    reports: list[dict[str, Any]] = []
    for name in FIGURES if all_figures else figures:
        verdicts, paths = run(name, "paper" if scale == "paper" else "small", folder, note)
        files = [str(path) for path in paths]
        reports.append({"name": name, "verdicts": [one._asdict() for one in verdicts], "files": files})
        if as_json:
            continue
        for one in verdicts:
            echo(f"{one.claim}  {one.verdict}: {one.ours}" + (f" ({one.why})" if one.why else ""))
            if caveat := FIGURES[name].claims[one.claim].caveat:
                echo(f"  {caveat}")
        echo(f"{name}: " + ", ".join(files))
    if as_json:
        emit_json(reports)
