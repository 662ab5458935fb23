"""The gateway's connections to the cluster: when they close, and how many a tenant may have."""

import asyncio
import contextlib
import os
import resource
from collections.abc import Callable, Iterator

import psutil
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import AuthenticationError, BusyError
from pubsub_cluster.gateway import app
from pubsub_cluster.gateway.http import callers
from pubsub_cluster.gateway.http.callers import Callers

pytestmark = [pytest.mark.cluster, pytest.mark.xdist_group("gateway")]
NewAccount = Callable[[str], tuple[str, str]]


@pytest.fixture
def new_account(served: Cluster) -> Iterator[NewAccount]:
    """Returns the name and token of a new account in a tenant."""
    with served.client() as client:

        def add(tenant: str) -> tuple[str, str]:
            name = os.urandom(6).hex()
            return name, client.account_add(name, roles=["subscriber"], tenant=tenant)["token"]

        yield add


def test_revoked_and_idle_callers_are_closed(
    served: Cluster, new_account: NewAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    accounts = refused, revoked, _, busy = [new_account("a") for _ in range(4)]
    monkeypatch.setattr(callers, "SWEEP_S", 0.0)

    async def run() -> None:
        async with contextlib.AsyncExitStack() as stack:
            stack.push_async_callback((pool := Callers(served.data_dir)).close)
            used = []
            for _, token in accounts:
                before = psutil.Process().num_fds()
                async with pool.use(token) as caller:
                    await caller.listening_client.whoami()
                    used.append(caller)
                assert psutil.Process().num_fds() - before <= callers.DESCRIPTORS_PER_CALLER

            def closed() -> list[bool]:
                return [one.client._session.closed and one.listening_client._session.closed for one in used]

            with served.client() as client:
                client.account_revoke(refused[0])
                client.account_revoke(revoked[0])
            with pytest.raises(AuthenticationError):
                await pool.use(refused[1]).__aenter__()
            assert closed() == [True, False, False, False]
            await pool.sweep()
            assert closed() == [True, True, False, False]
            monkeypatch.setattr(callers, "IDLE_S_MAX", 0.0)
            async with pool.use(busy[1]):
                await pool.sweep()
            assert closed() == [True, True, True, False]

    asyncio.run(run())


def test_a_tenant_leaves_descriptors_for_the_others(
    served: Cluster, new_account: NewAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(resource, "getrlimit", lambda _: (140, 140))  # five callers, four of one tenant
        pool = Callers(served.data_dir)

    async def run() -> None:
        async with contextlib.AsyncExitStack() as held:
            held.push_async_callback(pool.close)
            for _ in range(6):  # idle ones make room
                async with pool.use(new_account("a")[1]):
                    pass
            for _ in range(4):
                await held.enter_async_context(pool.use(new_account("a")[1]))
            with pytest.raises(BusyError, match="tokens of this tenant"):
                await held.enter_async_context(pool.use(new_account("a")[1]))
            await held.enter_async_context(pool.use(new_account("b")[1]))
            with pytest.raises(BusyError, match="too many tokens are"):
                await held.enter_async_context(pool.use(new_account("c")[1]))

    asyncio.run(run())


def test_a_stream_holds_its_slot_until_its_reader_leaves(
    served: Cluster, new_account: NewAccount, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(app, "HELD_CONNECTIONS_MAX", 3)
    tokens = [new_account(tenant)[1] for tenant in ("x", "y")]
    gateway = app.create_app(served.data_dir)

    async def run() -> None:
        tasks = []

        async def listen(token: str) -> int:
            sent: asyncio.Queue[dict] = asyncio.Queue()
            incoming: asyncio.Queue[dict] = asyncio.Queue()
            incoming.put_nowait({"type": "http.request"})
            scope = {
                "type": "http",
                "method": "GET",
                "path": "/v1/notifications",
                "raw_path": b"/v1/notifications",
                "query_string": b"owner=ann",
                "headers": [(b"authorization", f"Bearer {token}".encode())],
            }
            tasks.append((asyncio.create_task(gateway(scope, incoming.get, sent.put)), incoming))
            return (await sent.get())["status"]

        async with gateway.router.lifespan_context(gateway):
            for _ in range(2):
                statuses = [await listen(tokens[at]) for at in (0, 0, 0, 1)]
                while tasks:
                    task, incoming = tasks.pop()
                    incoming.put_nowait({"type": "http.disconnect"})
                    await task
                assert statuses == [200, 200, 429, 200]

    asyncio.run(asyncio.wait_for(run(), 60))
