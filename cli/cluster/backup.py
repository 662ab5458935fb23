"""``backup``, ``restore`` and ``verify``: manage a running cluster's stored data."""

from __future__ import annotations

import contextlib
import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.shell import shell_word
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    continues_after_interrupt,
    emit_json,
    json_option,
    note,
)
from pubsub_cluster.cli.output.progress import Progress
from pubsub_cluster.cli.output.render import counted, size
from pubsub_cluster.cli.output.terminal import echo

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client


class _FileUnlessFull(click.Path):
    """A file, or the directory of a full backup. For `restore`, the cluster says how to use that."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        is_full = (ctx is not None and ctx.params.get("full")) or os.path.exists(Path(value, MARKER_FILE))
        return Path(value) if is_full else super().convert(value, param, ctx)


FILE = _FileUnlessFull(path_type=Path, dir_okay=False)
MARKER_FILE = "backup.json"  # as in the coordinator, which is too slow to import
WAIT_S_MAX, FULL_WAIT_S_MAX = 3_600.0, 86_400.0


def _named(ctx: click.Context, _: click.Parameter, file: Path) -> Path:
    """Reject ``-``, which would create a file of that name instead of using a pipe."""
    if str(file) == "-":
        raise click.BadParameter("'-' is not supported: the cluster opens the file itself. Give a path.")
    return file


@click.command()
@click.argument("file", metavar="PATH", type=FILE, callback=_named)
@click.option(
    "--full/--rules-only",
    default=True,
    is_eager=True,
    help="Write a data directory with all stored data, or a file for `restore` [default: full].",
)
@click.option(
    "--no-credentials",
    is_flag=True,
    help="With --rules-only: leave out accounts and the secrets of webhooks.",
)
@cluster_options
@json_option
def backup(
    connect: Callable[[], Client], file: Path, full: bool, no_credentials: bool, as_json: bool
) -> None:
    """Write all stored data to the directory PATH.

    PATH becomes a data directory with all that was acknowledged before the backup began. To recover, run
    `start --data` on a copy. With --rules-only, PATH is a file for `restore`. It has the subscriptions, queue
    definitions and accounts, but no waiting notifications, alert state, durable receivers or tuning settings.

    The cluster serves meanwhile, and PATH is on its machine. A backup has the data and secrets of all
    tenants, so only its owner can read it. A previous one is replaced only once the new one is complete.

    \b
    Example:
      pubsub-cluster backup /var/backups/alerts
      pubsub-cluster backup --rules-only /var/backups/subscriptions.packed
    """
    if full and no_credentials:
        raise click.UsageError("--no-credentials needs --rules-only: a full backup has all stored data")
    if not full and os.path.isdir(file):
        raise click.UsageError(f"{file} is a full backup: omit --rules-only, or choose another path")
    earlier = _identity(file)
    with connect() as client, continues_after_interrupt("backup"):
        if full:
            found = _full_backup(client, file)
        else:
            found = client.backup(file, full=False, credentials=not no_credentials, timeout_s=WAIT_S_MAX)
    if earlier is not None and _identity(file) == earlier:
        raise StoreError(
            "the new backup is not visible here",
            seen=f"the cluster has its own {file.absolute().parent}, which may be deleted when it stops",
            remedy="Choose another folder: see docs/operations/deploy.md.",
        )
    _print_result(found, "Backed up", file, as_json)
    if full and not as_json:
        note(
            f"It has {size(found['size_bytes'])}, with {counted(found['queues'], 'queue')} and "
            f"{counted(found['accounts'], 'account')}, and all waiting notifications and alert state."
        )
        _note_omissions(found)
        note(f"To recover: pubsub-cluster start --data {shell_word(found['directory'])}")
        note("That start turns the backup into a live data directory, so keep a copy of it.")
    elif not as_json:
        note(f"It also has {counted(found['queues'], 'queue')} and {counted(found['accounts'], 'account')}.")
        _note_omissions(found)
    for warning in found.get("warnings", ()):
        note(f"Warning: {warning}")


def _full_backup(client: Client, directory: Path) -> dict[str, Any]:
    with contextlib.ExitStack() as shown:
        bar, done_bytes = None, 0

        def show(progress: dict[str, Any]) -> None:
            nonlocal bar, done_bytes
            bar = bar or shown.enter_context(Progress("backup", progress["total_bytes"], "B"))
            bar.advance(progress["done_bytes"] - done_bytes, progress["stage"])
            done_bytes = progress["done_bytes"]

        return client.backup(directory, on_progress=show, timeout_s=FULL_WAIT_S_MAX)


@click.command()
@click.argument("file", type=FILE, callback=_named)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
@json_option
def restore(connect: Callable[[], Client], file: Path, yes: bool, as_json: bool) -> None:
    """Replace all subscriptions with those in a FILE of `backup --rules-only`, and add its queues.

    Ids, handles, owners, validity windows and expressions are restored. Subscriptions that are not in the
    backup are removed. Queues that the cluster lacks are added, empty; existing ones keep their settings,
    secrets and notifications. Accounts are taken only if the cluster has never had any.

    FILE is validated first, and nothing changes if it is invalid. The cluster restarts, which takes a few
    seconds; clients wait and retry.

    \b
    Example:
      pubsub-cluster restore /var/backups/subscriptions.packed --yes
    """
    if not yes and not as_json and not os.path.isdir(file):  # the cluster refuses a directory
        _confirm()
    with connect() as client, continues_after_interrupt("restore"):
        found = client.restore(file, timeout_s=WAIT_S_MAX)
    _print_result(found, "Restored", file, as_json)
    if not as_json and "queues_added" in found:
        suspended = f" ({found['queues_suspended']:,} suspended)" if found["queues_suspended"] else ""
        note(
            f"Added {counted(found['queues_added'], 'queue')}{suspended} and "
            f"{counted(found['accounts'], 'account')}; kept {counted(found['queues_kept'], 'queue')} "
            "that already existed."
        )
        _note_omissions(found)
    for warning in found.get("warnings", ()):
        note(f"Warning: {warning}")


@click.command()
@click.option(
    "--sample", type=click.IntRange(min=0), help="Number of subscriptions to compare in full [default: 1000]."
)
@cluster_options
@json_option
@click.pass_context
def verify(ctx: click.Context, connect: Callable[[], Client], sample: int | None, as_json: bool) -> None:
    """Check that storage, catalogue and index agree.

    Checks every stored file against its checksums, and compares the handles of all subscriptions on disk and
    in memory. For a sample, it also compares ids, owners and expressions, and checks the index against direct
    evaluation on generated events. Prints a one-line summary. The exit code is 1 if anything is damaged or
    differs.



    \b
    Example:
      pubsub-cluster verify
      pubsub-cluster verify --sample 100000 --json
    """
    with connect() as client, continues_after_interrupt("verification"):
        found = client.verify(sample, timeout_s=WAIT_S_MAX)
    if as_json:
        emit_json(found)
    else:
        echo(
            f"{counted(found['in_store'], 'subscription')} in the store, {found['in_catalogue']:,} in the "
            f"catalogue, {found['in_layout']:,} of them in the layout; {found['compared']:,} compared, "
            f"{counted(found['events'], 'event')} with {counted(found['matches'], 'match', 'matches')}: "
            f"{counted(found['differences'], 'difference')}"
        )
        for line in found["examples"]:
            note(f"  {line}")
    if found["differences"]:
        ctx.exit(EXIT_ERROR)


def _identity(file: Path) -> tuple[int, ...] | None:
    """Return a value that changes when the file is written, or None if this user may not look."""
    try:
        status = file.stat()
    except FileNotFoundError:
        return ()
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns


def _confirm() -> None:
    """Ask for confirmation; without a terminal, point to ``--yes``."""
    try:
        is_wanted = click.confirm("Replace all subscriptions of the cluster?", err=True)
    except click.Abort:
        if sys.stdin.isatty():
            raise
        raise click.UsageError("cannot ask for confirmation without a terminal: pass --yes") from None
    if not is_wanted:
        raise click.Abort


def _note_omissions(found: dict[str, Any]) -> None:
    note(f"Not in the backup: {'; '.join(found['not_included'])}.")


def _print_result(found: dict[str, Any], verb: str, file: Path, as_json: bool) -> None:
    if as_json:
        emit_json({"file": str(file.absolute()), **found})
        return
    many = counted(found["subscriptions"], "subscription")
    echo(f"{verb} {many}, version {found['version']:,}: {file}")


@click.command()
@cluster_options
@json_option
def scrub(connect: Callable[[], Client], as_json: bool) -> None:
    """Rewrite the files without the data of erased owners.

    The cluster does this by itself within a week of an erasure, and serves meanwhile.

    \b
    Example:
      pubsub-cluster scrub
    """
    with connect() as client, continues_after_interrupt("scrub"):
        found = client.scrub(timeout_s=WAIT_S_MAX)
    if as_json:
        emit_json(found)
    else:
        echo(f"Scrubbed the data directory in {found['seconds']:.1f} s.")
