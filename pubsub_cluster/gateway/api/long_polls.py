"""Waits for a queue's notifications on behalf of HTTP clients."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator

from starlette.requests import ClientDisconnect, Request

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.gateway.http.callers import CALLERS_MAX, TENANT_SHARE, Caller
from pubsub_cluster.gateway.http.connections import CONNECTIONS_MAX
from pubsub_cluster.gateway.http.draining import Drain
from pubsub_cluster.protocol.queues import Receive

STEP_S = 1.0  # below `DRAIN_S_MAX`, so a stopping gateway leaves no request at the coordinator
# Each wait holds a connection and a token's place; the other half is for requests that end soon.
WAITS_MAX, WAITING_CALLERS_MAX = CONNECTIONS_MAX // 2, int(CALLERS_MAX * TENANT_SHARE) // 2


class LongPolls:
    """Waits in steps, and stops between them if the client has left or the gateway is stopping."""

    def __init__(self, drain: Drain) -> None:
        self._drain = drain
        self._waits: Counter[Caller] = Counter()

    async def receive(self, request: Request, caller: Caller, name: str, options: Receive) -> QueueItems:
        """Lease notifications, with their JSON undecoded; raises `ClientDisconnect` or `PubSubError`."""
        client, end_s = caller.listening_client, time.monotonic() + options.wait_s

        async def step(wait_s: float) -> QueueItems:
            items = await client.queue_receive(
                name, max=options.max, wait_s=wait_s, lease_s=options.lease_s, raw=True
            )
            if await request.is_disconnected():
                if items:
                    await client.queue_release(name, items)
                raise ClientDisconnect
            return items

        items = await step(0.0)
        if not items and options.wait_s:
            with self._waiting(caller):
                while not (items or self._drain.has_started) and (left_s := end_s - time.monotonic()) > 0:
                    items = await step(min(left_s, STEP_S))
        return items

    @contextlib.contextmanager
    def _waiting(self, caller: Caller) -> Iterator[None]:
        waits = self._waits
        if waits.total() >= WAITS_MAX or (caller not in waits and len(waits) >= WAITING_CALLERS_MAX):
            raise BusyError(
                "too many requests are waiting for notifications",
                limit=f"{WAITS_MAX:,} requests of {WAITING_CALLERS_MAX} tokens",
                remedy="Retry later, or receive without `wait_s`.",
            )
        waits[caller] += 1
        try:
            yield
        finally:
            waits[caller] -= 1
            if not waits[caller]:
                del waits[caller]
