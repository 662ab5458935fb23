"""What a stream asks of a cluster to keep up with its subscriptions and queues. Internal."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from typing import Any

from pubsub_cluster.base.errors import ForbiddenError, ProtocolError
from pubsub_cluster.client.blocking import run
from pubsub_cluster.client.client import Client, catalogue_version
from pubsub_cluster.client.transport.connection import incarnation_of
from pubsub_cluster.protocol.messages import LISTED_MAX, PROTOCOL_VERSION, Message, Op, as_json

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
    while (page := _ask(client, Op.CHANGES, cursor=cursor)) is not None:
        if page["ids"] is None:
            return None, page["cursor"]
        ids |= dict.fromkeys(page["ids"])
        end = page["version"] if end is None else min(end, page["version"])
        if page["reached"] >= end:
            return list(ids), page["cursor"]
        cursor = page["cursor"]
    state = _catalogue_state(client)
    return [] if state == cursor else None, state


def row_pages(client: Client) -> Iterator[Message | None]:
    """Yield the replies to `rows` that cover the account's subscriptions; None if the cluster lacks it."""
    after = 0
    while after is not None:
        yield (page := _reply(client, Op.ROWS, {"after": after, "limit": LISTED_MAX}))
        if page is None:
            return
        after = page.header["next"]


def keyed_queue_orders(client: Client) -> list[str | None]:
    """Return the distinct ``order_by`` of the tenant's queues that have a ``key``; None stands for none.

    An earlier release that does not show the account all queues gives ``[None]``.
    """
    reply = _ask(client, Op.ORDERS)
    return sorted(_listed_orders(client) if reply is None else reply["result"], key=lambda one: one or "")


def _catalogue_state(client: Client) -> str:
    # The cluster may restart at any point, so the version belongs to either life.
    state = _incarnation(client), catalogue_version(client), _scope(client), _incarnation(client)
    return hashlib.blake2b(as_json(state), digest_size=16).hexdigest()


def _incarnation(client: Client) -> tuple[Any, Any]:
    """Ask anew: `Client.hello` may still have the reply from before a restart."""
    reply = _ask(client, Op.HELLO, client="following", version=PROTOCOL_VERSION, replies=True)
    assert reply is not None
    return incarnation_of(reply)


def _listed_orders(client: Client) -> set[str | None]:
    if _scope(client)[1] is not None:
        return {None}
    orders: set[str | None] = set()
    after = 0
    try:
        while (reply := _ask(client, Op.QUEUE, action="list", name=None, after=after)) is not None:
            page = reply["result"]
            orders |= {one.get("order_by") for one in page["queues"] if one.get("key") is not None}
            if (after := page["next"]) is None:
                return orders
    except ForbiddenError:
        pass
    return {None}


def _scope(client: Client) -> tuple[str | None, str | None]:
    reply = _ask(client, Op.WHOAMI)
    return (None, None) if reply is None else (reply["result"]["tenant"], reply["result"]["owner"])


def _ask(client: Client, op: Op, /, **fields: Any) -> dict[str, Any] | None:
    """Return a reply's header; None if the cluster lacks the op."""
    reply = _reply(client, op, fields)
    return None if reply is None else reply.header


def _reply(client: Client, op: Op, fields: dict[str, Any]) -> Message | None:
    try:
        with client._session:
            return run(client._session.ask(op, fields))
    except ProtocolError as error:
        if error.condition != "no such op":
            raise
        return None
