"""How much rejected notifications delay the others: ``python -m benchmarks.webhook_delay``.

Each event notifies its own owner. The target takes 5 ms for a request of any size, and rejects every request
that has a bad notification. Runs with and without 1 % of bad ones, chosen at random, take turns. The delay
of a good notification is the time from just before its publication until the target accepts it.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import re
import statistics
import time
from collections.abc import Iterator
from functools import partial
from multiprocessing.connection import Connection
from typing import NamedTuple

import orjson

from pubsub_cluster.benchmarks.child import Child, child_process
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.system.log_setup import log_settings

RESPONSE_S = 0.005
BAD_SHARE = 0.01
WAIT_S_MAX = 60.0
ALONE, BESIDE = "delay without bad ones", "delay beside 1 % bad ones"
RATIO = "beside / without"
_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)


class Load(NamedTuple):
    """`publications` of `size` events each, `gap_s` apart, for a webhook with this `batch_max`."""

    batch_max: int
    publications: int
    size: int
    gap_s: float


LOADS = {
    "steady, single": Load(1, 10, 100, 0.125),
    "steady, batches of 50": Load(50, 10, 100, 0.125),
    "burst, single": Load(1, 1, 1_500, 0.0),
    "burst, batches of 50": Load(50, 1, 1_500, 0.0),
    "large burst, batches of 50": Load(50, 1, 10_000, 0.0),
}


def serve(pipe: Connection) -> None:
    """Send the port; then answer each message with the numbers and delays accepted since the last."""
    asyncio.run(_serve(pipe))


async def _serve(pipe: Connection) -> None:
    accepted: list[tuple[int, float]] = []

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(EOFError, ConnectionError):
            while True:
                head = await reader.readuntil(b"\r\n\r\n")
                body = orjson.loads(await reader.readexactly(int(_LENGTH.findall(head)[0])))
                events = body if isinstance(body, list) else [body]
                await asyncio.sleep(RESPONSE_S)
                if not (is_bad := any(event["bad"] for event in events)):
                    now_s = time.monotonic()  # the same clock in every process
                    accepted.extend((event["to"], now_s - event["sent_s"]) for event in events)
                writer.write(b"HTTP/1.1 %d Done\r\nContent-Length: 0\r\n\r\n" % (422 if is_bad else 200))

    server = await asyncio.start_server(answer, "127.0.0.1", 0)
    pipe.send(server.sockets[0].getsockname()[1])
    while await asyncio.to_thread(pipe.recv):  # until the pipe closes
        pipe.send(accepted)
        accepted.clear()


def mean_delay_ms(client: Client, server: Child, url: str, load: Load, draw: random.Random | None) -> float:
    """Run a load, with bad notifications if there is a `draw`; check that each good one arrives once."""
    count = load.publications * load.size
    bad = set(draw.sample(range(count), round(BAD_SHARE * count))) if draw else set()
    client.queue_put("q", webhook={"url": url, "body": "event", "batch_max": load.batch_max})
    started_s = time.monotonic()
    for at in range(load.publications):
        time.sleep(max(0.0, started_s + at * load.gap_s - time.monotonic()))
        sent_s, numbers = time.monotonic(), range(at * load.size, (at + 1) * load.size)
        client.publish([{"to": one, "sent_s": sent_s, "bad": one in bad} for one in numbers], answer="counts")
    while (found := client.queue_get("q"))["backlog"] > len(bad) or found["leased"]:
        if time.monotonic() > started_s + WAIT_S_MAX:
            raise TimeoutError("good notifications were not delivered")
        time.sleep(0.05)
    client.queue_delete("q")
    server.send()
    accepted: list[tuple[int, float]] = server.receive()
    if sorted(number for number, _ in accepted) != sorted(set(range(count)) - bad):
        raise AssertionError("the target did not get each good notification once")
    return 1e3 * statistics.fmean(delay_s for _, delay_s in accepted)


@benchmark("webhook_delay", rounds=4, seed=1)
def main(options: Options) -> Iterator[Results]:
    """Measure each load."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(child_process(serve))
        url = f"http://127.0.0.1:{server.receive()}/"
        stack.enter_context(log_settings("error", "text"))  # each rejection is a warning
        cluster = stack.enter_context(Cluster(webhook_allow=["127.0.0.1"], pin=False))
        client = stack.enter_context(cluster.client(timeout_s=WAIT_S_MAX))
        owner_count = max(load.publications * load.size for load in LOADS.values())
        client.subscribe_many({"expr": f"to = {one}", "owner": f"u{one}"} for one in range(owner_count))
        client.queue_put("idle", owners=["unused"], webhook={"url": url})  # keeps the process running
        run = partial(mean_delay_ms, client, server, url)
        run(LOADS["burst, single"], None)  # warms up
        for name, load in LOADS.items():
            draw = random.Random(options.seed)
            delays = alternate(
                {ALONE: partial(run, load, None), BESIDE: partial(run, load, draw)}, options.rounds
            )
            results = Results(name, None, options.seed, {RATIO: "<= 2"})
            for figure, values in delays.items():
                results.add(figure, "ms", *values)
            results.add_ratio(RATIO, delays[BESIDE], delays[ALONE])
            yield results


if __name__ == "__main__":
    raise SystemExit(main())
