"""The limits on slow readers, uploads and connections, scaled down and without a cluster."""

import asyncio
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response

from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.gateway.api import feeds
from pubsub_cluster.gateway.http import bodies, connections
from pubsub_cluster.gateway.http.responses import status_of
from tests.support.gateways import server_events


@pytest.mark.parametrize("is_durable", [False, True])
def test_a_stalled_reader_never_skips_silently(monkeypatch: pytest.MonkeyPatch, is_durable: bool) -> None:
    monkeypatch.setattr(feeds, "FEED_BYTES_MAX", 1_000)

    async def read_late() -> bytes:
        feed = feeds.Feed("a", is_durable)
        for number in range(100):
            feed.append(feeds.sse(number))
            assert feed.size_bytes <= 1_000
        feed.close()
        return b"".join([piece async for piece in feed.read(0)])

    _, *events, last = server_events(asyncio.run(read_late()).decode().splitlines())
    assert last.kind == "reconnect"
    assert [event.data for event in events] == ([] if is_durable else [{"missed": 93}, *range(93, 100)])


@pytest.mark.parametrize(("slow_s", "statuses"), [(0, [408, 200, 200]), (1e9, [200, 200, 429])])
def test_only_slow_uploads_are_evicted(
    monkeypatch: pytest.MonkeyPatch, slow_s: float, statuses: list[int]
) -> None:
    monkeypatch.setattr(bodies, "BUDGET_BYTES", 250_000)
    monkeypatch.setattr(bodies, "SLOW_S", slow_s)
    budget = bodies.BodyBudget()

    async def upload() -> int:
        pieces = [bytes(100_000)]

        async def receive() -> dict[str, Any]:
            if pieces:
                return {"type": "http.request", "body": pieces.pop(), "more_body": True}
            await asyncio.sleep(0.01)
            return {"type": "http.request"}

        with bodies.Exchange(budget) as exchange:
            try:
                await exchange.read(Request({"type": "http", "headers": []}, receive), 100_000)
            except PubSubError as error:
                return status_of(error)
        return 200

    async def three() -> list[int]:
        return await asyncio.gather(upload(), upload(), upload())

    assert asyncio.run(three()) == statuses
    assert (budget.used_bytes, budget.transfers) == (0, {})


@pytest.mark.parametrize(
    ("limit", "sent"),
    [
        ("IDLE_S_MAX", b"GET / HT"),
        ("CONNECTIONS_MAX", b""),
        ("STALL_S_MAX", b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"),
    ],
)
def test_a_stuck_connection_is_dropped(monkeypatch: pytest.MonkeyPatch, limit: str, sent: bytes) -> None:
    monkeypatch.setattr(connections, limit, 0.05)
    state = connections.ServerState(Response(bytes(32 << 20)))

    async def is_dropped() -> bool:
        lost = asyncio.Event()

        class Observed(connections.LimitedProtocol):
            def connection_lost(self, exc: Exception | None) -> None:
                super().connection_lost(exc)
                lost.set()

        loop = asyncio.get_running_loop()
        async with await loop.create_server(lambda: Observed(state), "127.0.0.1", 0) as server:
            _, writer = await asyncio.open_connection(*server.sockets[0].getsockname())
            writer.write(sent)
            try:
                return await asyncio.wait_for(lost.wait(), 30)
            finally:
                writer.close()

    assert asyncio.run(is_dropped())
