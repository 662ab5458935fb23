"""The gateway's protocol in the test's own event loop, with a client that controls every byte."""

import asyncio
import contextlib
import functools
import inspect
import json
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

import uvloop
from fastapi import FastAPI
from starlette.types import ASGIApp, Receive, Scope, Send

from pubsub_cluster.gateway.http.connections import LimitedProtocol, ServerState


class Answer(NamedTuple):
    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


class Peer(NamedTuple):
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter
    protocol: LimitedProtocol

    def deliver(self, data: bytes) -> None:
        """Give the server these bytes as one read."""
        self.protocol.data_received(data)

    async def answer(self) -> Answer:
        first, *lines = (await self.reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
        headers = dict(line.split(": ", 1) for line in lines)
        body = await self.reader.readexactly(int(headers.get("content-length", 0)))
        return Answer(int(first.split()[1]), headers, body)

    async def ask(self, data: bytes) -> Answer:
        self.writer.write(data)
        return await self.answer()


class Wire:
    """Counts the requests that reach the application."""

    def __init__(self, app: ASGIApp) -> None:
        async def counted(scope: Scope, receive: Receive, send: Send) -> None:
            self.call_count += 1
            await app(scope, receive, send)

        self.call_count = 0
        self.state = ServerState(counted)
        if isinstance(app, FastAPI):
            self.state.admissions, self.state.cors = app.state.admissions, app.state.cors
        self.accepted: asyncio.Queue[LimitedProtocol] = asyncio.Queue()
        self.peers: list[Peer] = []
        self.address: tuple[str, int] = "", 0

    def accept(self) -> LimitedProtocol:
        self.accepted.put_nowait(protocol := LimitedProtocol(self.state))
        return protocol

    async def connect(self) -> Peer:
        peer = Peer(*await asyncio.open_connection(*self.address), await self.accepted.get())
        self.peers.append(peer)
        while peer.protocol not in self.state.connections:
            await asyncio.sleep(0)
        return peer


def on_wire(test: Callable[..., Awaitable[None]]) -> Callable[..., None]:
    """Serve the fixture `app`, and call an asynchronous test with the `Wire` and a first `Peer`."""

    async def main(app: ASGIApp, **arguments: Any) -> None:
        lifespan = app.router.lifespan_context(app) if isinstance(app, FastAPI) else contextlib.nullcontext()
        async with lifespan, asyncio.timeout(30):
            wire = Wire(app)
            server = await asyncio.get_running_loop().create_server(wire.accept, "127.0.0.1", 0)
            wire.address = server.sockets[0].getsockname()
            try:
                await test(wire, await wire.connect(), **arguments)
            finally:
                server.close()
                for peer in wire.peers:
                    peer.writer.close()
                    peer.protocol.transport.abort()

    @functools.wraps(test)
    def run(**arguments: Any) -> None:
        uvloop.run(main(**arguments))

    first, _, *others = inspect.signature(test).parameters.values()
    run.__signature__ = inspect.Signature([first.replace(name="app"), *others])
    return run


def post(body: bytes, *headers: str, target: str = "/v1/events") -> bytes:
    lines = [f"POST {target} HTTP/1.1", "Host: a", f"Content-Length: {len(body)}", *headers, "", ""]
    return "\r\n".join(lines).encode() + body
