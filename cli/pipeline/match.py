"""``pipeline match``: match events in files or tables against a layout folder."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import PubSubError, StartError
from pubsub_cluster.cli.alert_options import alert_options
from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.inputs import csv_options
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.cli.pipeline.common import (
    PathOrUri,
    built_layout,
    cores_option,
    format_options,
    print_rejects,
    result_options,
    spark_session,
)
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.outputs import check_output

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.io.listing import Listing
    from pubsub_cluster.pipeline.planning import Job
    from pubsub_cluster.readers.options import ReadOptions

MATCHES_FOLDER, REJECTS_FOLDER = "outcome=match", "outcome=reject"


@click.command()
@click.argument("events", nargs=-1, required=True, metavar="EVENTS...")
@click.option("--layout", "layout_dir", type=PathOrUri(exists=True), callback=built_layout,
              help="Output folder of `pipeline build`.")  # fmt: skip
@click.option("--rules", "rules_path", type=PathOrUri(exists=True),
              help="A rule folder, file or table, in place of --layout.")  # fmt: skip
@click.option(
    "--output",
    type=PathOrUri(),
    help="Folder for the matches, as Parquet; replaces an earlier result.",
)
@click.option("--event-id", default="event_id", show_default=True,
              help="Event id column; without it, or with '', rows are numbered.")  # fmt: skip
@click.option("--ids/--no-ids", default=None, help="Add the subscriptions' text ids (default).")
@click.option("--owners", is_flag=True, help="Add the subscriptions' owners.")
@result_options
@click.option("--at", metavar="TIMESTAMP|COLUMN",
              help="Time for validity windows, or the column that has it [default: now; with --key, "
                   "--order-by].")  # fmt: skip
@alert_options
@click.option("--room", "room_mib", type=click.IntRange(1), metavar="MIB",
              help="Memory budget per host for mapped layouts [default: half an executor's].")  # fmt: skip
@click.option("--explain", "only_explain", is_flag=True, help="Print the execution plan and exit.")
@format_options
@click.option("--route", type=click.Choice(["auto", "spark"]), default="auto", show_default=True,
              help="With auto, Python workers read local Parquet and NDJSON themselves.")  # fmt: skip
@click.option(
    "--drop", multiple=True, metavar="COLUMN", help="A column that is not an attribute; repeatable."
)
@click.option("--strict", is_flag=True, help="Fail at an invalid rule, event or file, and write nothing.")
@click.option("--skip-invalid-rules", is_flag=True, help="Leave out invalid rules instead of rejecting them.")
@csv_options
@cores_option
@json_option
@click.pass_context
def match(
    ctx: click.Context,
    /,
    events: tuple[str, ...],
    layout_dir: str | None,
    rules_path: str | None,
    output: str | None,
    event_id: str,
    ids: bool | None,
    owners: bool,
    shared: dict[str, Any],
    at: str | None,
    room_mib: int | None,
    only_explain: bool,
    form: str | None,
    is_table: bool,
    route: str,
    drop: tuple[str, ...],
    strict: bool,
    skip_invalid_rules: bool,
    read_options: ReadOptions,
    cores: int | None,
    as_json: bool,
    **alerts: Any,
) -> None:
    """Match events in files or tables against a built catalogue.

    EVENTS are files, folders or glob patterns on any storage that Spark can reach: Parquet, ORC, NDJSON, CSV
    or a Delta table. Writes a Parquet table (event_id, handle, id) to --output. Rejected input and invalid
    rules are recorded next to it with their reasons, and the exit code is then 1.

    With --key and --order-by it is a backtest: the output has the alerts that `pipeline stream` would have
    written, by the events' own times.

    \b
    Example:
      pubsub-cluster pipeline match events/ --layout layout --output matches
      pubsub-cluster pipeline match 2013-*.parquet --layout layout --output matches --owners --json
      pubsub-cluster pipeline match june/ --rules rules --output alerts --key room --order-by time --hold 600
    """
    if layout_dir is not None and rules_path is not None:
        raise click.UsageError("give either --layout or --rules, not both")
    if (layout_dir := layout_dir or rules_path) is None:
        raise click.UsageError("Missing option '--layout' or '--rules'.")
    form = "table" if is_table else form
    keep, alerts["key"] = shared.pop("keep"), alerts["key"] or None
    from pubsub_cluster.pipeline.timing import Timing

    del alerts["event_time"]  # a backtest has no other
    timing = Timing.of(at, **alerts)

    def read(session: Any, listing: Listing, generation: Any) -> Job:
        from pubsub_cluster.pipeline.matching.feeds import listed_input
        from pubsub_cluster.pipeline.planning import plan_job

        needs = partial(timing.needs, event_id=event_id or None, drop=drop, keep=keep)
        return plan_job(
            generation,
            lambda rules: listed_input(session, listing, needs(rules), route=route, csv=read_options),
        )

    if only_explain:
        _explain(
            layout_dir,
            room_mib,
            cores,
            as_json,
            lambda generation: _route(events, form, cores, generation, read),
        )
        return
    if output is None:
        raise click.UsageError("--output is required unless --explain is given")
    options: dict[str, Any] = {
        "room_bytes": _bytes(room_mib),
        "strict": strict,
        "envelope": shared["envelope"],
    }
    options["skip_invalid_rules"] = skip_invalid_rules
    check_output(output, output_kinds.MATCHES, [*(() if is_table else events), layout_dir])
    with Stages() as stages:
        inputs = [] if is_table else [*events, layout_dir]
        session = stages.run("starting Spark", lambda: spark_session(cores, inputs))
        from pubsub_cluster.pipeline.io.listing import list_input, skipping_bad_files
        from pubsub_cluster.pipeline.matching.shape import Shape
        from pubsub_cluster.pipeline.results import write_result

        shape = Shape(ids is not False, owners, shared["metadata"], shared["per_event"])

        listed = stages.run("listing files", lambda: list_input(session, events, form))
        generation = timing.open_rules(layout_dir, session, ids, owners, listed.format != "ndjson")

        def run(listing: Listing) -> tuple[dict[str, Any], list[str]]:
            job = read(session, listing, generation)
            stages.say("matching")
            written = write_result(timing.run(job, shape, **options), output)
            return {**written, "format": listing.format, **job.events.summary()}, job.events.warnings

        summary, warnings = skipping_bad_files(listed, run)
    for text in warnings:
        note(f"Note: {text}")
    seconds = stages.seconds
    if as_json:
        emit_json({**summary, "output": output, "generation": generation.generation, "seconds": seconds})
    else:
        nouns = ("matching event", "matching events") if shared["per_event"] else ("match", "matches")
        nouns = ("alert", "alerts") if alerts["key"] and not shared["per_event"] else nouns
        echo(f"{counted(summary['matches'], *nouns)} in {output}/{MATCHES_FOLDER}")
        note(f"{seconds:.1f} s.")
    print_rejects(summary["rejects"])
    if summary["rejects"]:
        note(f"All rejects are in {output}/{REJECTS_FOLDER}")
        ctx.exit(EXIT_ERROR)


def _route(
    events: tuple[str, ...],
    form: str | None,
    cores: int | None,
    generation: Any,
    read: Callable[..., Job],
) -> dict[str, Any]:
    """Describe how the events would be read. The layout's plan is useful even before they exist."""
    try:
        session = spark_session(cores)
        from pubsub_cluster.pipeline.io.listing import list_input, skipping_bad_files

        listing = list_input(session, events, form)
        found = skipping_bad_files(listing, lambda good: read(session, good, generation)).events
    except PubSubError as error:
        return {"route": None, "reason": str(error)}
    return {"format": listing.format, "files": len(listing.files) or None, **found.summary()}


