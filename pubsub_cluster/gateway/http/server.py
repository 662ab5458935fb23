"""Listens on a socket with `asyncio`, and ends the open connections at a stop.

The gateway has a server of its own because uvicorn, Granian and Hypercorn all keep a connection whose client
has stopped reading, and uvicorn also one that never completes its headers. With httptools, uvicorn loses the
body of a request that offers an upgrade, as Java's client does.
"""

import asyncio
import contextlib
import socket
import ssl
from collections.abc import AsyncIterator
from email.utils import formatdate

from pubsub_cluster.gateway.http.connections import CONNECTIONS_MAX, LimitedProtocol, ServerState
from pubsub_cluster.gateway.http.draining import SHUTDOWN_S_MAX

_POLL_S = 0.02


@contextlib.asynccontextmanager
async def serving(
    state: ServerState, listener: socket.socket, tls: ssl.SSLContext | None
) -> AsyncIterator[None]:
    """Serve during the block. Then give open requests `SHUTDOWN_S_MAX`, and cancel the rest."""
    dating = asyncio.create_task(_keep_date(state))
    server = await asyncio.get_running_loop().create_server(
        lambda: LimitedProtocol(state), sock=listener, ssl=tls, backlog=CONNECTIONS_MAX
    )
    yield
    server.close()
    for connection in list(state.connections):
        connection.shutdown()
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(SHUTDOWN_S_MAX):
            while state.connections or state.tasks:
                await asyncio.sleep(_POLL_S)
    for task in (dating, *state.tasks):
        task.cancel()


async def _keep_date(state: ServerState) -> None:
    while True:
        state.default_headers = [(b"date", formatdate(usegmt=True).encode())]
        await asyncio.sleep(1)
