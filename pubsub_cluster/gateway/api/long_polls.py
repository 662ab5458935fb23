"""Waits for a queue's notifications on behalf of HTTP clients.

It waits in short steps, so that it notices when the client has left or the gateway is stopping. Notifications
that were leased for a client that has left are released at once. Each wait holds a connection, so the number
of waits is limited to leave room for other requests.
"""

import contextlib
import time
from collections import Counter
from collections.abc import Iterator

from starlette.requests import ClientDisconnect, Request

from pubsub_cluster.client.queue_items import QueueItems
from pubsub_cluster.gateway.http.callers import CALLERS_MAX, TENANT_SHARE, Caller
from pubsub_cluster.gateway.http.connections import CONNECTIONS_MAX
from pubsub_cluster.gateway.http.draining import Drain
from pubsub_cluster.gateway.http.slots import Slots
from pubsub_cluster.protocol.queues import Receive

STEP_S = 1.0  # below `DRAIN_S_MAX`, so a stopping gateway leaves no request at the coordinator
# Each wait holds a connection and a token's place; the other half is for requests that end soon.
WAITS_MAX, WAITING_CALLERS_MAX = CONNECTIONS_MAX // 2, int(CALLERS_MAX * TENANT_SHARE) // 2


class LongPolls:
    """Waits in steps, and stops between them if the client has left or the gateway is stopping."""

    def __init__(self, drain: Drain, connections: Slots) -> None:
        self._drain, self._connections = drain, connections
        remedy = "Retry later, or receive without `wait_s`."
        self._waits = Slots(WAITS_MAX, "too many requests are waiting for notifications", remedy)
        self._callers = Slots(WAITING_CALLERS_MAX, "too many tokens are waiting for notifications", remedy)
        self._counts: Counter[Caller] = Counter()
        self._places: dict[Caller, contextlib.ExitStack] = {}  # each holds one slot of `_callers`

    async def receive(self, request: Request, caller: Caller, name: str, options: Receive) -> QueueItems:
        """Lease notifications, with their JSON undecoded; raises `ClientDisconnect` or `PubSubError`."""
        client, end_s = caller.listening_client, time.monotonic() + options.wait_s

        async def step(wait_s: float, ack: list[str] | None = None) -> QueueItems:
            items = await client.queue_receive(
                name, max=options.max, wait_s=wait_s, lease_s=options.lease_s, raw=True, ack=ack
            )
            if await request.is_disconnected():
                if items:
                    await client.queue_release(name, items)
                raise ClientDisconnect
            return items

        items = await step(0.0, options.ack)
        counts = items.acknowledged
        if not items and options.wait_s:
            with self._waiting(caller):
                while not (items or self._drain.has_started) and (left_s := end_s - time.monotonic()) > 0:
                    items = await step(min(left_s, STEP_S))
        items.acknowledged = counts
        return items

    @contextlib.contextmanager
    def _waiting(self, caller: Caller) -> Iterator[None]:
        with self._waits.hold(caller.identity), self._connections.hold(caller.identity):
            if caller not in self._counts:
                place = contextlib.ExitStack()
                place.enter_context(self._callers.hold(caller.identity))
                self._places[caller] = place
            self._counts[caller] += 1
            try:
                yield
            finally:
                self._counts[caller] -= 1
                if not self._counts[caller]:
                    del self._counts[caller]
                    self._places.pop(caller).close()
