"""What streams and bridges ask of a cluster to keep up with it. Internal."""

from collections.abc import Iterator
from typing import Any

from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.client import Client
from pubsub_cluster.protocol.messages import LISTED_MAX, Message, Op

_CURSOR_LENGTH_MAX = 256


def changed_ids(client: Client, cursor: str | None) -> tuple[list[str] | None, str]:
    """Return the account's distinct ids that were added, edited or removed since a cursor, and the next one.

    They cover every change that was acknowledged before the call. They are None if they cannot be known;
    the caller must then list all subscriptions, after this call.
    """
    if cursor is not None and (len(cursor) > _CURSOR_LENGTH_MAX or not cursor.isascii()):
        cursor = None
    ids: dict[str, None] = {}
    end: int | None = None
    while True:
        page = _ask(client, Op.CHANGES, cursor=cursor).header
        if page["ids"] is None:
            return None, page["cursor"]
        ids |= dict.fromkeys(page["ids"])
        end = page["version"] if end is None else min(end, page["version"])
        if page["reached"] >= end:
            return list(ids), page["cursor"]
        cursor = page["cursor"]


def row_pages(client: Client) -> Iterator[Message]:
    """Yield the replies to `rows` that cover the account's subscriptions."""
    after = 0
    while after is not None:
        yield (page := _ask(client, Op.ROWS, after=after, limit=LISTED_MAX))
        after = page.header["next"]


def keyed_queue_orders(client: Client) -> list[str | None]:
    """Return the distinct ``order_by`` of the tenant's queues that have a ``key``; None stands for none."""
    return sorted(_ask(client, Op.ORDERS).header["result"], key=lambda one: one or "")


def exchange_bookmarks(
    client: Client, epoch: str, values: dict[str, str | None], timeout_s: float
) -> dict[str, Any]:
    """Return the reply to `bookmarks`. The client must have made a call before."""
    session, fields = client._session, {"epoch": epoch, "values": values}
    with session:
        return run(session.wait(session.submit(Op.BOOKMARKS, fields, (), timeout_s))).header


def _ask(client: Client, op: Op, /, **fields: Any) -> Message:
    with client._session:
        return run(client._session.ask(op, fields))
