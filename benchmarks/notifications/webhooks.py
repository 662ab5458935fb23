"""Webhook throughput on loopback: ``python -m benchmarks.notifications.webhooks``.

Three variants take turns against one minimal server, which times them and checks that no id is repeated: a
bare aiohttp loop, a queue that drains its backlog, and the same beside dead targets.
"""

import asyncio
import contextlib
import re
import socket
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from typing import cast

import aiohttp
import orjson
from yarl import URL

from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.gateway.webhooks.retries import FAILURES_BEFORE_PAUSE
from pubsub_cluster.papers.common.measuring.child import child_process
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
)
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.system.log_setup import log_settings

OWNERS = 1_000
EVENT = {"kind": "live", "text": "x" * 200}
CONCURRENCY = Webhook("").concurrency
DEAD_TIMEOUT_S = 2.0  # so that requests time out during a measurement
DEAD_LEAD_S = 4.0  # from the first pause of the last one to the measurement
WAIT_S_MAX = 120.0
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)
_ID = re.compile(rb"webhook-id: (\S+)")


def serve(count: int, pipe: Connection) -> None:
    """Send the port; then, after each `count` requests, their rate and number of distinct ids."""
    asyncio.run(_serve(count, pipe))


async def _serve(count: int, pipe: Connection) -> None:
    ids: list[bytes] = []
    watch = Stopwatch()

    def count_request(identifier: bytes) -> None:
        nonlocal watch
        if not ids:
            watch = Stopwatch()
        ids.append(identifier)
        if len(ids) == count:
            pipe.send(((count - 1) / watch.wall_s(), len(set(ids))))
            ids.clear()

    class Receiver(asyncio.Protocol):
        """Much cheaper than the client, so that it hides none of the client's cost."""

        def connection_made(self, transport: asyncio.BaseTransport) -> None:
            self._transport, self._data = cast(asyncio.Transport, transport), b""

        def data_received(self, data: bytes) -> None:
            self._data += data
            head, is_whole, body = self._data.partition(b"\r\n\r\n")
            if is_whole and len(body) == int(_LENGTH.findall(head)[0]):
                self._data = b""
                self._transport.write(b"HTTP/1.1 204 No Content\r\n\r\n")
                count_request(_ID.findall(head)[0])

    server = await asyncio.get_running_loop().create_server(Receiver, "127.0.0.1", 0)
    pipe.send(server.sockets[0].getsockname()[1])
    await asyncio.to_thread(pipe.recv)  # until the pipe closes


async def bare_loop(url: URL, count: int) -> None:
    """Post a ready body of a notification's size, unsigned."""
    body, numbers = orjson.dumps({"event": EVENT, "rest": "x" * 180}), iter(range(count))

    async def post(session: aiohttp.ClientSession) -> None:
        for number in numbers:
            headers = {"content-type": "application/json", "webhook-id": str(number)}
            async with session.post(url, data=body, headers=headers) as response:
                await response.read()

    async with aiohttp.ClientSession() as session:
        await asyncio.gather(*(post(session) for _ in range(CONCURRENCY)))


@contextlib.contextmanager
def dead_targets(client: Client, count: int) -> Iterator[None]:
    """Add queues with a backlog of `OWNERS` owners each. Half of their targets hang and half refuse."""
    with contextlib.ExitStack() as stack:
        for number in range(count):
            port = stack.enter_context(socket.socket())
            port.bind(("127.0.0.1", 0))
            if number % 2:
                port.listen()
            webhook = {"url": f"http://127.0.0.1:{port.getsockname()[1]}/", "timeout_s": DEAD_TIMEOUT_S}
            client.queue_put(f"dead-{number}", owner_prefix="dead", webhook=webhook)
            stack.callback(client.queue_delete, f"dead-{number}")
        client.publish([{"kind": "dead"}], answer="counts")
        deadline_s = time.monotonic() + WAIT_S_MAX
        while sum(one["failed"] >= FAILURES_BEFORE_PAUSE for one in client.queue_list()) < count:
            if time.monotonic() > deadline_s:
                raise TimeoutError("a dead target was not tried")
            time.sleep(0.5)
        time.sleep(DEAD_LEAD_S)
        yield


def measure(count: int, dead_count: int, rounds: int) -> dict[str, list[float]]:
    """Return the requests per second of each variant and round."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(child_process(serve, count))
        url = f"http://127.0.0.1:{server.receive()}/"
        stack.enter_context(log_settings("error", "text"))  # each dead target is a warning
        cluster = stack.enter_context(Cluster(webhook_allow=["127.0.0.1"], pin=False))
        client = stack.enter_context(cluster.client(timeout_s=WAIT_S_MAX))
        client.subscribe_many(
            {"expr": f'kind = "{kind}"', "owner": f"{kind}-{number}"}
            for kind in ("live", "dead")
            for number in range(OWNERS)
        )
        client.queue_put("idle", owners=["unused"], webhook={"url": url})  # keeps the process running

        def rate() -> float:
            per_s, id_count = server.receive()
            if id_count != count:
                raise AssertionError(f"{count} requests had {id_count} ids")
            return float(per_s)

        def bare() -> float:
            asyncio.run(bare_loop(URL(url), count))
            return rate()

        def delivered() -> float:
            client.queue_put("live", owner_prefix="live")
            client.publish([EVENT] * (count // OWNERS), answer="counts")
            client.queue_put("live", owner_prefix="live", webhook={"url": url})
            per_s = rate()
            while client.queue_get("live")["backlog"]:
                time.sleep(0.05)
            client.queue_delete("live")
            return per_s

        def beside_dead() -> float:
            with dead_targets(client, dead_count):
                return delivered()

        delivered()  # warms up
        return alternate({"bare loop": bare, "webhook": delivered, "beside": beside_dead}, rounds)


def summarise(rates: dict[str, list[float]], dead_count: int) -> Results:
    """Return the rates and their ratios."""
    beside = f"beside {dead_count} dead targets / alone"
    results = Results(targets={"webhook / bare loop": ">= 60", beside: ">= 90"})
    for name in ("bare loop", "webhook"):
        results.add(name, "requests/s", *rates[name])
    results.add_ratio("webhook / bare loop", rates["webhook"], rates["bare loop"], "%")
    results.add_ratio(beside, rates["beside"], rates["webhook"], "%")
    return results


@benchmark("webhooks", notifications=10_000, dead=100, rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Run the comparison."""
    if options.notifications % OWNERS:
        raise UsageError(f"--notifications must be a multiple of {OWNERS}")
    yield summarise(measure(options.notifications, options.dead, options.rounds), options.dead)


if __name__ == "__main__":
    raise SystemExit(main())
