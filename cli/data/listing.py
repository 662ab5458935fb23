"""``list``: print subscriptions in the format that ``load`` reads.

Descriptions are fetched page by page, so memory does not grow with the catalogue.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any

import click

from pubsub_cluster.base.errors import LimitError, PubSubError, UnknownIdError
from pubsub_cluster.cli.common import (
    EXIT_ERROR,
    cluster_options,
    emit_lines,
    json_option,
    note_error,
)
from pubsub_cluster.language.dialects import item_fields
from pubsub_cluster.protocol.messages import DESCRIBED_AT_LEAST

if TYPE_CHECKING:
    from collections.abc import Callable

    from pubsub_cluster.client import Client


@click.command("list")
@click.argument("ids", nargs=-1, metavar="[ID]...")
@click.option("--owner", help="List only this owner's subscriptions.")
@click.option(
    "--set", "set_name", metavar="SET", help="List only the subscriptions of this set (see `apply`)."
)
@click.option("--expired", is_flag=True, help="List only subscriptions whose valid_until has passed.")
@cluster_options
@json_option
def list_(
    connect: Callable[[], Client],
    ids: tuple[str, ...],
    owner: str | None,
    set_name: str | None,
    as_json: bool,
    expired: bool = False,
) -> None:
    """Print subscriptions, one per line.

    Lists all subscriptions, oldest first, or those with the given ids. With or without --json, each line is
    a JSON object that `load` accepts: id, owner, dialect, expr and clear_when (as written), valid_from and
    valid_until (microseconds since the epoch), metadata, queue, and enabled if it is false. A member of a set
    has set and enabled. Unset fields are omitted. An unknown id is reported on standard error, with --json
    also as an object with "id" and "error", and the exit code is 1.

    A stored rule that would now be refused as a mistake is printed in a spelling that confirms its meaning,
    with a note on standard error.

    Concurrent changes may or may not appear. Use `backup` for a consistent snapshot.

    \b
    Example:
      pubsub-cluster list --owner ann
      pubsub-cluster list late alert-17 | jq .expr
      pubsub-cluster list > all.ndjson && pubsub-cluster load all.ndjson --data ./other
    """
    if expired and ids:
        raise click.UsageError("--expired cannot be combined with ids.")
    from pubsub_cluster.cli.data.stored_mistakes import Confirmer
    from pubsub_cluster.system.memory import rare_collections

    is_complete = True
    with connect() as client, rare_collections():
        confirmer = Confirmer(client)
        if ids or (set_name is not None and not expired):
            pages = described(client, ids or client.set_members(set_name or ""))
        else:
            pages = _listed(client, owner or None, expired)
        for found in pages:
            lines = []
            for name, description in found:
                if not isinstance(description, PubSubError):
                    if owner in (None, description["owner"]) and set_name in (None, description["set"]):
                        lines.append(line_of(confirmer.confirmed(description)))
                elif ids or not isinstance(
                    description, UnknownIdError
                ):  # else it was removed since it was listed
                    is_complete = False
                    note_error(description, title=f"Error: {name}")
                    if as_json:
                        lines.append({"id": name, "error": description.to_dict()})
            emit_lines(lines)
    if not is_complete:
        raise SystemExit(EXIT_ERROR)


def _listed(client: Client, owner: str | None, expired: bool) -> Iterator[list[tuple[str, Any]]]:
    after: int | None = 0
    while after is not None:
        items, after = client.description_page(after, owner=owner, expired=expired)
        yield [(item["id"], item) for item in items]


def described(client: Client, ids: Iterable[str]) -> Iterator[list[tuple[str, dict[str, Any] | PubSubError]]]:
    """Yield pages of ``(id, description or error)``."""
    coming = iter(ids)
    while some := list(islice(coming, DESCRIBED_AT_LEAST)):
        results = client.describe_many(some, expressions=True)
        for i, result in enumerate(results):
            if isinstance(result, LimitError):  # the reply was full; each fits on its own
                results[i] = client.describe_many([some[i]], expressions=True)[0]
        yield list(zip(some, results, strict=True))


def line_of(description: dict[str, Any]) -> dict[str, Any]:
    """Return the fields of an output line, omitting the handle and unset values."""
    line = {"id": description["id"], "owner": description["owner"]}
    line |= item_fields(description["expr"], description.get("clear_when"))
    for key in "valid_from", "valid_until", "metadata", "queue":
        if description[key] is not None:
            line[key] = description[key]
    if description["set"] is not None:  # all readers accept `set` if it comes with `enabled`
        line["enabled"], line["set"] = description["enabled"], description["set"]
    elif not description["enabled"]:
        line["enabled"] = False
    return line
