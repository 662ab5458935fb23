"""``pipeline statistics``: compute value frequencies of events in Parquet files."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.inline import FileOrJson, InlineJson, path_of
from pubsub_cluster.cli.inputs import schema_in
from pubsub_cluster.cli.output.render import counted, number, table, terminal_width
from pubsub_cluster.cli.output.terminal import echo_lines
from pubsub_cluster.cli.output.timestamps import format_timestamp
from pubsub_cluster.cli.pipeline.common import PathOrUri, cores_option, print_rejects, spark_session
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output

if TYPE_CHECKING:
    from pubsub_cluster.language.schema import Schema


@click.command()
@click.argument("events", nargs=-1, required=True, metavar="EVENTS...")
@click.option("--output", required=True, type=PathOrUri(file_okay=False),
              help="Folder for the statistics; replaces an earlier result.")  # fmt: skip
@click.option("--schema", "schema_file", type=FileOrJson(click.Path(path_type=Path, dir_okay=False)),
              help="The cluster's schema, as JSON.")  # fmt: skip
@click.option("--event-id", default="event_id", show_default=True,
              help="Event id column, if any; excluded from the statistics.")  # fmt: skip
@cores_option
@json_option
@click.pass_context
def statistics(
    ctx: click.Context,
    events: tuple[str, ...],
    output: str,
    schema_file: Path | InlineJson | None,
    event_id: str,
    cores: int | None,
    as_json: bool,
) -> None:
    """Compute event statistics for the tuner in one pass.

    EVENTS are Parquet files or folders with one column per attribute. Attributes with up to 4,096 distinct
    values are counted exactly. Others are estimated from a uniform sample, and the sampling error is shown.
    Pass the output folder to `tune import-statistics` or `pipeline build`. Rejected input is reported with
    file, rows and reason, and the exit code is then 1.

    \b
    Example:
      pubsub-cluster pipeline statistics events/ --output statistics
      pubsub-cluster tune import-statistics statistics
    """
    schema = schema_in(schema_file)
    check_output(output, output_kinds.STATISTICS, [*events, path_of(schema_file)])
    with Stages() as stages:
        session = stages.run("starting Spark", lambda: spark_session(cores, events))
        from pubsub_cluster.pipeline.building.statistics import count_files, summarise, write_statistics

        stages.say("counting")
        found = count_files(session, list(events), schema, event_id=event_id)
        path = write_statistics(output, found, schema, events, session)
    seconds = stages.seconds
    lines = [with_display_values(line, schema) for line in summarise(found.frequencies)]
    count = found.frequencies.event_count
    if as_json:
        facts = {"events": count, "output": str(path), "seconds": seconds}
        emit_json({**facts, "attributes": lines, "rejects": found.rejects})
    else:
        echo_lines(page(lines))
        note(f"{counted(count, 'event')} counted in {seconds:.1f} s: {path}")
    print_rejects(found.rejects)
    if found.rejects:
        ctx.exit(EXIT_ERROR)


def with_display_values(line: dict[str, Any], schema: Schema) -> dict[str, Any]:
    """Return a line of the summary with values as their publishers write them."""
    declared = schema.get(line["attribute"])
    if declared is None:
        return line
    if declared.domain == "timestamp":
        return {**line, "top": [[format_timestamp(value), share] for value, share in line["top"]]}
    if declared.values:
        return {**line, "top": [[declared.declared_text(value), share] for value, share in line["top"]]}
    return line


def page(lines: list[dict[str, Any]]) -> str:
    """Return the summary as a table."""
    headers = ["attribute", "present", "kind", "distinct", "error", "most frequent"]
    rows = [
        [
            line["attribute"],
            percent(line["present"]),
            ", ".join(line["kinds"]),
            number(line["distinct"]) if line["exact"] else f"about {number(line['distinct'])}",
            "exact" if line["exact"] else f"+- {percent(line['error'])}",
            ", ".join(f"{shown(value)} {percent(share)}" for value, share in line["top"]),
        ]
        for line in lines
    ]
    return table(headers, rows, "  ", terminal_width())


def percent(share: float) -> str:
    """Return a share in percent."""
    return f"{100 * share:.3g} %"


def shown(value: Any) -> str:
    """Return a value: texts in quotes, booleans as JSON has them."""
    if isinstance(value, bool):
        return "true" if value else "false"
    return repr(value) if isinstance(value, str) else str(value)
