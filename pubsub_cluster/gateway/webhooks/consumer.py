"""Holds the webhook process's leases on one queue, which may belong to any tenant.

Leases are short and are extended regularly, so a killed process delays its notifications only briefly. The
outcomes of deliveries are collected for a moment and settled together, which saves requests to the
coordinator.
"""

import asyncio
import contextlib
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Mapping
from itertools import chain, repeat
from typing import Any, NamedTuple

from pubsub_cluster.base.errors import PubSubError, UnknownQueueError
from pubsub_cluster.client.queue_items import QueueItem, QueueItems, items_of
from pubsub_cluster.protocol.messages import Message, Op
from pubsub_cluster.protocol.queues import RECEIPTS_MAX

LEASE_S = 15.0  # how long a killed process delays what it held
EXTEND_INTERVAL_S = 4.0
REPORT_S_MAX = 1.0  # how long the report of new settings may take
LINGER_S = 0.025  # how long an outcome waits for others to share its request
log = logging.getLogger("pubsub_cluster.webhooks")
Ask = Callable[[Op, Mapping[str, Any], bool], Awaitable[Message]]
"""Sends a request; the flag says that the queue's last delivery has failed."""


class Received(NamedTuple):
    """Items whose JSON is still encoded, and when to ask again if there are none; None without a backlog."""

    items: QueueItems
    due_in_s: float | None


class Outcome(NamedTuple):
    """The fields of a ``settle`` request."""

    action: str
    delay_s: float = 0.0
    error: str | None = None
    is_final: bool = False


ACK, RELEASE = Outcome("ack"), Outcome("release")


class Consumer:
    """The leases held on one queue. `run` must be running while there are any."""

    def __init__(self, ask: Ask, tenant: str, name: str) -> None:
        self.is_failing = False
        self._ask_cluster = ask
        self._queue = {"tenant": tenant, "name": name}
        self._held: dict[str, int] = {}  # the nonce of each receipt's notification
        self._outcomes: defaultdict[Outcome, list[str]] = defaultdict(list)
        self._is_due = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None
        self._is_closed = False

    async def receive(self, count_max: int, version: int) -> Received:
        """Lease what is ready, unless the queue's settings are no longer those of `version`."""
        reply = await self._ask(Op.RECEIVE, {"max": count_max, "lease_s": LEASE_S})
        header = reply.header
        if header.get("version") != version:
            await self._send(RELEASE._asdict(), header["receipts"])
            return Received(QueueItems(), REPORT_S_MAX)
        self._held.update(zip(header["receipts"], header.get("nonces", repeat(0)), strict=False))
        return Received(items_of(reply, raw=True), 0.0 if header["more"] else header["due_in_s"])

    def nonces_of(self, items: Iterable[QueueItem]) -> list[int]:
        """Return the `Block.nonce` of each leased item."""
        return [self._held[item.receipt or ""] for item in items]

    async def suspend(self, error: str, version: int) -> None:
        """Make the queue hand out nothing until it is resumed; fails if it has changed since `version`."""
        await self._ask(Op.QUEUE, {"action": "suspend", "error": error, "version": version})

    def settle(self, items: Iterable[QueueItem], outcome: Outcome) -> None:
        """Report an outcome within `LINGER_S`."""
        self._outcomes[outcome] += [item.receipt for item in items if item.receipt]
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(LINGER_S, self._is_due.set)

    def flush(self) -> None:
        """Report the outcomes now."""
        if self._outcomes:
            self._is_due.set()

    def close(self) -> None:
        """Make `run` report the outcomes, release everything else and return."""
        self._is_closed = True
        self._is_due.set()

    async def run(self) -> None:
        """Send outcomes and extend leases until closed."""
        loop = asyncio.get_running_loop()
        extend_at_s = loop.time() + EXTEND_INTERVAL_S
        while not self._is_closed:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout_at(extend_at_s):
                    await self._is_due.wait()
            await self._send_outcomes()
            if loop.time() >= extend_at_s:
                extend_at_s = loop.time() + EXTEND_INTERVAL_S
                await self._send({"action": "extend", "lease_s": LEASE_S}, list(self._held))
        await self._send_outcomes()
        await self._send(RELEASE._asdict(), list(self._held))

    async def _send_outcomes(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        outcomes, self._outcomes, self._timer = self._outcomes, defaultdict(list), None
        self._is_due.clear()
        for receipt in chain.from_iterable(outcomes.values()):
            self._held.pop(receipt, None)
        await asyncio.gather(*(self._send(one._asdict(), receipts) for one, receipts in outcomes.items()))

    async def _send(self, fields: Mapping[str, Any], receipts: list[str]) -> None:
        try:
            for first in range(0, len(receipts), RECEIPTS_MAX):
                await self._ask(Op.SETTLE, {**fields, "receipts": receipts[first : first + RECEIPTS_MAX]})
        except UnknownQueueError:
            pass
        except PubSubError as error:
            log.warning("queue %r may repeat %d notifications: %s", self._queue["name"], len(receipts), error)

    async def _ask(self, op: Op, fields: Mapping[str, Any]) -> Message:
        return await self._ask_cluster(op, {**self._queue, **fields}, self.is_failing)
