"""``tune import-statistics``: tune the index with event statistics computed offline."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import cluster_options, emit_json, json_option
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.cli.output.timestamps import format_timestamp

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client


@click.command("import-statistics")
@click.argument("folder", required=False, metavar="[DIR]", type=click.Path(path_type=Path))
@click.option("--clear", is_flag=True, help="Go back to sampling the published events.")
@cluster_options
@json_option
def import_statistics(connect: Callable[[], Client], folder: Path | None, clear: bool, as_json: bool) -> None:
    """Tune the index with the output of `pipeline statistics`.

    The statistics in DIR are copied to the data directory and a rebuild starts. They replace the cluster's
    own event sample, across restarts, until you run this command with --clear.

    \b
    Example:
      pubsub-cluster tune import-statistics statistics
      pubsub-cluster tune import-statistics --clear
    """
    if clear == (folder is not None):
        raise click.UsageError("give either a folder of statistics or --clear")
    with connect() as client:
        found = None if folder is None else client.tune_import_statistics(folder)
        if found is None:
            client.tune_clear_statistics()
    if as_json:
        emit_json({"statistics": found})
    else:
        echo(f"Rebuilding the index with {describe_statistics(found)}.")


def describe_statistics(found: dict[str, Any] | None) -> str:
    """Return where the tuner's statistics come from."""
    from pubsub_cluster.cli.output.render import counted

    if found is None:
        return "a sample of the published events"
    since = format_timestamp(found["imported_us"])
    return f"statistics of {counted(found['events'], 'event')}, imported from {found['source']} at {since}"
