"""``pipeline groups``: groups of subscribers for multicast, from a built catalogue and events."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import EXIT_ERROR, emit_json, json_option, note
from pubsub_cluster.cli.output.render import counted, number, table
from pubsub_cluster.cli.output.terminal import echo, echo_lines
from pubsub_cluster.cli.pipeline.common import PathOrUri, cores_option, spark_session
from pubsub_cluster.cli.pipeline.stages import Stages
from pubsub_cluster.pipeline import output_kinds
from pubsub_cluster.pipeline.io.paths import absolute
from pubsub_cluster.pipeline.outputs import check_output

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.groups.job import RejectedFile
    from pubsub_cluster.tuner.multicast.groups import Groups

METHODS = ("forgy", "pairwise", "spanning-tree")
MEASURES = ("total", "mean")
SPACINGS = ("quantile", "equal")
GROUPS_SHOWN_MAX = 20


@click.command()
@click.option("--layout", "layout_dir", required=True, type=PathOrUri(exists=True),
              help="Output folder of `pipeline build`.")  # fmt: skip
@click.option("--events", "event_paths", required=True, multiple=True, metavar="PATH",
              type=PathOrUri(exists=True),
              help="Typical events in Parquet, one column per attribute; repeatable.")  # fmt: skip
@click.option("--attributes", required=True, metavar="A,B,...",
              help="Attributes whose values divide the events into cells.")  # fmt: skip
@click.option("--groups", "group_count", type=click.IntRange(1), default=100, show_default=True,
              help="Maximum number of groups.")  # fmt: skip
@click.option("--output", required=True, type=PathOrUri(file_okay=False),
              help="Folder for groups.json and members/; replaces an earlier result.")  # fmt: skip
@click.option("--cells", type=click.IntRange(1), default=16, show_default=True,
              help="Maximum cells per attribute.")  # fmt: skip
@click.option("--spacing", type=click.Choice(SPACINGS), default=SPACINGS[0], show_default=True,
              help="Split numeric attributes by equal event counts or equal widths.")  # fmt: skip
@click.option("--kept", "kept_max", type=click.IntRange(1), default=6_000, show_default=True,
              help="Maximum cells to group; events in the others are unicast.")  # fmt: skip
@click.option("--method", type=click.Choice(METHODS), default=METHODS[0], show_default=True,
              help="Clustering algorithm.")  # fmt: skip
@click.option("--measure", type=click.Choice(MEASURES), default=MEASURES[0], show_default=True,
              help="Minimise total waste, or mean waste per event as in the paper.")  # fmt: skip
@cores_option
@json_option
@click.pass_context
def groups(
    ctx: click.Context,
    layout_dir: str,
    event_paths: tuple[str, ...],
    attributes: str,
    group_count: int,
    output: str,
    cells: int,
    spacing: Any,
    kept_max: int,
    method: str,
    measure: Any,
    cores: int | None,
    as_json: bool,
) -> None:
    """Form multicast groups of owners with similar interests.

    Divides the event space into cells and groups the cells that interest nearly the same owners. An event
    in such a cell is sent once to the whole group. Prints the groups, busiest first, with their members,
    cells, share of events and wasted deliveries per event.

    Writes each cell's group as JSON and the members as Parquet to --output. Bad files and events are
    skipped and reported, and the exit code is then 1.

    \b
    Example:
      pubsub-cluster pipeline groups --layout layout --events events/ --attributes price,venue --output groups
    """
    check_output(output, output_kinds.GROUPS, [*event_paths, layout_dir])
    with Stages() as stages:
        session = stages.run("starting Spark", lambda: spark_session(cores, [*event_paths, layout_dir]))
        from pubsub_cluster.pipeline.groups.job import find_groups, open_events, write_groups
        from pubsub_cluster.tuner.multicast.groups import GroupOptions

        names = [name.strip() for name in attributes.split(",") if name.strip()]
        options = GroupOptions(group_count, kept_max, method, measure)
        facts = {"layout": absolute(layout_dir), "attributes": names, **options._asdict()}
        events, rejected = open_events(session, event_paths, names)
        found = find_groups(events, layout_dir, names, options, cells=cells, spacing=spacing, tell=stages.say)
        try:
            stages.say("writing groups")
            body = write_groups(found, output, facts)
        finally:
            found.release()
    if as_json:
        emit_json({**body, "output": str(output), "rejected_files": [one._asdict() for one in rejected]})
    else:
        _print(found.groups)
    refused = body["refused_events"]
    made = f"{counted(len(found.groups.size), 'group')} of {counted(found.owner_count, 'owner')} in {output}"
    note(f"{made}, {stages.seconds:.1f} s.")
    _print_rejected(rejected, refused)
    if rejected or refused:
        ctx.exit(EXIT_ERROR)


def _print(found: Groups) -> None:
    order = sorted(range(len(found.size)), key=lambda group: (-found.probability[group], group))
    rows = [
        (
            group,
            int(found.size[group]),
            int(found.cell_count[group]),
            f"{100 * found.probability[group]:.2f} %",
            number(float(found.waste[group])),
        )
        for group in order[:GROUPS_SHOWN_MAX]
    ]
    echo_lines(table(("group", "members", "cells", "events", "wasted"), rows))
    if len(order) > GROUPS_SHOWN_MAX:
        echo(f"  and {len(order) - GROUPS_SHOWN_MAX:,} more")
    alone = 1.0 - float(found.probability.sum())
    receivers, wasted = number(found.expected_receivers), number(found.expected_waste)
    echo(
        f"  {100 * alone:.2f} % of events are in no group. On average an event reaches "
        f"{receivers} members through a group, {wasted} of them without a match."
    )


def _print_rejected(rejected: list[RejectedFile], refused: int) -> None:
    for one in rejected:
        rows = "" if one.rows is None else f", {counted(one.rows, 'row')}"
        note(f"Rejected: {one.file}{rows}: {one.reason}")
    if refused:
        note(f"Rejected: {counted(refused, 'event')} that the catalogue's schema refuses")