def _explain(
    layout_dir: str,
    room_mib: int | None,
    cores: int | None,
    as_json: bool,
    route_of: Callable[[Any], dict[str, Any]],
) -> None:
    from pubsub_cluster.pipeline.matching.plan import choose_plan
    from pubsub_cluster.pipeline.storage.layouts import open_layout

    session = None
    with contextlib.suppress(StartError):  # a local layout can be explained without Spark
        session = spark_session(cores)
    if session is None:
        generation = open_layout(layout_dir, None)
    else:
        from pubsub_cluster.pipeline.rules import open_rules

        generation = open_rules(layout_dir, session)
    plan = choose_plan(generation, _bytes(room_mib), session)
    route = route_of(generation)
    if as_json:
        emit_json({**plan._asdict(), "generation": generation.generation, "plan": plan.explain(), **route})
        return
    echo(f"generation {generation.generation}, {generation.subscriptions:,} subscriptions")
    echo_lines(plan.explain())
    echo(f"route: {route['route'] or 'unknown'}, because {route['reason']}")
    for key in ("format", "files", "columns", "without_column", "notes"):
        if value := route.get(key):
            echo(f"{key.replace('_', ' ')}: {', '.join(value) if isinstance(value, list) else value}")


def _bytes(mib: int | None) -> int | None:
    return None if mib is None else mib << 20
