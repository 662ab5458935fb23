"""``pipeline build``: a layout folder from files of subscriptions."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.inline import FileOrJson, InlineJson, path_of
from pubsub_cluster.cli.inputs import dialect_option, encoding_option, parameter_option, print_note
from pubsub_cluster.cli.output.render import counted, size
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.cli.pipeline.common import PathOrUri, cores_option, spark_session
from pubsub_cluster.cli.pipeline.rule_options import rule_name_options, schema_of_rules
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.paths import has_scheme
from pubsub_cluster.pipeline.outputs import check_output

if TYPE_CHECKING:
    from pubsub_cluster.storage.layout_folder import LayoutGeneration

REFUSED_SHOWN_MAX = 10
MEBIBYTE = 1 << 20


@click.command()
@click.argument("subscriptions", nargs=-1, required=True)
@click.option(
    "--output",
    type=PathOrUri(file_okay=False),
    required=True,
    help="Layout folder; each build adds a generation.",
)
@click.option("--schema", "schema_file", type=FileOrJson(click.Path(path_type=Path)),
              help="Schema that declares the attributes, as JSON.")  # fmt: skip
@click.option("--owner", help="Owner for subscriptions that specify none.")
@click.option(
    "--events", metavar="PATH", multiple=True, help="Parquet events, to estimate selectivity; repeatable."
)
@click.option(
    "--statistics",
    "statistics_dir",
    type=PathOrUri(exists=True, file_okay=False),
    help="Output of `pipeline statistics`, as an alternative to --events.",
)
@click.option(
    "--parts", type=click.IntRange(1), help="Maximum number of parts [default: derived from --part-mb]."
)
@click.option(
    "--part-mb",
    type=click.IntRange(1),
    help="Approximate maximum part size in MiB [default: a quarter of an executor's memory].",
)
@click.option("--strict", is_flag=True, help="Build nothing if any subscription is invalid.")
@rule_name_options
@dialect_option
@encoding_option
@parameter_option
@cores_option
@json_option
def build(
    subscriptions: tuple[str, ...],
    output: str,
    schema_file: Path | InlineJson | None,
    owner: str | None,
    events: tuple[str, ...],
    statistics_dir: str | None,
    parts: int | None,
    part_mb: int | None,
    strict: bool,
    name: str | None,
    owner_from_id: bool,
    dialect: str | None,
    encoding: str | None,
    parameters: dict[str, str] | None,
    cores: int | None,
    as_json: bool,
) -> None:
    """Build a layout folder for clusters and matching jobs.

    SUBSCRIPTIONS ending in .ndjson, .jsonl, .json or .txt (optionally with .gz) hold one subscription per
    line, as for `load`. Other paths are Parquet files or folders written by `pipeline prepare`, rule folders
    and files as for `apply`, or backups. A line without an id gets one derived from its content. Handles are
    assigned in id order unless there is a `handle` column.

    Invalid subscriptions are written with their errors to Parquet files in the output folder, and the exit
    code is then 1. If none is valid, nothing is built and the active generation stays. On a Spark cluster,
    give the output as a URI unless every host mounts it.

    \b
    Example:
      pubsub-cluster pipeline build subscriptions.ndjson --output layout
      pubsub-cluster pipeline build prepared/ --events events/ --output layout
      pubsub-cluster pipeline build prepared/ --statistics statistics --output layout
      pubsub-cluster start --layout layout
    """
    if events and statistics_dir is not None:
        raise click.UsageError("--events and --statistics are mutually exclusive: choose one")
    if owner is not None and owner_from_id:
        raise click.UsageError("Specify either --owner or --owner-from-id.")
    schema = schema_of_rules(schema_file, subscriptions)
    check_output(output, output_kinds.LAYOUT, [*subscriptions, path_of(schema_file), *events, statistics_dir])
    warnings: list[str] = []
    with Stages() as stages:
        spark = stages.run("starting Spark", lambda: spark_session(cores, [*subscriptions, *events]))
        from pubsub_cluster.pipeline.building.job import REFUSED_CODE
        from pubsub_cluster.pipeline.building.job import build as build_layouts
        from pubsub_cluster.pipeline.io.paths import absolute
        from pubsub_cluster.pipeline.reading.frames import read_subscriptions
        from pubsub_cluster.tuner.messages import STATISTICS_FILE

        made = build_layouts(
            read_subscriptions(
                spark,
                subscriptions,
                owner,
                dialect,
                print_note,
                parameters,
                name=name,
                owner_from_id=owner_from_id,
                encoding=encoding,
            ),
            output,
            schema=schema,
            events=spark.read.parquet(*map(absolute, events)) if events else None,
            statistics=None if statistics_dir is None else f"{statistics_dir}/{STATISTICS_FILE}",
            parts=parts,
            part_bytes=None if part_mb is None else part_mb * MEBIBYTE,
            strict=strict,
            tell=stages.say,
            on_warning=warnings.append,
        )
    for summary in warnings:
        if not summary.endswith(f"[{REFUSED_CODE}]"):  # reported below, by code
            note(f"Warning: {summary}")
    seconds = stages.seconds
    refused = made.facts["refused"]
    if as_json:
        emit_json(facts_of(made, seconds))
    else:
        echo(
            f"Built generation {made.generation} of {output} in {seconds:.1f} s: "
            f"{counted(made.subscriptions, 'subscription')} in {counted(len(made.parts), 'part')}, "
            f"{size(made.size_bytes)}."
        )
        for code, count in sorted(refused.items(), key=lambda one: -one[1])[:REFUSED_SHOWN_MAX]:
            note(f"Refused {counted(count, 'row')}: {code}")
        if refused:
            note(f"They are in {made.location}/refused, each with its error; the others are in the layout.")
        elif not has_scheme(output):
            note(f"Start from it: pubsub-cluster start --layout {shell_word(str(output))}")
    if refused:
        raise SystemExit(EXIT_ERROR)


def facts_of(made: LayoutGeneration, seconds: float) -> dict[str, Any]:
    """Return the ``--json`` summary of a build."""
    return {
        "generation": made.generation,
        "folder": made.location,
        "subscriptions": made.subscriptions,
        "parts": len(made.parts),
        "size_bytes": made.size_bytes,
        "changes_bytes": sum(one.size_bytes for one in made.changes),
        "refused": made.facts["refused"],
        "sampled_events": made.facts["sampled_events"],
        "seconds": round(seconds, 3),
    }
