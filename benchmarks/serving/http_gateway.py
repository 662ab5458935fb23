"""The HTTP gateway: its rate beside the ZeroMQ client, and what stalled clients cost.

Run ``python -m benchmarks.serving.http_gateway [rate|stalled]``. Both clients send NESTED batches as
NDJSON, one call at a time, and end with a list of ids for each event.
"""

import contextlib
import socket
import time
from collections.abc import Callable, Iterator
from functools import partial
from http.client import HTTPConnection
from random import Random
from urllib.parse import urlsplit

import orjson
import psutil

from benchmarks.workloads.conditions import expression
from benchmarks.workloads.nested import nested
from benchmarks.workloads.oracle import Oracle
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.bench.cluster_level import index_for_timing
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)

BATCH_EVENTS, BATCHES, PASSES = 1_000, 8, 5
STALLED, STALLED_ROUNDS = 100, 5
UPLOAD_BYTES = 3 << 20
Matched = list[list[str]]


class Bench:
    """A loaded cluster and its two clients."""

    def __init__(self, client: Client, rule_count: int) -> None:
        self._client, self._rule_count = client, rule_count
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
        index_for_timing(client)

    def by_zeromq(self, batch: bytes) -> Matched:
        """Publish through the native client."""
        matches = self._client.publish(batch, ids=True)
        return list(map(matches.ids_of, range(len(matches))))

    def by_http(self, batch: bytes) -> Matched:
        """Publish through the gateway."""
        self._connection.request("POST", "/v1/events", batch, {"Authorization": self._authorization})
        matches: Matched = orjson.loads(self._connection.getresponse().read())["matches"]
        return matches

    def rate(self, rounds: int) -> Results:
        """Alternate the two clients."""
        results, gateway = Results("NESTED", self._rule_count), Stopwatch(self._gateway.pid)
        clients = {"ZeroMQ": self.by_zeromq, "HTTP": self.by_http}
        rates = alternate({name: partial(self._round, one) for name, one in clients.items()}, rounds)
        for name, values in rates.items():
            results.add(name, "events/s", *values)
        results.add_ratio("HTTP / ZeroMQ", rates["HTTP"], rates["ZeroMQ"], "%")
        results.add("gateway CPU per batch", "ms", 1e3 * gateway.cpu_s() / (rounds * PASSES * BATCHES))
        return results

    def stalled(self) -> Results:
        """Publish beside readers that read nothing and uploads that stop; every event is notified."""
        self._client.subscribe('account != ""', owner="all")
        listen = "GET /v1/notifications?owner=all"
        self._open(listen).close()  # its feed lingers, so both sides pay for notifications
        results = Results(f"NESTED, {STALLED} stalled readers and uploads", self._rule_count)

        def beside() -> float:
            with contextlib.ExitStack() as sockets:
                for _ in range(STALLED):
                    sockets.enter_context(self._open(listen))
                    sockets.enter_context(self._open("POST /v1/events", UPLOAD_BYTES))
                time.sleep(1)  # until then an upload does not count as slow
                self._round(self.by_http, 1)  # fills the readers' socket buffers
                results.add("gateway memory", "MiB", self._gateway.memory_info().rss >> 20)
                return self._round(self.by_http, 1)

        rates = alternate({"alone": lambda: self._round(self.by_http, 1), "beside": beside}, STALLED_ROUNDS)
        results.add_ratio("rate beside stalled clients / alone", rates["beside"], rates["alone"], "%")
        return results

    def _open(self, request: str, body_bytes: int = 0) -> socket.socket:
        """Send a request without the last byte of its body."""
        peer = socket.create_connection((self._connection.host, self._connection.port), 60)
        headers = f"Host: gateway\r\nAuthorization: {self._authorization}\r\nContent-Length: {body_bytes}"
        peer.sendall(f"{request} HTTP/1.1\r\n{headers}\r\n\r\n".encode() + b" " * (body_bytes - 1))
        if not body_bytes:
            peer.recv(1)
        return peer

    def _round(self, publish: Callable[[bytes], Matched], passes: int = PASSES) -> float:
        watch = Stopwatch()
        return sum(len(publish(batch)) for batch in self._batches * passes) / watch.wall_s()


@benchmark("http_gateway", option("part", nargs="?", choices=["rate", "stalled"]), rules=100_000, rounds=7)
def main(options: Options) -> Iterator[Results]:
    """Run one part, or both."""
    with Cluster(http="127.0.0.1:0") as cluster, cluster.client(timeout_s=120) as client:
        bench = Bench(client, options.rules)
        if options.part != "stalled":
            yield bench.rate(options.rounds)
        if options.part != "rate":
            yield bench.stalled()


if __name__ == "__main__":
    raise SystemExit(main())
