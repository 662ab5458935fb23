"""What an open console costs a cluster: ``python -m pubsub_cluster.benchmarks.console [SUBSCRIPTIONS]``.

A thread sends the requests of three tabs (overview, live tail and tuner) at the page's intervals. Drawing
is left out, since the browser need not be on the cluster's host.
"""

from __future__ import annotations

import http.client
import json
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psutil

from pubsub_cluster.benchmarks.cluster_level import expressions
from pubsub_cluster.benchmarks.flights.stream import await_generation
from pubsub_cluster.benchmarks.workloads.service import service
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.coordinator.activity.recorder import TAIL_IDLE_S

ROUNDS, ROUND_S, LOAD_STEP, BATCH_EVENTS = 25, 4.0, 50_000, 1_000


class Tabs:
    """Polls the gateway as the console does."""

    def __init__(self, url: str, token: str) -> None:
        self._address, self._headers = url.removeprefix("http://"), {"Authorization": f"Bearer {token}"}
        self._since = self._after = self._second = 0

    def get(self, path: str) -> Any:
        """Return a successful response's JSON."""
        connection = http.client.HTTPConnection(self._address, timeout=60)
        connection.request("GET", path, headers=self._headers)
        response = connection.getresponse()
        body = json.load(response)
        connection.close()
        assert response.status == 200, body
        return body

    def refresh(self) -> None:
        """Send one second's requests."""
        self.get("/v1/whoami")
        for event in self.get(f"/console/tail?after={self._after}")["events"]:
            self._after = event["at"]
        self._since = self.get(f"/console/overview?since={self._since}")["history"]["until"]
        if self._second % 2 == 0:
            self.get("/v1/tune")
        self._second += 1

    def poll(self, closed: threading.Event) -> None:
        """Refresh every second until `closed` is set."""
        self.refresh()
        while not closed.wait(1):
            self.refresh()


def measure(client: Client, batch: dict[str, Any], match_count: int) -> dict[str, float]:
    """Publish at full speed for one round."""
    status = client.status()
    coordinator, gateway = psutil.Process(status["pid"]), psutil.Process(status["http"]["pid"])
    coordinator.cpu_percent()
    gateway.cpu_percent()
    started_s, event_count = time.monotonic(), 0
    batches = (batch for _ in iter(lambda: time.monotonic() < started_s + ROUND_S, False))
    for matches in client.publish_stream(batches):
        assert matches.match_count == match_count
        event_count += BATCH_EVENTS
    rate = event_count / (time.monotonic() - started_s)
    return {
        "events/s": rate,
        "coordinator, CPU ns/event": 1e7 * coordinator.cpu_percent() / rate,
        "gateway, % of a core": gateway.cpu_percent(),
    }


def main(subscription_count: int = 1_000_000) -> None:
    """Print the median and range of alternating rounds with the console closed and open."""
    workload = service(subscription_count)
    rules, batch = workload.rules(), workload.events(BATCH_EVENTS).columns()
    with Cluster(http="127.0.0.1:0") as cluster, cluster.client(timeout_s=120) as client:
        for first in range(0, rules.size, LOAD_STEP):
            client.subscribe_many(expressions(rules, first, min(first + LOAD_STEP, rules.size)))
        match_count = client.publish(batch).match_count
        measure(client, batch, match_count)  # gives the tuner its sample
        client.tune_set("retune_interval_s", 3_600)
        await_generation(client, client.status()["generation"] + 1)
        tabs = Tabs(cluster.started["http"]["url"], client.temporary_token()["token"])
        tabs.refresh()
        rounds: dict[str, list[dict[str, float]]] = {"closed": [], "open": []}
        for _ in range(ROUNDS):
            time.sleep(TAIL_IDLE_S)  # until the coordinator has stopped sampling
            rounds["closed"].append(measure(client, batch, match_count))
            with ThreadPoolExecutor(1) as thread:
                polling = thread.submit(tabs.poll, closed := threading.Event())
                try:
                    rounds["open"].append(measure(client, batch, match_count))
                finally:
                    closed.set()
                polling.result()
        print(
            f"{client.status()['subscriptions']:,} subscriptions, load average {psutil.getloadavg()[0]:.1f}"
        )
        for name in rounds["open"][0]:
            for state, results in rounds.items():
                values = [result[name] for result in results]
                spread = f"{min(values):,.1f} to {max(values):,.1f}"
                print(f"{name}, {state}: {statistics.median(values):,.1f} ({spread})")
        shares = [100 * b["events/s"] / a["events/s"] for a, b in zip(*rounds.values(), strict=True)]
        print(
            f"open as % of closed: {statistics.median(shares):.1f} ({min(shares):.1f} to {max(shares):.1f})"
        )
        scanned = tabs.get("/console/search?query=absent")["scanned"]
        print(f"a search without hits reads {scanned:,} subscriptions")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
