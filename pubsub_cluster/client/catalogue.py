"""Splits subscription changes into pipelined, idempotent requests."""

import re
from collections import deque
from collections.abc import AsyncGenerator, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from itertools import islice
from types import MappingProxyType
from typing import Any

import orjson

from pubsub_cluster.base.errors import (
    CallerError,
    DuplicateIdError,
    PreconditionError,
    ProtocolError,
    PubSubError,
    UnknownIdError,
)
from pubsub_cluster.calls.changes import (
    ITEMS_PER_REQUEST,
    Subscription,
    encode_item,
    encode_items,
    parts_of,
    results_of,
    subscriptions_from,
    with_restart_remedy,
    with_wire_values,
)
from pubsub_cluster.calls.reporting import report_findings
from pubsub_cluster.client.session import Sender, Session, ask_in_order
from pubsub_cluster.client.transport.connection import Request
from pubsub_cluster.language.record import Name, name_text
from pubsub_cluster.protocol.messages import (
    DESCRIBED_AT_LEAST,
    DESCRIBED_IDS_MAX,
    LISTED_MAX,
    RETAINED_DEFAULT,
    SUBSCRIBE_ITEM_FIELDS,
    UPDATE_ITEM_FIELDS,
    Fields,
    Op,
    as_json,
)

REQUESTS_IN_FLIGHT = 4


class _Entry:
    """An item in flight and its result, which is None until the reply arrives."""

    __slots__ = ("item", "result")

    def __init__(self, item: Mapping[str, Any]) -> None:
        self.item = item
        self.result: dict[str, Any] | PubSubError | None = None


class _Parts:
    """Splits items into JSON lists that each fit one request.

    Iteration yields the entries and JSON of the next request. An item that cannot be encoded gets its error
    as result. Entries are dropped once their results are taken, so the input may be larger than memory.
    """

    def __init__(
        self,
        items: Iterable[Mapping[str, Any]],
        fields: Fields,
        size_bytes_max: int,
        count_max: int,
    ) -> None:
        self._coming = map(with_wire_values, items)
        self._fields = fields
        self._size_bytes_max = size_bytes_max
        self._count_max = count_max
        self._entries: deque[_Entry] = deque()

    def __iter__(self) -> Iterator[tuple[Sequence[_Entry], bytes]]:
        while items := list(islice(self._coming, self._count_max)):
            entries = list(map(_Entry, items))
            self._entries += entries
            data = encode_items(items, self._fields, self._size_bytes_max)
            if data is not None:
                yield entries, data
            else:
                yield from self._one_by_one(entries)

    def take_results(self) -> list[dict[str, Any] | PubSubError]:
        """Remove and return the leading results that have arrived."""
        entries = self._entries
        results = []
        while entries and (result := entries[0].result) is not None:
            results.append(result)
            entries.popleft()
        return results

    def _one_by_one(self, entries: list[_Entry]) -> Iterator[tuple[Sequence[_Entry], bytes]]:
        encoded: list[bytes] = []
        good: list[_Entry] = []
        for entry in entries:
            try:
                encoded.append(encode_item(entry.item, self._fields, self._size_bytes_max))
                good.append(entry)
            except PubSubError as error:
                entry.result = error
        for start, stop in parts_of(encoded, self._count_max, self._size_bytes_max):
            yield good[start:stop], _joined(encoded[start:stop])


def _subscriptions(
    results: list[dict[str, Any] | PubSubError], reported: set[str]
) -> list[Subscription | PubSubError]:
    made = subscriptions_from(results)
    report_findings(made, reported)
    return made


def _may_join(fields: Fields) -> Fields:
    """Only a cluster has sets."""
    return fields._replace(optional=fields.optional | {"join"})


def _listed[Id](ids: Iterable[Id]) -> list[Id]:
    if isinstance(ids, str | bytes):
        raise CallerError(
            "a list of ids is needed, not one id",
            seen=ids,
            limit="an iterable of strings",
            remedy="Put it in a list.",
        )
    return list(map(name_text, ids))


def _joined(encoded: list[bytes]) -> bytes:
    return b"[" + b",".join(encoded) + b"]"


