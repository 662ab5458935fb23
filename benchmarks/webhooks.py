"""Webhook throughput on loopback: ``python -m benchmarks.webhooks``.

Three variants take turns against one minimal server, which times them and checks that no id is repeated: a
bare aiohttp loop, a queue that drains its backlog, and the same beside dead targets.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import os
import re
import select
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator
from typing import cast

import aiohttp
import orjson
from yarl import URL

from pubsub_cluster.benchmarks.record import Figure, range_of, rounded, write
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.gateway.webhooks.retries import FAILURES_BEFORE_PAUSE
from pubsub_cluster.protocol.queues import Webhook
from pubsub_cluster.system.log_setup import log_settings
from pubsub_cluster.system.process import die_with

OWNERS = 1_000
EVENT = {"kind": "live", "text": "x" * 200}
CONCURRENCY = Webhook("").concurrency
DEAD_TIMEOUT_S = 2.0  # so that requests time out during a measurement
DEAD_LEAD_S = 4.0  # from the first pause of the last one to the measurement
WAIT_S_MAX = 120.0
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)
_ID = re.compile(rb"webhook-id: (\S+)")


async def serve(count: int) -> None:
    """Write the port; then, after each `count` requests, their rate and how many ids they had."""
    ids: list[bytes] = []
    started_s = 0.0

    def note(identifier: bytes) -> None:
        nonlocal started_s
        if not ids:
            started_s = time.perf_counter()
        ids.append(identifier)
        if len(ids) == count:
            print((count - 1) / (time.perf_counter() - started_s), len(set(ids)), flush=True)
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
                note(_ID.findall(head)[0])

    server = await asyncio.get_running_loop().create_server(Receiver, "127.0.0.1", 0)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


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


def measure(count: int, dead_count: int, rounds: int) -> list[tuple[float, float, float]]:
    """Return each round's requests per second: bare, delivered, and delivered beside dead targets."""
    command = [sys.executable, "-m", __spec__.name, "--serve", f"--notifications={count}"]
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(server.kill)
        assert server.stdout is not None
        lines = server.stdout
        url = f"http://127.0.0.1:{int(lines.readline())}/"
        stack.enter_context(log_settings("error", "text"))  # each dead target is a warning
        cluster = stack.enter_context(Cluster(webhook_allow=["127.0.0.1"], pin=False))
        client = stack.enter_context(cluster.client(timeout_s=WAIT_S_MAX))
        client.subscribe_many(
            {"expr": f'kind = "{kind}"', "owner": f"{kind}-{number}"}
            for kind in ("live", "dead")
            for number in range(OWNERS)
        )
        client.queue_put("idle", owners=["nobody"], webhook={"url": url})  # keeps the process running

        def rate() -> float:
            if not select.select([lines], [], [], WAIT_S_MAX)[0]:
                raise TimeoutError("the server did not get every request")
            per_s, id_count = lines.readline().split()
            if int(id_count) != count:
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
        return [(bare(), delivered(), beside_dead()) for _ in range(rounds)]


def figures_of(rounds: list[tuple[float, float, float]], dead_count: int) -> list[Figure]:
    """Return medians and ranges; ratios are taken within each round."""
    beside = f"beside {dead_count} dead targets"
    series = [
        ("bare loop", "requests/s", "", [bare for bare, _, _ in rounds]),
        ("webhook", "requests/s", "", [alone for _, alone, _ in rounds]),
        ("webhook / bare loop", "%", ">= 60", [100 * alone / bare for bare, alone, _ in rounds]),
        (f"{beside} / alone", "%", ">= 90", [100 * both / alone for _, alone, both in rounds]),
    ]
    return [
        Figure(name, statistics.median(values), unit, target, range_of(values))
        for name, unit, target, values in series
    ]


def main() -> None:
    """Run the comparison."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--notifications", type=int, default=10_000, help=f"a multiple of {OWNERS}")
    parser.add_argument("--dead", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--keep", action="store_true", help="write benchmarks/results/webhooks.csv")
    parser.add_argument("--serve", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.notifications < OWNERS or options.notifications % OWNERS:
        parser.error(f"--notifications must be a multiple of {OWNERS}")
    if options.serve:
        die_with(os.getppid())
        asyncio.run(serve(options.notifications))
    figures = figures_of(measure(options.notifications, options.dead, options.rounds), options.dead)
    for one in figures:
        print(f"{one.figure}: {rounded(one.value)} {one.unit} ({one.spread})")
    if options.keep:
        write("webhooks", figures)


if __name__ == "__main__":
    main()
