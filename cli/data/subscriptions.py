"""``subscribe``, ``update``, ``pause``, ``resume`` and ``unsubscribe``: single subscriptions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, BinaryIO

import click

from pubsub_cluster.base.errors import CallerError, PubSubError
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_json,
    json_option,
    note,
    note_error,
    parse_expression,
)
from pubsub_cluster.cli.inputs import dialect_option, print_note
from pubsub_cluster.cli.output.render import counted, printable
from pubsub_cluster.cli.output.terminal import echo
from pubsub_cluster.language.record import about_clear_when
from pubsub_cluster.language.timestamps import parse_timestamp
from pubsub_cluster.protocol.messages import RETAINED_DEFAULT, RETAINED_PER_REPLY_MAX

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from pubsub_cluster.client import Client, Subscription


@click.command()
@click.argument("expression")
@dialect_option
@click.option("--id", "subscription_id", help="Subscription id [default: assigned by the cluster].")
@click.option("--owner", help="Owner to notify of matches (see `listen`).")
@click.option("--metadata", metavar="JSON", help="A JSON object to store with the subscription.")
@click.option("--valid-from", metavar="TIMESTAMP", help="Start of validity (inclusive).")
@click.option("--valid-until", metavar="TIMESTAMP", help="End of validity (exclusive).")
@click.option("--clear-when", metavar="EXPRESSION", help="For keyed queues: when a key is back to normal.")
@click.option("--queue", "queues", metavar="NAME", multiple=True, help="Notify only this queue; repeatable.")
@click.option("--set", "set_name", metavar="SET", help="Put it into this set (see `apply`).")
@click.option("--paused", is_flag=True, help="Create it paused (see `resume`).")
@click.option("--retained", type=click.IntRange(0, RETAINED_PER_REPLY_MAX), default=RETAINED_DEFAULT,
              show_default=True, help="Maximum number of matching retained events to print.")  # fmt: skip
@cluster_options
@json_option
def subscribe(
    connect: Callable[[], Client],
    expression: str,
    dialect: str | None,
    subscription_id: str | None,
    owner: str | None,
    metadata: str | None,
    valid_from: str | None,
    valid_until: str | None,
    paused: bool,
    retained: int,
    as_json: bool,
    clear_when: str | None = None,
    queues: tuple[str, ...] = (),
    set_name: str | None = None,
) -> None:
    """Add a subscription.

    When the command returns, the subscription is on disk and applies to every later event. Matching
    retained events (see `publish --valid-until`) are printed, one per line.

    EXPRESSION is in text form, or in JSON form if it begins with a brace; see docs/guides/rules.md.
    Timestamps are RFC 3339 or microseconds since the epoch.

    \b
    Example:
      pubsub-cluster subscribe 'origin = "JFK" AND dest IN ("LAX", "SFO") AND dep_delay > 60' --owner ann
      pubsub-cluster subscribe '{"attr": "price", "op": ">", "value": 100}' --id high-price
      pubsub-cluster subscribe 'price > 100' --owner ann --metadata '{"note": "sell"}'
    """
    stored = None if metadata is None else _parse_metadata(metadata)
    with connect() as client:
        made = client.subscribe(
            parse_expression(expression, dialect),
            id=subscription_id,
            owner=owner,
            set=set_name,
            valid_from=parse_timestamp("--valid-from", valid_from),
            valid_until=parse_timestamp("--valid-until", valid_until),
            metadata=stored,
            enabled=not paused,
            clear_when=None if clear_when is None else _parse_condition(clear_when, dialect),
            queue=queues or None,
            retained=retained,
        )
    _print_made("Subscribed", made, as_json)


@click.command()
@click.argument("subscription_id", metavar="ID")
@click.argument("expression", required=False)
@dialect_option
@click.option(
    "--metadata", metavar="JSON", help="A JSON object that replaces the metadata; `none` clears it."
)
@click.option("--valid-from", metavar="TIMESTAMP", help="Start of validity (inclusive); `none` clears it.")
@click.option("--valid-until", metavar="TIMESTAMP", help="End of validity (exclusive); `none` clears it.")
@click.option("--clear-when", metavar="EXPRESSION", help="When a key is back to normal; `none` removes it.")
@click.option(
    "--queue",
    "queues",
    metavar="NAME",
    multiple=True,
    help="Replaces its queues; repeatable. `none` removes them.",
)
@cluster_options
@json_option
def update(
    connect: Callable[[], Client],
    subscription_id: str,
    expression: str | None,
    dialect: str | None,
    metadata: str | None,
    valid_from: str | None,
    valid_until: str | None,
    as_json: bool,
    clear_when: str | None = None,
    queues: tuple[str, ...] = (),
) -> None:
    """Change the expressions, metadata, validity or queues of a subscription.

    The update is atomic: each event sees either the old or the new version. The owner and the handle are
    unchanged, as is whatever you omit. EXPRESSION and timestamps are as for `subscribe`.

    \b
    Example:
      pubsub-cluster update high-price 'price > 200'
      pubsub-cluster update high-price --valid-until none
    """
    window = {"valid_from": ("--valid-from", valid_from), "valid_until": ("--valid-until", valid_until)}
    given: dict[str, Any] = {
        name: None if text == "none" else parse_timestamp(option, text)
        for name, (option, text) in window.items()
        if text is not None
    }
    if metadata is not None:
        given["metadata"] = None if metadata == "none" else _parse_metadata(metadata)
    if clear_when is not None:
        given["clear_when"] = None if clear_when == "none" else _parse_condition(clear_when, dialect)
    if queues:
        given["queue"] = None if queues == ("none",) else queues
    if expression is not None:
        given["expression"] = parse_expression(expression, dialect)
    elif (dialect and clear_when is None) or not given:
        raise click.UsageError("Missing argument 'EXPRESSION'.")
    with connect() as client:
        made = client.update(subscription_id, **given)
    _print_made("Updated", made, as_json)


@click.command()
@click.argument("ids", nargs=-1, required=True, metavar="ID...")
@cluster_options
@json_option
def pause(connect: Callable[[], Client], ids: tuple[str, ...], as_json: bool) -> None:
    """Stop subscriptions from matching until they are resumed.

    If an id is unknown, the others are still paused and the exit code is 1.

    \b
    Example:
      pubsub-cluster pause high-price
    """
    with connect() as client:
        results = client.update_many([{"id": name, "enabled": False} for name in ids], strict=False)
    _print_results(ids, results, "paused", "Paused", as_json)


@click.command()
@click.argument("ids", nargs=-1, required=True, metavar="ID...")
@cluster_options
@json_option
def resume(connect: Callable[[], Client], ids: tuple[str, ...], as_json: bool) -> None:
    """Let paused subscriptions match again.

    They match only later events. If an id is unknown, the others are still resumed and the exit code is 1.

    \b
    Example:
      pubsub-cluster resume high-price
    """
    with connect() as client:
        results = client.update_many([{"id": name, "enabled": True} for name in ids], strict=False)
    _print_results(ids, results, "resumed", "Resumed", as_json)


def _parse_condition(text: str, dialect: str | None) -> Any:
    try:
        return parse_expression(text, dialect)
    except CallerError as error:
        raise about_clear_when(error) from None


def _parse_metadata(text: str) -> dict[str, Any]:
    import msgspec

    try:
        return msgspec.json.decode(text, type=dict[str, Any])
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise CallerError(
            f"--metadata is not a JSON object: {error}",
            seen=text,
            remedy="""Write it in single quotes: --metadata '{"note": "sell"}'""",
        ) from None


def _print_made(done: str, made: Subscription, as_json: bool) -> None:
    for finding in made.warnings:
        note(f"Warning: {finding}")
    if as_json:
        shown = {"id": made.id, "handle": made.handle, "clauses": made.clauses, "never": made.never}
        if made.retained.error is not None:
            shown["retained"] = {"error": made.retained.error.to_dict()}
        elif made.retained.count:
            shown["retained"] = {"count": made.retained.count, "events": made.retained.events}
        if made.warnings:
            shown["warnings"] = [finding._asdict() for finding in made.warnings]
        emit_json(shown)
        return
    form = f"{made.clauses} clause" + ("" if made.clauses == 1 else "s")
    echo(f"{done} {printable(made.id)} (handle {made.handle}, {form}).")
    if made.retained.error is not None:
        note_error(made.retained.error, title="Warning")
    for entry in made.retained.events:
        emit_json(entry["event"])
    if made.retained.count:
        shown_count = len(made.retained.events)
        part = f"; showing the last {shown_count:,}" if 0 < shown_count < made.retained.count else ""
        note(f"It matches {counted(made.retained.count, 'retained event')}{part}.")


@click.command()
@click.argument("ids", nargs=-1, metavar="[ID]...")
@click.option("--file", "files", type=click.File("rb"), multiple=True,
              help="File with one id per line; repeatable, - is standard input.")  # fmt: skip
@click.option("--all-of", "owner", metavar="OWNER", help="Remove all subscriptions of this owner instead.")
@click.option("--discard", is_flag=True, help="With --all-of, also delete their notifications in queues.")
@click.option("--expired", is_flag=True, help="Remove all expired subscriptions, or those of --all-of.")
@cluster_options
@json_option
def unsubscribe(
    connect: Callable[[], Client],
    ids: tuple[str, ...],
    files: tuple[BinaryIO, ...],
    owner: str | None,
    as_json: bool,
    discard: bool = False,
    expired: bool = False,
) -> None:
    """Remove subscriptions by their ids.

    If an id is unknown, the others are still removed and the exit code is 1. All files are read
    before anything is removed.

    \b
    Example:
      pubsub-cluster unsubscribe high-price alert-17
      pubsub-cluster list --set shop | jq -r .id | pubsub-cluster unsubscribe --file -
      pubsub-cluster unsubscribe --all-of ann
      pubsub-cluster unsubscribe --expired
    """
    if expired and (ids or files or discard):
        raise click.UsageError("--expired cannot be combined with ids or --discard.")
    if owner is not None or expired:
        if ids or files:
            raise click.UsageError("--all-of cannot be combined with ids.")
        with connect() as client:
            if owner is None or expired:
                count = client.unsubscribe_expired(owner=owner)
            else:
                count = client.unsubscribe_owner(owner, discard=discard)
        if as_json:
            emit_json({"removed_count": count})
        else:
            removed = counted(count, "expired subscription" if expired else "subscription")
            echo(f"Removed {removed}." if owner is None else f"Removed {removed} of {printable(owner)}.")
        return
    if discard:
        raise click.UsageError("--discard requires --all-of.")
    if not ids and not files:
        raise click.UsageError("Specify an ID or --file.")
    for file in files:
        ids = (*ids, *read_ids(file))
    with connect() as client:
        results = client.unsubscribe_many(list(ids), strict=False)
    _print_results(ids, results, "removed", "Unsubscribed", as_json)


def _print_results(ids: Sequence[str], results: Sequence[object], key: str, verb: str, as_json: bool) -> None:
    refused = {
        name: found for name, found in zip(ids, results, strict=True) if isinstance(found, PubSubError)
    }
    done = [name for name in ids if name not in refused]
    if as_json:
        emit_json({key: done, "refused": {name: error.to_dict() for name, error in refused.items()}})
    else:
        for name in done:
            echo(f"{verb} {printable(name)}.")
    for name, error in refused.items():
        note_error(error, title=f"Error: {name}")
    if refused:
        raise SystemExit(EXIT_ERROR)


def read_ids(file: BinaryIO) -> list[str]:
    """Return the ids of a file, one per line, or raise `EventError` if it cannot be read to its end."""
    from pubsub_cluster.readers.subscriptions import LineReader

    try:
        blocks = LineReader(file, on_note=print_note).blocks()
        found = [line.rstrip(b"\r").decode() for block in blocks for line in block.lines]
    except CallerError as error:
        error.remedy = "Write one id per line; nothing was removed."
        raise
    return [name for name in found if name]


@click.command()
@click.argument("owner")
@cluster_options
@json_option
def erase(connect: Callable[[], Client], owner: str, as_json: bool) -> None:
    """Remove everything of an owner who has left.

    That is their subscriptions, notifications, dead letters, alert state, durable receivers and own queues.
    The bytes leave the files within a week, or with `scrub`.

    \b
    Example:
      pubsub-cluster erase ann
    """
    with connect() as client:
        found = client.erase_owner(owner)
    if as_json:
        emit_json(found)
        return
    removed = counted(found["subscriptions"], "subscription"), counted(found["notifications"], "notification")
    echo(f"Erased {' and '.join(removed)} of {printable(owner)}.")
    for name in found["queues_kept"]:
        note(f"The queue {name} still lists this owner. Change or delete it, and erase again.")