class CatalogueCalls:
    """The client's catalogue requests."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._id_count = 0
        self._awaited_change_count = 0

    async def limit(self, name: str) -> int:
        """Return one of the cluster's limits."""
        limits = (await self._session.hello()).get("limits")
        value = limits.get(name) if isinstance(limits, dict) else None
        if not isinstance(value, int):
            raise ProtocolError(f"the cluster's `hello` reply lacks the limit `{name}`", seen=limits)
        return value

    async def batch_limits(self) -> tuple[int, int]:
        """Return the maximum bytes and events per batch."""
        return await self.limit("batch_size_bytes_max"), await self.limit("events_per_batch_max")

    def new_id(self, prefix: str) -> str:
        """Return an id that is unique across clients."""
        self._id_count += 1
        return f"{prefix}-{self._session.client_id}-{self._id_count}"

    def named(self, item: Mapping[str, Any]) -> Mapping[str, Any]:
        """Give an item an id if it has none, so that sending it twice cannot make two subscriptions."""
        if (type(item) is dict or isinstance(item, Mapping)) and item.get("id") is None:
            return {**item, "id": self.new_id("s")}
        return item

    async def subscribe(
        self, items: Iterable[Mapping[str, Any]], retained: int
    ) -> AsyncGenerator[list[Subscription | PubSubError]]:
        """Create subscriptions and yield lists of results in order, as they arrive."""
        more = {} if retained == RETAINED_DEFAULT else {"retained": retained}
        named = map(self.named, items)
        reported: set[str] = set()
        async with aclosing(
            self._change(Op.SUBSCRIBE, named, _may_join(SUBSCRIBE_ITEM_FIELDS), more)
        ) as found:
            async for results in found:
                yield _subscriptions(results, reported)

    async def update(
        self, items: Iterable[Mapping[str, Any]]
    ) -> AsyncGenerator[list[Subscription | PubSubError]]:
        """Replace subscriptions; yields like `subscribe`."""
        reported: set[str] = set()
        async with aclosing(self._change(Op.UPDATE, items, _may_join(UPDATE_ITEM_FIELDS))) as found:
            async for results in found:
                yield _subscriptions(results, reported)

    async def _change(
        self,
        op: Op,
        items: Iterable[Mapping[str, Any]],
        fields: Fields,
        more: Mapping[str, Any] = MappingProxyType({}),
    ) -> AsyncGenerator[list[dict[str, Any] | PubSubError]]:
        # Items are read lazily; `more` holds extra header fields for each request.
        size_bytes_max = await self.limit("batch_size_bytes_max")
        earlier_id_count = self._id_count
        parts = _Parts(items, fields, size_bytes_max, await self._items_max())
        async with aclosing(self._send_parts(op, "items", parts, more)) as found:
            async for entries, request in found:
                part = results_of(await self._session.wait(request), len(entries))
                for entry, result in zip(entries, part, strict=True):
                    if isinstance(result, PubSubError):
                        result = await self._settled(result, entry.item, request, earlier_id_count)
                    entry.result = result
                yield parts.take_results()
        yield parts.take_results()

    async def remove(
        self, ids: Iterable[Name | dict[str, Any]], results: list[PubSubError | None] | None = None
    ) -> list[PubSubError | None]:
        """Unsubscribe ids, or objects with ``id`` and ``if_revision``; return an error or None for each.

        They are appended to `results`, where the caller still has them if a later request fails.
        """
        encoded = [as_json(id) for id in _listed(ids)]
        items_max = await self._items_max()
        results = [] if results is None else results
        size_bytes_max = await self.limit("batch_size_bytes_max")
        parts = (
            (range(first, stop), _joined(encoded[first:stop]))
            for first, stop in parts_of(encoded, items_max, size_bytes_max)
        )
        async with aclosing(self._send_parts(Op.UNSUBSCRIBE, "ids", parts)) as found:
            async for places, request in found:
                for result in results_of(await self._session.wait(request), len(places)):
                    error = result if isinstance(result, PubSubError) else None
                    unsure = isinstance(error, UnknownIdError) and request.crossed_restart
                    results.append(
                        with_restart_remedy(error) if unsure and isinstance(error, UnknownIdError) else error
                    )
        return results

    async def describe(self, ids: Iterable[Name], expressions: bool) -> list[dict[str, Any] | PubSubError]:
        """Return what the cluster knows of each subscription, in order."""
        wanted = _listed(ids)
        results: list[dict[str, Any] | PubSubError] = []
        more = {"expressions": True} if expressions else {}
        step = DESCRIBED_IDS_MAX
        while part := wanted[len(results) : len(results) + step]:
            reply = await self._session.ask(Op.DESCRIBE, {"ids": part, **more})
            answered_count = max(len(reply.header.get("results") or ()), DESCRIBED_AT_LEAST)
            results += results_of(reply, min(len(part), answered_count))
            step = min(2 * answered_count, DESCRIBED_IDS_MAX)
        return results

    async def await_given_up(self) -> None:
        """Wait for changes that were given up but may still be in progress, before reading what to change.

        The cluster keeps a client's changes in order, and answers one that has no effect after the others.
        """
        if (count := self._session.connection.given_up_change_count) != self._awaited_change_count:
            await self.remove([self.new_id("unused")])
            self._awaited_change_count = count

    async def remove_listed(self, owner: Name | None, expired: bool = False) -> int:
        """Unsubscribe all that `pages` yields; return their number."""
        await self.await_given_up()
        removed_count, is_complete = 0, False
        while not is_complete:
            is_complete = True
            async with aclosing(self.pages(owner, expired)) as pages:
                async for items in pages:
                    # With the revision, a rule that was renewed, or passed to another owner, is left alone.
                    named = [{"id": item["id"], "if_revision": item["revision"]} for item in items]
                    for error in await self.remove(named):
                        if error is None:
                            removed_count += 1
                        elif isinstance(error, PreconditionError):
                            is_complete = False
                        elif not isinstance(error, UnknownIdError):
                            raise error
        return removed_count

    async def pages(self, owner: Name | None, expired: bool = False) -> AsyncGenerator[list[dict[str, Any]]]:
        """Yield the items of all pages of the `list` request."""
        after: int | None = 0
        while after is not None:
            items, after = await self.page(after, LISTED_MAX, owner, expired)
            yield items

    async def page(
        self, after: int, limit: int, owner: Name | None, expired: bool = False, described: bool = False
    ) -> tuple[list[dict[str, Any]], int | None]:
        """Return the items of one page, and where the next begins."""
        if limit < 1:
            raise CallerError("`limit` must be at least 1", seen=limit)
        fields: dict[str, Any] = {"after": after}
        if limit < LISTED_MAX:
            fields["limit"] = limit
        if owner is not None:
            fields["owner"] = name_text(owner)
        if expired:
            fields["expired"] = True
        if described:
            fields["described"] = True
        while True:
            page = (await self._session.ask(Op.LIST, fields)).header
            if page["items"] or page["next"] != after:  # else the cluster is still indexing its rows
                return page["items"], page["next"]

    async def _items_max(self) -> int:
        return min(ITEMS_PER_REQUEST, await self.limit("subscriptions_per_request_max"))

    async def _send_parts[Part: Sequence[Any]](
        self,
        op: Op,
        name: str,
        parts: Iterable[tuple[Part, bytes]],
        more: Mapping[str, Any] = MappingProxyType({}),
    ) -> AsyncGenerator[tuple[Part, Request]]:
        """Send JSON lists as requests; yield each part with its finished request, in order.

        A part is encoded while earlier ones are in flight.
        """
        sent: deque[Part] = deque()

        def senders() -> Iterator[Sender]:
            for places, data in parts:
                sent.append(places)
                yield partial(self._session.send, op, {name: orjson.Fragment(data), **more})

        async with aclosing(ask_in_order(self._session, senders(), REQUESTS_IN_FLIGHT)) as found:
            async for request in found:
                yield sent.popleft(), request

    async def _settled(
        self, result: PubSubError, item: Mapping[str, Any], request: Request, earlier_id_count: int
    ) -> dict[str, Any] | PubSubError:
        """Resolve a duplicate-id error that a resend may have caused, if the cluster had forgotten it."""
        if not isinstance(result, DuplicateIdError):
            return result
        own = re.fullmatch(f"s-{self._session.client_id}-([0-9]+)", str(item["id"]))
        if own and int(own[1]) > earlier_id_count:
            # This call has generated the id, so the first send succeeded. An update returns the handle.
            echo = {"id": item["id"], "expr": item["expr"]}
            settled = [part async for part in self._change(Op.UPDATE, [echo], UPDATE_ITEM_FIELDS)]
            return settled[0][0]
        return with_restart_remedy(result) if request.crossed_restart else result
