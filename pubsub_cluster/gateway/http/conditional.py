"""Adds conditional calls to the client: they read queues and sets with their tags, and change them by tag.

The coordinator compares the tag as it makes the change, so that no other request can come in between.
`preconditions` has the HTTP side of such requests.
"""

from collections.abc import Iterable, Mapping, Sequence, Set
from functools import reduce
from operator import xor
from typing import Any

from pubsub_cluster.base.errors import BusyError, PreconditionError, PubSubError, UnknownQueueError
from pubsub_cluster.base.tenants import check_label
from pubsub_cluster.calls.changes import Subscription
from pubsub_cluster.calls.plans import Definition, Plan
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.client.replacing import create_or_replace
from pubsub_cluster.gateway.http.preconditions import Preconditions
from pubsub_cluster.protocol.messages import Op
from pubsub_cluster.protocol.sets import set_tag

ATTEMPTS_MAX = 5


class _ConditionalDefinition(Definition):
    """Checks the conditions whenever the set is read, and has the coordinator check that it is still so."""

    conditions: Preconditions | None = None
    _tag_read: str | None = None

    def plan(self, stored: Mapping[str, int], dry_run: bool) -> Plan:
        if self.conditions is not None:
            self._tag_read = _tag_of(stored)
            self.conditions.check(self._tag_read or None, "set")
        return super().plan(stored, dry_run)

    def fields(self) -> dict[str, Any]:
        return super().fields() | ({} if self._tag_read is None else {"if_tag": self._tag_read})


class ConditionalClient(AsyncClient):
    """An `AsyncClient` for conditional requests. The tag of something that does not exist is empty."""

    async def store(
        self,
        items: Sequence[dict[str, Any]],
        replaceable: Set[str],
        retained: int = 0,
        conditions: Preconditions | None = None,
    ) -> list[tuple[Subscription | PubSubError, bool]]:
        """Do `create_or_replace` under the conditions of a request."""
        check = None if conditions is None else conditions.check
        return await create_or_replace(self._catalogue, items, retained, replaceable, check)

    async def tagged_queue(self, name: str, action: str = "get", **fields: Any) -> tuple[dict[str, Any], str]:
        """Return the result of a ``queue`` request, and the queue's tag afterwards."""
        header = (await self._session.ask(Op.QUEUE, {"action": action, "name": name, **fields})).header
        return dict(header["result"]), header.get("tag", "")

    async def change_queue(
        self, name: str, action: str, conditions: Preconditions | None, **fields: Any
    ) -> tuple[dict[str, Any], str]:
        """Put or delete a queue, like `tagged_queue`; raise `PreconditionError` if a condition is false."""
        if conditions is None:
            return await self.tagged_queue(name, action, **fields)
        for _ in range(ATTEMPTS_MAX):
            try:
                _, tag = await self.tagged_queue(name)
            except UnknownQueueError:
                if action != "put":  # 404 takes precedence (RFC 9110, 13.2.1)
                    raise
                tag = ""
            conditions.check(tag or None, "queue")
            try:
                return await self.tagged_queue(name, action, if_tag=tag, **fields)
            except PreconditionError:
                continue
        raise BusyError("other requests keep changing this queue", seen=name, remedy="Retry.")

    async def attempt(self, op: Op, fields: dict[str, Any]) -> None:
        """Send a request that is expected to be denied."""
        await self._session.ask(op, fields)

    async def counted_tail(self, after: int, **filters: str) -> dict[str, Any]:
        """Like `tail`, but return the whole reply, which tells what the sample has missed."""
        return await self._inspect(
            Op.TAIL, after=after, **{name: text for name, text in filters.items() if text}
        )

    async def tagged_set(self, name: str) -> tuple[list[str], str]:
        """Return the sorted ids of a set, and its tag."""
        digests = await self._digests(check_label(name, "set"))
        return sorted(digests), _tag_of(digests)

    async def change_set(
        self,
        name: str,
        rules: Iterable[Mapping[str, Any]],
        conditions: Preconditions | None,
        *,
        owner: str | None = None,
        queues: Mapping[str, Mapping[str, Any]] | None = None,
        dry_run: bool = False,
        allow_empty: bool = False,
        adopt: bool = False,
    ) -> tuple[Plan, str]:
        """Like `apply`, but also return the tag of `rules`; raises `PreconditionError`."""
        definition = await self._compute(
            lambda: _ConditionalDefinition(check_label(name, "set"), rules, owner)
        )
        definition.conditions = conditions
        plan = await self._apply(definition, queues, dry_run, allow_empty, adopt)
        return plan, _tag_of(definition.digests)


def _tag_of(digests: Mapping[str, int]) -> str:
    return set_tag(len(digests), reduce(xor, digests.values(), 0))
