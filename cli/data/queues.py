"""``queue``: manage queues, consume from them, and handle their backlogs and dead letters."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Any

import click
import msgspec

from pubsub_cluster.base.errors import CallerError, ReplyTimeoutError, UnknownQueueError
from pubsub_cluster.base.tenants import DEFAULT_TENANT
from pubsub_cluster.cli.alert_options import ALERT_OPTIONS, SECONDS
from pubsub_cluster.cli.common import cluster_options, emit_json, json_option, note
from pubsub_cluster.cli.groups import CommandGroup
from pubsub_cluster.cli.output import queue_text
from pubsub_cluster.cli.output.render import counted, printable
from pubsub_cluster.cli.output.terminal import echo_lines, inert_json
from pubsub_cluster.protocol.queues import (
    ATTEMPTS_DEFAULT,
    BACKLOG_DEFAULT,
    CATCHING_UP,
    LEASE_S_DEFAULT,
    RECEIVE_DEFAULT,
    RECEIVE_MAX,
    WAIT_S_MAX,
    WEBHOOK_ATTEMPTS_DEFAULT,
    Webhook,
)

if TYPE_CHECKING:
    from pubsub_cluster.client import Client, QueueItem

SECRET_NOTE = "Keep the secret, to verify the webhook's signatures. It cannot be shown again."
ITEMS_PER_PAGE = 1_000
QUEUES_SHOWN = 200  # a table takes about a millisecond per row
_RECEIPTS = click.argument("receipts", nargs=-1, required=True)
_PAGING = (
    click.option(
        "--after", type=click.IntRange(0), default=0, metavar="SEQUENCE", help="Start after this one."
    ),
    click.option(
        "--max", "max_count", type=click.IntRange(1), metavar="N",
        help=f"List at most N [default: {RECEIVE_DEFAULT}; all with --json].",
    ),
)  # fmt: skip
_DEAD_LETTERS = (
    click.argument("sequences", nargs=-1, type=click.IntRange(1)),
    click.option("--all", "takes_all", is_flag=True, help="All dead letters of the queue."),
)


@click.group(
    cls=CommandGroup, synonyms={"create": "put", "add": "put", "remove": "delete", "consume": "receive"}
)
def queue() -> None:
    """Manage queues and consume their notifications.

    A queue stores the notifications of many owners until a consumer acknowledges them or a webhook accepts
    them.

    \b
    Example:
      pubsub-cluster queue put mail
      pubsub-cluster queue receive mail --follow --ack
    """


def _queue_command(*parameters: Callable[[Any], Any]) -> Callable[[Callable[..., None]], click.Command]:
    """Declare a command that takes a queue's NAME, `parameters`, the cluster options and ``--json``."""

    def declare(function: Callable[..., None]) -> click.Command:
        for add in reversed((click.argument("name"), *parameters, cluster_options, json_option)):
            function = add(function)
        return queue.command()(function)

    return declare


def _print_result(result: Any, text: str, as_json: bool) -> None:
    if as_json:
        emit_json(result)
    else:
        echo_lines(text)


