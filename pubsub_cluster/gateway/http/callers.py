"""Connections to the cluster, by bearer token.

The token accompanies every message, so the coordinator decides what a request may do. The gateway checks a
token and its roles early only to avoid reading an upload that would be refused.
"""

from __future__ import annotations

import contextlib
import math
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated, Any

from fastapi import Depends, Request

from pubsub_cluster.base.errors import BusyError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.http.publishing import PublishingClient

CALLERS_MAX = 512
TIMEOUT_S = 30.0


class Caller:
    """The holder of one token.

    Attributes
    ----------
    client : PublishingClient
        Has the token's rights, and is shared by all its requests.
    identity : dict
        The reply to `whoami`.
    use_count : int
        Requests and feeds that need the connections to stay open.
    """

    def __init__(self, data_dir: Path, token: str) -> None:
        self._data_dir, self._token = data_dir, token
        self._listening_client: AsyncClient | None = None
        self._verified_s = -math.inf
        self.client = self.connect()
        self.identity: dict[str, Any] = {}
        self.use_count = 0

    def connect(self) -> PublishingClient:
        """Return a new client with the token's rights; close it after use."""
        return PublishingClient(self._data_dir, timeout_s=TIMEOUT_S, notified_by="unicast", token=self._token)

    @property
    def listening_client(self) -> AsyncClient:
        """A second connection, so that replies never queue behind notifications."""
        self._listening_client = self._listening_client or self.connect()
        return self._listening_client

    @property
    def is_idle(self) -> bool:
        """Whether it can be closed; admitted requests are not in `use_count`."""
        return not self.use_count and not self.client.has_pending

    async def verify(self, age_s_max: float) -> None:
        """Ask who holds the token, unless a recent answer exists; raises `AuthenticationError`."""
        if time.monotonic() - self._verified_s >= age_s_max:
            self.identity = await self.client.whoami()
            self._verified_s = time.monotonic()
            # A stable name lets the cluster recognise a retry after the gateway has restarted.
            self.client.publisher = f"http:{self.identity['account']}"

    async def limits(self) -> Limits:
        """Return the cluster's limits."""
        hello = await self.client.hello()
        return Limits(**hello["limits"], values_per_event_max=hello["values_per_event_max"])

    async def close(self) -> None:
        """Close the connections."""
        await self.client.close()
        if self._listening_client is not None:
            await self._listening_client.close()


class Callers:
    """The most recent callers, whose connections are kept for reuse."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._by_token: dict[str, Caller] = {}

    @contextlib.asynccontextmanager
    async def use(self, token: str, age_s_max: float = 0.0) -> AsyncIterator[Caller]:
        """Give a token's verified caller; raises `AuthenticationError` or `BusyError`."""
        if token not in self._by_token and len(self._by_token) >= CALLERS_MAX:
            await self._evict()
        caller = self._by_token[token] = self._by_token.get(token) or Caller(self._data_dir, token)
        caller.client.used_s = time.monotonic()
        caller.use_count += 1
        try:
            await caller.verify(age_s_max)
            yield caller
        finally:
            caller.use_count -= 1
            if not caller.identity and not caller.use_count:
                self._by_token.pop(token, None)
                await caller.close()

    async def close(self) -> None:
        """Close all connections."""
        while self._by_token:
            await self._by_token.popitem()[1].close()

    async def _evict(self) -> None:
        idle = [(caller.client.used_s, token) for token, caller in self._by_token.items() if caller.is_idle]
        if not idle:
            raise BusyError("too many tokens are in use at once", limit=CALLERS_MAX, remedy="Retry later.")
        await self._by_token.pop(min(idle)[1]).close()


async def _current_caller(request: Request) -> Caller:
    caller: Caller = request.state.caller
    return caller


CurrentCaller = Annotated[Caller, Depends(_current_caller)]
"""A route parameter of this type receives the authenticated caller."""
