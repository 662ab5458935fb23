"""The HTTP gateway: its rate beside the ZeroMQ client, and what stalled clients cost.

Run ``python -m pubsub_cluster.benchmarks.http_gateway [rate|stalled]``. Both clients send NESTED batches as
NDJSON, one call at a time, and end with a list of ids for each event.
"""

from __future__ import annotations

import argparse
import contextlib
import socket
import statistics
import time
from collections.abc import Callable
from http.client import HTTPConnection
from random import Random
from urllib.parse import urlsplit

import orjson
import psutil

from pubsub_cluster.benchmarks.peers.oracle import Oracle
from pubsub_cluster.benchmarks.peers.rules import expression
from pubsub_cluster.benchmarks.peers.workloads import nested
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster

BATCH_EVENTS, BATCHES, PASSES, ROUNDS = 1_000, 8, 5, 7
STALLED, STALLED_ROUNDS = 100, 5
UPLOAD_BYTES = 3 << 20
Matched = list[list[str]]


class Bench:
    """A loaded cluster and its two clients."""

    def __init__(self, client: Client, rule_count: int) -> None:
        self._client = client
        draw = nested(Random(1), rule_count)
        client.subscribe_many(
            {"id": str(at), "expr": expression(rule).decode()} for at, rule in enumerate(draw.rules)
        )
        events = [orjson.dumps(draw.event(at)) for at in range(BATCH_EVENTS * BATCHES)]
        self._batches = [b"\n".join(events[at::BATCHES]) for at in range(BATCHES)]
        gateway = client.status()["http"]
        self._gateway = psutil.Process(gateway["pid"])
        self._connection = HTTPConnection(urlsplit(gateway["url"]).netloc, timeout=60)
        self._authorization = f"Bearer {client.temporary_token()['token']}"
        oracle = Oracle(draw.rules)
        for batch in self._batches:
            expected = [list(map(str, sorted(oracle.match(event)))) for event in batch.splitlines()]
            if not self.by_http(batch) == self.by_zeromq(batch) == expected:
                raise SystemExit("wrong matches")
        generation = client.status()["generation"]
        client.tune_now()
        while (
            (now := client.status())["generation"] == generation
            or now["delta_rows"]
            or now["tuner"]["building"]
        ):
            time.sleep(0.2)

    def by_zeromq(self, batch: bytes) -> Matched:
        """Publish through the native client."""
        matches = self._client.publish(batch, ids=True)
        return list(map(matches.ids_of, range(len(matches))))

    def by_http(self, batch: bytes) -> Matched:
        """Publish through the gateway."""
        self._connection.request("POST", "/v1/events", batch, {"Authorization": self._authorization})
        matches: Matched = orjson.loads(self._connection.getresponse().read())["matches"]
        return matches

    def rate(self) -> None:
        """Compare the clients in alternating rounds."""
        cpu_s = sum(self._gateway.cpu_times()[:2])
        rounds = [(self._round(self.by_zeromq), self._round(self.by_http)) for _ in range(ROUNDS)]
        _report("ZeroMQ, events/s", [native for native, _ in rounds])
        _report("HTTP, events/s", [http for _, http in rounds])
        _report("HTTP as % of ZeroMQ", [100 * http / native for native, http in rounds])
        cpu_s = sum(self._gateway.cpu_times()[:2]) - cpu_s
        print(f"gateway CPU per batch: {1e3 * cpu_s / (ROUNDS * PASSES * BATCHES):.2f} ms")

    def stalled(self) -> None:
        """Publish beside readers that take nothing and uploads that stop; every event is notified."""
        self._client.subscribe('account != ""', owner="all")
        listen = "GET /v1/notifications?owner=all"
        self._open(listen).close()  # its feed lingers, so both sides pay for notifications
        ratios = []
        for _ in range(STALLED_ROUNDS):
            alone = self._round(self.by_http, 1)
            with contextlib.ExitStack() as sockets:
                for _ in range(STALLED):
                    sockets.enter_context(self._open(listen))
                    sockets.enter_context(self._open("POST /v1/events", UPLOAD_BYTES))
                time.sleep(1)  # until then an upload does not count as slow
                self._round(self.by_http, 1)  # fills the readers' socket buffers
                ratios.append(100 * self._round(self.by_http, 1) / alone)
                print(f"gateway memory: {self._gateway.memory_info().rss >> 20} MiB")
        _report(f"rate beside {STALLED} stalled readers and {STALLED} stalled uploads, %", ratios)

    def _open(self, request: str, body_bytes: int = 0) -> socket.socket:
        """Send a request without the last byte of its body."""
        peer = socket.create_connection((self._connection.host, self._connection.port), 60)
        headers = f"Host: gateway\r\nAuthorization: {self._authorization}\r\nContent-Length: {body_bytes}"
        peer.sendall(f"{request} HTTP/1.1\r\n{headers}\r\n\r\n".encode() + b" " * (body_bytes - 1))
        if not body_bytes:
            peer.recv(1)
        return peer

    def _round(self, publish: Callable[[bytes], Matched], passes: int = PASSES) -> float:
        started_s = time.perf_counter()
        return sum(len(publish(batch)) for batch in self._batches * passes) / (
            time.perf_counter() - started_s
        )


def _report(name: str, values: list[float]) -> None:
    print(f"{name}: {statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})")


def main() -> None:
    """Print medians and ranges."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("part", nargs="?", choices=["rate", "stalled"])
    parser.add_argument("--rules", type=int, default=100_000)
    options = parser.parse_args()
    with Cluster(http="127.0.0.1:0") as cluster, cluster.client(timeout_s=120) as client:
        bench = Bench(client, options.rules)
        if options.part != "stalled":
            bench.rate()
        if options.part != "rate":
            bench.stalled()


if __name__ == "__main__":
    main()
