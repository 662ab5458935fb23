"""``pipeline match``: match events in Parquet files against a layout folder."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.pipeline.common import cores_option, print_rejects, spark_session
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.language.timestamps import parse_timestamp
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output

MATCHES_FOLDER, REJECTS_FOLDER = "outcome=match", "outcome=reject"


@click.command()
@click.argument("events", nargs=-1, required=True, metavar="EVENTS...")
@click.option("--layout", "layout_dir", required=True, type=click.Path(path_type=Path, exists=True),
              help="Output folder of `pipeline build`.")  # fmt: skip
@click.option(
    "--output",
    type=click.Path(path_type=Path),
    help="Folder for the matches, as Parquet; replaces an earlier result.",
)
@click.option("--event-id", default="event_id", show_default=True,
              help="Event id column; '' numbers the events by file and row.")  # fmt: skip
@click.option("--ids", is_flag=True, help="Add the subscriptions' text ids.")
@click.option("--owners", is_flag=True, help="Add the subscriptions' owners.")
@click.option("--at", metavar="TIMESTAMP", help="Time at which to evaluate validity windows [default: now].")
@click.option("--room", "room_mib", type=click.IntRange(1), metavar="MIB",
              help="Memory budget per host for mapped layouts [default: half its memory].")  # fmt: skip
@click.option("--explain", "only_explain", is_flag=True, help="Print the execution plan and exit.")
@cores_option
@json_option
@click.pass_context
def match(
    ctx: click.Context,
    events: tuple[str, ...],
    layout_dir: Path,
    output: Path | None,
    event_id: str,
    ids: bool,
    owners: bool,
    at: str | None,
    room_mib: int | None,
    only_explain: bool,
    cores: int | None,
    as_json: bool,
) -> None:
    """Match events in Parquet files against a built catalogue.

    EVENTS are Parquet files or folders, with one column per attribute and an event id column. Writes a
    Parquet table (event_id, handle) to --output. Rejected input is recorded next to it with the file, row
    count and reason, and the exit code is then 1.

    \b
    Example:
      pubsub-cluster pipeline match events/ --layout layout --output matches
      pubsub-cluster pipeline match 2013-*.parquet --layout layout --output matches --owners --json
    """
    if only_explain:
        _explain(layout_dir, room_mib, as_json)
        return
    if output is None:
        raise click.UsageError("--output is required unless --explain is given")
    options: dict[str, Any] = {"ids": ids, "owners": owners, "room_bytes": _bytes(room_mib)}
    options |= {"event_id": event_id or None, "at_us": parse_timestamp("--at", at)}
    check_output(output, output_kinds.MATCHES, [*events, layout_dir])
    with Stages() as stages:
        session = stages.run("starting Spark", lambda: spark_session(cores))
        from pubsub_cluster.pipeline.match import match_files
        from pubsub_cluster.pipeline.results import write_result

        stages.say("matching")
        summary = write_result(match_files(session, list(events), layout_dir, **options), output)
    seconds = stages.seconds
    if as_json:
        emit_json({**summary, "output": str(output), "seconds": seconds})
    else:
        click.echo(f"{counted(summary['matches'], 'match', 'matches')} in {output / MATCHES_FOLDER}")
        note(f"{seconds:.1f} s.")
    print_rejects(summary["rejects"])
    if summary["rejects"]:
        note(f"All rejects are in {output / REJECTS_FOLDER}")
        ctx.exit(EXIT_ERROR)


def _explain(layout_dir: Path, room_mib: int | None, as_json: bool) -> None:
    from pubsub_cluster.pipeline.matching.plan import choose_plan
    from pubsub_cluster.shm.files.layout_folder import open_folder

    generation = open_folder(layout_dir)
    plan = choose_plan(generation, _bytes(room_mib))
    if as_json:
        emit_json({**plan._asdict(), "generation": generation.generation, "plan": plan.explain()})
        return
    click.echo(f"generation {generation.generation}, {generation.subscriptions:,} subscriptions")
    click.echo(plan.explain())


def _bytes(mib: int | None) -> int | None:
    return None if mib is None else mib << 20
