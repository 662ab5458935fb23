"""``listen`` and ``forget``: receive an owner's notifications and delete durable receivers."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from pubsub_cluster.cli.common import EXIT_ERROR, cluster_options, emit_json, json_option, note
from pubsub_cluster.cli.output.render import counted
from pubsub_cluster.cli.output.terminal import echo

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client
    from pubsub_cluster.client.listener import Listener

SILENCE_NOTE = "Lost the connection to the cluster; reconnecting. Press Ctrl-C to stop."
RETURN_NOTE = "Reconnected to the cluster."


@click.command()
@click.argument("owner", required=False)
@click.option("--all", "all_owners", is_flag=True, help="Print the notifications of all owners.")
@click.option("--unmatched", is_flag=True, help="Print the events that match no subscription.")
@click.option("--count", type=click.IntRange(1), help="Exit after this many notifications.")
@click.option(
    "--idle",
    "idle_s",
    type=click.FloatRange(min=0.0),
    metavar="SECONDS",
    help="Exit after being idle this long.",
)
@click.option(
    "--durable", metavar="NAME", help="Durable receiver name; notifications are kept while offline."
)
@cluster_options
@json_option
def listen(
    connect: Callable[[], Client],
    owner: str | None,
    all_owners: bool,
    unmatched: bool,
    count: int | None,
    idle_s: float | None,
    durable: str | None,
    as_json: bool,
) -> None:
    """Print an owner's notifications as they arrive.

    Prints each event that matches subscriptions of OWNER, with their ids and handles, until Ctrl-C. If this
    listener is too slow, the number of dropped notifications is reported. If the connection is lost, the
    command reports it and reconnects.

    With --all, prints the notifications of all owners of the tenant, each with its owner.

    With --unmatched, prints the events that match no subscription instead, up to a few thousand per second.

    With --durable, the cluster stores OWNER's notifications from the first use of NAME onwards, until a
    listener with that NAME has printed them. `pubsub-cluster forget` deletes the receiver.

    \b
    Example:
      pubsub-cluster listen ann
      pubsub-cluster listen ann --json --count 10 | jq '.ids, .event'
      pubsub-cluster listen ann --durable mailer
      pubsub-cluster listen --all
      pubsub-cluster listen --unmatched
    """
    import msgspec

    if (owner is not None) + all_owners + unmatched != 1 or (owner is None and durable is not None):
        raise click.UsageError("Specify either OWNER, --all or --unmatched; --durable requires OWNER.")
    whom = "all owners" if all_owners else "unmatched events" if unmatched else owner
    seen_count = 0
    with (
        connect() as client,
        _listener(client, owner, all_owners, idle_s, durable) as notifications,
    ):
        note(f"Listening for {whom}; press Ctrl-C to stop.")
        for found in notifications:
            if found.dropped:
                note(f"{counted(found.dropped, 'notification')} lost before this one.")
            if as_json:
                emit_json(
                    {
                        "owner": found.owner,
                        "publisher": found.publisher,
                        "batch_id": found.batch_id,
                        "event_index": found.event_index,
                        "handles": list(found.handles),
                        "ids": list(found.ids),
                        "event": found.event,
                        "sequence": found.sequence,
                        "dropped": found.dropped,
                    }
                )
            else:
                named = zip(found.ids, found.handles, strict=True)
                matched = ", ".join(f"{name} (handle {handle})" for name, handle in named)
                if all_owners:
                    matched = f"{found.owner}: {matched}"
                event = msgspec.json.encode(found.event).decode()
                place = f"{found.batch_id}[{found.event_index}]"
                echo(f"{place} -> {matched or 'unmatched'}  {event}")
            seen_count += 1
            if seen_count == count:
                break
    note(f"{counted(seen_count, 'notification')}.")


def _listener(
    client: Client, owner: str | None, all_owners: bool, idle_s: float | None, durable: str | None
) -> Listener:
    def on_silence() -> None:
        note(SILENCE_NOTE)

    def on_return() -> None:
        note(RETURN_NOTE)

    if all_owners:
        return client.listen_all(timeout_s=idle_s, on_silence=on_silence, on_return=on_return)
    if owner is None:
        return client.listen_unmatched(timeout_s=idle_s, on_silence=on_silence, on_return=on_return)
    if durable is None:
        return client.listen(owner, timeout_s=idle_s, on_silence=on_silence, on_return=on_return)
    return client.listen(owner, timeout_s=idle_s, on_silence=on_silence, on_return=on_return, durable=durable)


@click.command()
@click.argument("owner")
@click.argument("name")
@cluster_options
@json_option
@click.pass_context
def forget(ctx: click.Context, connect: Callable[[], Client], owner: str, name: str, as_json: bool) -> None:
    """Delete the durable receiver NAME of OWNER.

    Its stored notifications are discarded. The exit code is 1 if the receiver does not exist.

    \b
    Example:
      pubsub-cluster forget ann mailer
    """
    with connect() as client:
        forgotten = client.forget(owner, name)
    if as_json:
        emit_json({"owner": owner, "durable": name, "forgotten": forgotten})
    elif forgotten:
        echo(f"Forgot the durable receiver {name} of {owner}.")
    else:
        note(f"{owner} has no durable receiver {name}.")
    if not forgotten:
        ctx.exit(EXIT_ERROR)
