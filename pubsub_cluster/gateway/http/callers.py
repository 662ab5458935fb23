"""Connections to the cluster, by bearer token.

The token accompanies every message, so the coordinator decides what a request may do. The gateway checks a
token and its roles early only to avoid reading an upload that would be refused.
"""

import asyncio
import contextlib
import logging
import math
import resource
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Annotated, Any

from fastapi import Depends, Request

from pubsub_cluster.base.errors import AuthenticationError, BusyError, PubSubError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.client.aio import AsyncClient
from pubsub_cluster.gateway.http.publishing import PublishingClient
from pubsub_cluster.protocol.access import is_login_name
from pubsub_cluster.protocol.batch_ids import HTTP_PUBLISHER

CALLERS_MAX = 640
TENANT_SHARE = 0.8
DESCRIPTORS_PER_CALLER = 20  # two connections, each with a ZeroMQ context
DESCRIPTOR_SHARE = 0.75  # the rest is for HTTP connections and files
IDLE_S_MAX = 60.0  # as long as a queue counts a connection among its `consumers`
SWEEP_S = 4.0
TIMEOUT_S = 30.0
log = logging.getLogger("pubsub_cluster.gateway")


class Caller:
    """The holder of one token.

    Attributes
    ----------
    client : PublishingClient
        Has the token's rights, and is shared by all its requests.
    identity : dict
        The reply to `whoami`.
    tenant : str or None
        The tenant in whose share it has a place; None until its token is accepted, and after a refusal.
    use_count : int
        Requests and feeds that need the connections to stay open.
    """

    def __init__(self, data_dir: Path, token: str) -> None:
        self._data_dir, self._token = data_dir, token
        self._listening_client: AsyncClient | None = None
        self._verified_s = -math.inf
        self.client = self.connect()
        self.identity: dict[str, Any] = {}
        self.tenant: str | None = None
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
    def sender(self) -> str:
        """The name under which its idempotency keys count: the account's, or one for all login tokens.

        Each login token is an account, but only the cluster's owner gets them, and all have the same rights.
        """
        name: str = self.identity["account"]
        return "login-*" if is_login_name(name) else name

    @property
    def is_idle(self) -> bool:
        """Whether it can be closed; admitted requests are not in `use_count`."""
        return not self.use_count and not self.client.has_pending

    @property
    def has_expired(self) -> bool:
        """Whether its last request began more than `IDLE_S_MAX` ago."""
        return time.monotonic() - self.client.used_s > IDLE_S_MAX

    async def verify(self, age_s_max: float) -> None:
        """Ask who holds the token, unless a recent answer exists; raises `AuthenticationError`."""
        if time.monotonic() - self._verified_s >= age_s_max:
            self.identity = await self.client.whoami()
            self._verified_s = time.monotonic()
            # A stable name lets the cluster recognise a retry after the gateway has restarted.
            self.client.publisher = f"{HTTP_PUBLISHER}{self.sender}"

    async def limits(self) -> Limits:
        """Return the cluster's limits."""
        hello = await self.client.hello()
        return Limits(**hello["limits"])

    async def close(self) -> None:
        """Close the connections."""
        await self.client.close()
        if self._listening_client is not None:
            await self._listening_client.close()


class Callers:
    """The recent callers, whose connections are kept for reuse within the limit on open files."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._by_token: dict[str, Caller] = {}
        descriptors_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._affordable_count = int(descriptors_max * DESCRIPTOR_SHARE) // DESCRIPTORS_PER_CALLER

    @property
    def _count_max(self) -> int:
        return min(CALLERS_MAX, self._affordable_count)

    @property
    def _tenant_count_max(self) -> int:
        return math.ceil(self._count_max * TENANT_SHARE)

    @contextlib.asynccontextmanager
    async def use(self, token: str, age_s_max: float = 0.0) -> AsyncIterator[Caller]:
        """Give a token's verified caller; raises `AuthenticationError` or `BusyError`."""
        while token not in self._by_token and len(self._by_token) >= self._count_max:
            await self._evict(self._by_token, "tokens", self._count_max)
        caller = self._by_token[token] = self._by_token.get(token) or Caller(self._data_dir, token)
        caller.client.used_s = time.monotonic()
        caller.use_count += 1
        try:
            await caller.verify(age_s_max)
            if caller.tenant is None:
                await self._admit(caller)
            yield caller
        except AuthenticationError:
            caller.tenant = None
            raise
        finally:
            caller.use_count -= 1
            if caller.tenant is None and caller.is_idle:
                await self._drop(token, caller)

    async def sweep(self) -> None:
        """Close the callers that have been idle for `IDLE_S_MAX`, and those whose token has ended."""
        for token, caller in list(self._by_token.items()):
            if caller.is_idle and not caller.has_expired:
                try:
                    await caller.verify(SWEEP_S)
                except AuthenticationError:
                    caller.tenant = None
                except PubSubError:  # the cluster is busy, or the caller was evicted meanwhile
                    continue
            if caller.is_idle and (caller.tenant is None or caller.has_expired):
                await self._drop(token, caller)

    async def keep_sweeping(self) -> None:
        """Call `sweep` regularly, until cancelled."""
        while True:
            await asyncio.sleep(SWEEP_S)
            try:
                await self.sweep()
            except Exception:
                log.exception("closing idle connections failed")

    async def close(self) -> None:
        """Close all connections."""
        while self._by_token:
            await self._by_token.popitem()[1].close()

    async def _admit(self, caller: Caller) -> None:
        """Count a new caller towards its tenant's share, which leaves room for the other tenants."""
        tenant = caller.identity["tenant"]
        others = {token: one for token, one in self._by_token.items() if one.tenant == tenant}
        caller.tenant = tenant  # first, since other requests run during an eviction
        if len(others) >= self._tenant_count_max:
            try:
                await self._evict(others, "tokens of this tenant", self._tenant_count_max)
            except BusyError:
                caller.tenant = None
                raise

    async def _evict(self, among: dict[str, Caller], what: str, limit: int) -> None:
        idle = [(caller.client.used_s, token) for token, caller in among.items() if caller.is_idle]
        if not idle:
            remedy = "Close some streams, or retry later."
            raise BusyError(f"too many {what} are in use at once", limit=limit, remedy=remedy)
        _, token = min(idle)
        await self._drop(token, among[token])

    async def _drop(self, token: str, caller: Caller) -> None:
        if self._by_token.get(token) is caller:
            await self._by_token.pop(token).close()


async def _current_caller(request: Request) -> Caller:
    caller: Caller = request.state.caller
    return caller


CurrentCaller = Annotated[Caller, Depends(_current_caller)]
"""A route parameter of this type receives the authenticated caller."""