@_queue_command(
    click.option("--owner", "owners", multiple=True, help="Take notifications of this owner; repeatable."),
    click.option("--owner-prefix", metavar="TEXT", help="Take only those of owners that start with this."),
    click.option(
        "--include", type=click.Choice(["metadata", "expr"]), multiple=True,
        help="Add this field of the matching subscriptions; repeatable.",
    ),
    click.option(
        "--attempts-max", type=int, metavar="N",
        help=f"Deliveries to try [default: {ATTEMPTS_DEFAULT}; webhook: {WEBHOOK_ATTEMPTS_DEFAULT}].",
    ),
    click.option(
        "--backlog-max", type=int, metavar="N",
        help=f"Notifications at which it is full [default: {BACKLOG_DEFAULT:,}].",
    ),
    click.option(
        "--on-full", type=click.Choice(["refuse", "drop_oldest"]),
        help="Refuse publications or drop notifications [default: refuse].",
    ),
    click.option("--digest", "digest_s", **SECONDS, help="Hold each owner's notifications this long."),
    click.option(
        "--digest-at", metavar="TIME", help='Digests at 08:00, "Mon 08:00" (weekly) or "1 08:00" (monthly).'
    ),
    click.option("--time-zone", metavar="NAME", help="Of --digest-at, such as Europe/Berlin [default: UTC]."),
    *ALERT_OPTIONS,
    click.option("--silence", "silence_s", **SECONDS, help="Report a key without a match for this long."),
    click.option("--outage", "outage_s", **SECONDS, help="Count no silence after so long without any match."),
    click.option("--webhook", "url", metavar="URL", help="Post the notifications to this URL."),
    click.option(
        "--body", type=click.Choice(["notification", "event"]), help="What to post [default: notification]."
    ),
    click.option("--batch-max", type=int, metavar="N", help="Above 1, post arrays of up to N [default: 1]."),
    click.option("--digest-max", type=int, metavar="N", help="Post a larger digest in parts of up to N."),
    click.option(
        "--header", "headers", multiple=True, metavar="'NAME: VALUE'|@FILE",
        help="Send this header, or those in a file; repeatable.",
    ),
    click.option("--webhook-timeout", **SECONDS, help="Time limit of a post [default: 15]."),
    click.option("--concurrency", type=int, metavar="N", help="Posts in flight [default: 8]."),
    click.option(
        "--dead-letter-status", "dead_letter_statuses", type=int, multiple=True, metavar="STATUS",
        help="Make a dead letter at once if a post gets this status; repeatable.",
    ),
    click.option(
        "--reset", "resets", multiple=True, metavar="OPTION",
        help="Return the setting of this option, such as cooldown, to its default; repeatable.",
    ),
)  # fmt: skip
def put(
    connect: Callable[[], Client], name: str, resets: Sequence[str], as_json: bool, **options: Any
) -> None:
    """Create a queue, or change the settings that are given.

    By default it takes the notifications of all owners, from now on. An existing queue keeps its
    notifications, and the settings that you omit.

    \b
    Example:
      pubsub-cluster queue put mail --owner-prefix user: --digest 3600 --include metadata
      pubsub-cluster queue put daily --key listing.id --digest-at 08:00 --time-zone Europe/Berlin
      pubsub-cluster queue put orders --owner billing --webhook https://example.com/hook
      pubsub-cluster queue put daily --backlog-max 40000000 --reset time-zone
    """
    settings = {key: value for key, value in options.items() if value not in (None, ())}
    if "headers" in settings:
        settings["headers"] = dict(_headers(settings["headers"]))
    settings |= dict.fromkeys(_reset_settings(resets, options))
    if "webhook_timeout" in settings:
        settings["timeout_s"] = settings.pop("webhook_timeout")
    if webhook := {key: settings.pop(key) for key in Webhook.__struct_fields__ if key in settings}:
        settings["webhook"] = None if webhook == {"url": None} else webhook
    with connect() as client:
        stored = client.queue_put(name, **settings)
    verb = "Created" if stored["created"] else "Updated"
    _print_result(stored, f"{verb} the queue {name}.\n{queue_text.settings(stored)}", as_json)
    if stored.get("secret"):
        note(SECRET_NOTE)


def _reset_settings(resets: Sequence[str], options: dict[str, Any]) -> Iterator[str]:
    """Yield the name in `options` of each option that ``--reset`` names."""
    names = {one.opts[0].lstrip("-"): one.name for one in put.params if one.name in options}
    for option in resets:
        if (name := names.get(option.lstrip("-"))) is None:
            raise click.BadParameter(f"{option!r} is not one of {', '.join(names)}.", param_hint="--reset")
        if options[name] not in (None, ()):
            raise click.UsageError(f"Either give --{option.lstrip('-')} or reset it.")
        yield name


