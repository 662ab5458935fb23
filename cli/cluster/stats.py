"""``stats``: match and delivery counters per subscription, owner or multicast group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.cli.common import cluster_options, emit_json, json_option, note
from pubsub_cluster.cli.output.terminal import echo_lines

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client
    from pubsub_cluster.client.operations.admin import StatsKind

KINDS = ("subscription", "owner", "group")


@click.command()
@click.argument("kind", type=click.Choice(KINDS))
@click.argument("names", nargs=-1, metavar="[NAME]...")
@click.option(
    "--top", type=click.IntRange(1, 1_000), default=20, show_default=True,
    help="Number of entries to show, highest counts first, when no NAME is given.",
)  # fmt: skip
@cluster_options
@json_option
def stats(
    connect: Callable[[], Client], kind: StatsKind, names: tuple[str, ...], top: int, as_json: bool
) -> None:
    """Show counters per subscription, owner or multicast group.

    Counters start at zero when the cluster starts. For a subscription: its match count and last match time.
    For an owner: the same over all its subscriptions, the notifications sent, and the multicast messages
    that held no match for it (wasted receipts). For a multicast group: the traffic sent to it.

    Without NAME, only owners that have had a listener are shown, by notifications sent. Those sent through
    queues are not counted.

    \b
    Example:
      pubsub-cluster stats subscription --top 5
      pubsub-cluster stats owner ann bob
      pubsub-cluster stats group --json
    """
    wanted: list[str | int] | None = list(names) or None
    if wanted and kind == "group":
        others = [name for name in names if not name.isdecimal()]
        if others:
            raise click.BadParameter(f"{others[0]!r} is not a group number.", param_hint="NAME")
        wanted = [int(name) for name in names]
    with connect() as client:
        items = client.stats(kind, wanted, top=top)
    if as_json:
        emit_json(items)
    elif items:
        echo_lines(_table(items))
    elif kind == "owner" and not names:
        note("No owner has had a listener. For matches, run `pubsub-cluster stats owner NAME`.")
    else:
        note(f"No {kind} counters found.")


def _table(items: list[dict[str, Any]]) -> str:
    from pubsub_cluster.cli.output.render import label, table, terminal_width
    from pubsub_cluster.cli.output.timestamps import format_timestamp

    rows = []
    for item in items:
        shown = dict(item)
        for name in ("handle", "group"):
            if name in shown:
                shown[name] = str(shown[name])  # an id: no thousands separators
        if shown.get("last_match") is not None:
            shown["last_match"] = format_timestamp(shown["last_match"])
        rows.append(list(shown.values()))
    return table([label(name) for name in items[0]], rows, width_max=terminal_width())