def _headers(given: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield names and values. Errors quote neither: a malformed header may still hold a secret."""
    for one in given:
        lines = [one]
        if one.startswith("@"):
            with click.open_file(one[1:], encoding="utf-8-sig", errors="replace") as file:
                lines = [line for line in file if line.strip()]
        for line in lines:
            name, colon, value = line.partition(":")
            if not colon:
                raise click.BadParameter("write each header as 'Name: value'.", param_hint="--header")
            yield name.strip(), value.strip()


@queue.command("list")
@cluster_options
@json_option
def list_(connect: Callable[[], Client], as_json: bool) -> None:
    """List the queues with their backlogs.

    The table has at most 200: suspended ones, those with dead letters, then the largest. --json has all.

    \b
    Example:
      pubsub-cluster queue list
      pubsub-cluster queue list --json | jq '.[] | select(.dead_letters > 0) | .name'
    """
    with connect() as client:
        found = client.queue_list()
    if as_json:
        emit_json(found)
    elif found:
        found.sort(
            key=lambda one: (not one["suspended"], not one["dead_letters"], -one["backlog"], one["name"])
        )
        echo_lines(queue_text.listing(found[:QUEUES_SHOWN]))
        if len(found) > QUEUES_SHOWN:
            note(f"{QUEUES_SHOWN} of {len(found):,} queues are shown; --json lists all.")
    else:
        note("There are no queues. Create one with `pubsub-cluster queue put NAME`.")


@_queue_command()
def show(connect: Callable[[], Client], name: str, as_json: bool) -> None:
    """Show a queue's settings and figures.

    \b
    Example:
      pubsub-cluster queue show mail
    """
    with connect() as client:
        found = client.queue_get(name)
    _print_result(found, queue_text.page(found), as_json)


@_queue_command()
def delete(connect: Callable[[], Client], name: str, as_json: bool) -> None:
    """Delete a queue and its notifications.

    \b
    Example:
      pubsub-cluster queue delete mail
    """
    with connect() as client:
        if not client.queue_delete(name):
            raise UnknownQueueError(
                "no queue has this name", seen=name, remedy="See `pubsub-cluster queue list`."
            )
    _print_result({"name": name, "deleted": True}, f"Deleted the queue {name}.", as_json)


@_queue_command(
    click.option(
        "--max", "max_count", type=click.IntRange(1, RECEIVE_MAX), default=RECEIVE_DEFAULT, show_default=True,
        metavar="N", help="Notifications to lease at a time.",
    ),
    click.option(
        "--wait", "wait_s", **SECONDS, help="Wait this long for the first; with --follow, for the next."
    ),
    click.option(
        "--lease", "lease_s", **SECONDS, default=LEASE_S_DEFAULT, show_default=True,
        help="Deliver again what is not acknowledged in this time.",
    ),
    click.option("--follow", is_flag=True, help="Keep receiving, until Ctrl-C or until --wait expires."),
    click.option("--ack", "acknowledges", is_flag=True, help="Acknowledge notifications once written."),
)  # fmt: skip
def receive(
    connect: Callable[[], Client],
    name: str,
    max_count: int,
    wait_s: float | None,
    lease_s: float,
    follow: bool,
    acknowledges: bool,
    as_json: bool,
) -> None:
    """Lease notifications and print them as JSON lines.

    Settle them with `queue ack` or `queue nack`; until then their owners get no others. --ack acknowledges
    whatever has been written, even to a pipe whose reader never gets to it. What cannot be written is handed
    back.

    \b
    Example:
      pubsub-cluster queue receive mail --follow --ack >> mail.ndjson
      pubsub-cluster queue receive mail --wait 10 > batch.ndjson
    """
    if sys.stdout is None:
        raise CallerError("standard output is closed", remedy="Redirect it to a file or a pipe.")
    is_endless = follow and wait_s is None
    count, is_lost = 0, False
    written: Sequence[QueueItem] = ()  # for the next receive to acknowledge
    with connect() as client:
        while True:
            if is_endless:  # late receipts are reported only when the wait ends
                wait_s = 1.0 if written else WAIT_S_MAX
            try:
                items = client.queue_receive(
                    name, max=max_count, wait_s=wait_s or 0.0, lease_s=lease_s, raw=True, ack=written
                )
                _note_late(items.acknowledged["late"])
                _deliver(client, name, items)
                written = items if acknowledges else ()
            except ReplyTimeoutError:
                if not is_endless:
                    raise
                if not is_lost:
                    note("The cluster does not answer; retrying. Press Ctrl-C to stop.")
                is_lost = True
                continue
            count, is_lost = count + len(items), False
            if not (is_endless or (follow and items)):
                break
        if written:
            _note_late(client.queue_ack(name, written)["late"])
        if not count and (reason := client.queue_get(name)["suspended"]):
            note(f"The queue is suspended: {printable(reason)}.")
    state = "acknowledged" if acknowledges else f"leased for {lease_s:g} s"
    note(f"{counted(count, 'notification')} {state}." if count else "No notification is ready.")


def _deliver(client: Client, name: str, items: Sequence[QueueItem]) -> None:
    if not items:
        return
    try:
        _write(items)
    except BaseException:
        client.queue_release(name, items)
        raise


def _note_late(late_count: int) -> None:
    if late_count:
        note(f"{counted(late_count, 'lease')} ended before the output was written; raise --lease.")


def _write(items: Sequence[QueueItem]) -> None:
    """Write JSON lines, or raise `OSError`."""
    import msgspec

    # Events are as published, so they may span lines. In JSON, a line break is never part of a value.
    lines = [msgspec.json.encode(item).translate(None, b"\r\n") for item in items]
    stream, rest = sys.stdout.buffer, memoryview(inert_json(b"\n".join([*lines, b""])))
    while rest:  # an unbuffered stream may take only a part
        rest = rest[stream.write(rest) :]
    stream.flush()


@_queue_command(_RECEIPTS)
def ack(connect: Callable[[], Client], name: str, receipts: tuple[str, ...], as_json: bool) -> None:
    """Remove notifications that have been handled.

    With `-`, reads receipts or the output of `queue receive` from standard input, up to its end.

    \b
    Example:
      pubsub-cluster queue ack mail - < batch.ndjson
    """
    given = list(_receipts(receipts))
    with connect() as client:
        counts = client.queue_ack(name, given)
    _print_settled(counts, "Acknowledged", "they are removed too, but may have been delivered again", as_json)


@_queue_command(
    _RECEIPTS,
    click.option(
        "--delay", "delay_s", **SECONDS, default=0.0, help="Wait this long before the next attempt."
    ),
    click.option("--error", metavar="TEXT", help="What went wrong; a dead letter keeps it."),
)
def nack(
    connect: Callable[[], Client],
    name: str,
    receipts: tuple[str, ...],
    delay_s: float,
    error: str | None,
    as_json: bool,
) -> None:
    """Report failed deliveries.

    Each is repeated, or becomes a dead letter if this was its last attempt. `-` works as for `queue ack`.

    \b
    Example:
      pubsub-cluster queue nack mail - --delay 60 --error 'mailbox full' < batch.ndjson
    """
    given = list(_receipts(receipts))
    with connect() as client:
        counts = client.queue_nack(name, given, delay_s=delay_s, error=error)
    _print_settled(counts, "Reported as failed:", "they changed nothing", as_json)


def _receipts(arguments: Sequence[str]) -> Iterator[str]:
    import msgspec

    class Leased(msgspec.Struct):
        receipt: str

    leased = msgspec.json.Decoder(Leased)
    for argument in arguments:
        if argument != "-":
            yield argument
            continue
        for number, line in enumerate(map(bytes.strip, sys.stdin.buffer), 1):
            try:
                if line:
                    yield leased.decode(line).receipt if line.startswith(b"{") else line.decode()
            except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
                raise CallerError(
                    f"line {number} of the input has no receipt",
                    seen=str(error),
                    remedy="Pass the lines of `queue receive`, or one receipt per line. Nothing was settled.",
                ) from None


def _print_settled(counts: dict[str, int], verb: str, if_late: str, as_json: bool) -> None:
    _print_result(counts, f"{verb} {counted(counts['settled'], 'notification')}.", as_json)
    if counts["late"]:
        note(f"Receipts whose lease had ended: {counts['late']:,}; {if_late}.")


@_queue_command(click.option("--owner", help="List only this owner's."), *_PAGING)
def waiting(
    connect: Callable[[], Client],
    name: str,
    owner: str | None,
    after: int,
    max_count: int | None,
    as_json: bool,
) -> None:
    """List waiting notifications, oldest first, without leasing them.

    These include leased ones, and those held for a retry or a digest. --json prints one whole notification
    per line.

    \b
    Example:
      pubsub-cluster queue waiting mail --owner ann
    """
    with connect() as client:
        _print_pages(partial(client.queue_waiting, name, owner=owner), after, max_count, as_json, False)


@_queue_command(click.option("--owner", help="List only this owner's."), _PAGING[1])
def active(
    connect: Callable[[], Client], name: str, owner: str | None, max_count: int | None, as_json: bool
) -> None:
    """List the open alarms of a queue with --notify-cleared.

    These have been reported, and not yet cleared. --json prints one per line.

    \b
    Example:
      pubsub-cluster queue active alarms --owner ann
    """
    with connect() as client:
        alarms = client.queue_active(name, owner)
        if as_json:
            for alarm in islice(alarms, max_count):
                emit_json(msgspec.structs.asdict(alarm))
        elif shown := list(islice(alarms, max_count or RECEIVE_DEFAULT)):
            echo_lines(queue_text.alarms(shown))
        else:
            note("No alarm is open.")
        if next(alarms, None) is not None:
            note("There are more; raise --max.")


@_queue_command(click.argument("sequences", nargs=-1, required=True, type=click.IntRange(1)))
def skip(connect: Callable[[], Client], name: str, sequences: tuple[int, ...], as_json: bool) -> None:
    """Make dead letters of waiting notifications.

    Their owners' later notifications continue at once. `queue waiting` lists the SEQUENCES.

    \b
    Example:
      pubsub-cluster queue skip mail 17
    """
    with connect() as client:
        _print_count(
            "Skipped", client.queue_skip(name, sequences), sequences, as_json, "waiting notification"
        )


@_queue_command(
    click.option("--owner", "owners", multiple=True, help="Those of this owner. Repeatable."),
    click.option("--all", "takes_all", is_flag=True, help="Those of all owners."),
)
def discard(
    connect: Callable[[], Client], name: str, owners: tuple[str, ...], takes_all: bool, as_json: bool
) -> None:
    """Delete the waiting notifications of some owners, or of all.

    This cannot be undone. Dead letters stay, and so do the queue's settings and secret.

    \b
    Example:
      pubsub-cluster queue discard mail --owner ann
      pubsub-cluster queue discard mail --all
    """
    if bool(owners) == takes_all:
        raise click.UsageError("Specify either --owner or --all.")
    with connect() as client:
        count = sum(client.queue_discard(name, owner=owner) for owner in owners)
        count += client.queue_discard(name, all_owners=True) if takes_all else 0
    _print_count("Discarded", count, (), as_json, "waiting notification")


@_queue_command(*_PAGING)
def dead(connect: Callable[[], Client], name: str, after: int, max_count: int | None, as_json: bool) -> None:
    """List dead letters, oldest first.

    These are the notifications that have used up their attempts or were skipped. --json prints one whole
    letter per line.

    \b
    Example:
      pubsub-cluster queue dead mail
      pubsub-cluster queue dead mail --json > dead.ndjson
    """
    with connect() as client:
        _print_pages(partial(client.queue_dead_letters, name), after, max_count, as_json, True)


def _print_pages(
    read: Callable[..., Sequence[QueueItem]], after: int, max_count: int | None, as_json: bool, are_dead: bool
) -> None:
    left = max_count or (sys.maxsize if as_json else RECEIVE_DEFAULT)
    shown: list[QueueItem] = []
    while page := read(after=after, max=min(left + 1, ITEMS_PER_PAGE), raw=True):
        has_more, taken = len(page) > left, page[:left]
        _write(taken) if as_json else shown.extend(taken)
        left, after = left - len(taken), taken[-1].sequence if taken else after
        if has_more:
            break
    if shown:
        echo_lines(queue_text.notifications(shown, with_errors=are_dead))
    if page:
        note(f"There are more; continue with --after {after}.")
    elif not (shown or as_json):
        note("There are no dead letters." if are_dead else "No notification is waiting.")


def _selection(sequences: tuple[int, ...], takes_all: bool) -> tuple[int, ...] | None:
    if bool(sequences) == takes_all:
        raise click.UsageError("Specify either SEQUENCES, as `queue dead` lists them, or --all.")
    return sequences or None


def _print_count(
    verb: str, count: int, sequences: tuple[int, ...], as_json: bool, what: str = "dead letter"
) -> None:
    _print_result({"count": count}, f"{verb} {counted(count, what)}.", as_json)
    if (missing_count := len(set(sequences)) - count) > 0:
        note(f"No {what} was found for {counted(missing_count, 'sequence')}.")


@_queue_command(*_DEAD_LETTERS)
def replay(
    connect: Callable[[], Client], name: str, sequences: tuple[int, ...], takes_all: bool, as_json: bool
) -> None:
    """Queue dead letters again, with new attempts.

    \b
    Example:
      pubsub-cluster queue replay mail 17 18
      pubsub-cluster queue replay mail --all
    """
    selection = _selection(sequences, takes_all)
    with connect() as client:
        _print_count("Replayed", client.queue_replay(name, selection), sequences, as_json)


@_queue_command(*_DEAD_LETTERS)
def purge(
    connect: Callable[[], Client], name: str, sequences: tuple[int, ...], takes_all: bool, as_json: bool
) -> None:
    """Delete dead letters.

    \b
    Example:
      pubsub-cluster queue purge mail --all
    """
    selection = _selection(sequences, takes_all)
    with connect() as client:
        _print_count("Purged", client.queue_purge(name, selection), sequences, as_json)


@_queue_command()
def rotate_secret(connect: Callable[[], Client], name: str, as_json: bool) -> None:
    """Replace a webhook's secret and print the new one.

    For a day, requests are also signed with the previous secret.

    \b
    Example:
      pubsub-cluster queue rotate-secret orders > orders.secret
    """
    with connect() as client:
        secret = client.queue_rotate_secret(name)
    _print_result({"secret": secret}, secret, as_json)
    note(SECRET_NOTE)


@queue.command()
@click.argument("name", required=False)
@click.option(
    "--all",
    "resumes_all",
    is_flag=True,
    help="Resume all queues that a start has suspended. With --tenant, only that tenant's.",
)
@cluster_options
@json_option
def resume(connect: Callable[[], Client], name: str | None, resumes_all: bool, as_json: bool) -> None:
    """End a queue's suspension and all retry delays.

    \b
    Example:
      pubsub-cluster queue resume orders
      pubsub-cluster queue resume --all
    """
    if resumes_all == (name is not None):
        raise click.UsageError("Specify either NAME or --all.")
    with connect() as client:
        found = client.queue_resume_all() if name is None else client.queue_resume(name)
        if name is None and not found["count"]:
            tenant = client.whoami()["tenant"]
            if tenant != DEFAULT_TENANT and not client.queue_list():
                note(f"Warning: the tenant {tenant} has no queues. Check its name, or leave out --tenant.")
    if name is None:
        text = f"Resumed {counted(found['count'], 'queue')}."
        if left := found["still_suspended"]:
            text += f" Still suspended for another reason: {counted(left, 'webhook')}; see `queue list`."
        _print_result(found, text, as_json)
        return
    if reason := found["suspended"]:
        text = f"The webhook is still suspended: {printable(reason)}. Resume it again to end that."
        if reason == CATCHING_UP:
            text = f"The queue is still suspended: {reason}. An account with --owner cannot end that."
        _print_result(found, text, as_json)
        return
    waiting = counted(found["backlog"], "notification")
    _print_result(found, f"Resumed the queue {name}, with {waiting}.", as_json)
