"""What an open console costs a cluster: ``python -m benchmarks.serving.console [SUBSCRIPTIONS]``.

A thread sends the requests of three tabs (overview, live tail and tuner) at the page's intervals. Drawing
is left out, since the browser need not be on the cluster's host.
"""

import http.client
import json
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.coordinator.activity.recorder import TAIL_IDLE_S
from pubsub_cluster.papers.bench.cluster_level import (
    index_for_timing,
    subscribe_rules,
)
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)
from pubsub_cluster.papers.common.workloads.service import service

ROUND_S, BATCH_EVENTS = 4.0, 1_000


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


def publish(results: Results, state: str, client: Client, batch: dict[str, Any], match_count: int) -> float:
    """Publish at full speed for one round; return events per second."""
    status = client.status()
    coordinator, gateway, event_count = Stopwatch(status["pid"]), Stopwatch(status["http"]["pid"]), 0
    batches = (batch for _ in iter(lambda: gateway.wall_s() < ROUND_S, False))
    for matches in client.publish_stream(batches):
        assert matches.match_count == match_count
        event_count += BATCH_EVENTS
    seconds = gateway.wall_s()
    results.add(f"rate, {state}", "events/s", event_count / seconds)
    results.add(f"coordinator, {state}", "CPU us/event", 1e6 * coordinator.cpu_s() / event_count)
    results.add(f"gateway, {state}", "% of a core", 100 * gateway.cpu_s() / seconds)
    return event_count / seconds


@benchmark("console", option("subscriptions", type=positive, nargs="?", default=1_000_000), rounds=25)
def main(options: Options) -> Iterator[Results]:
    """Alternate rounds with the console closed and open."""
    workload, results = service(options.subscriptions), Results("SERVICE", options.subscriptions)
    batch = workload.events(BATCH_EVENTS).columns()
    with Cluster(http="127.0.0.1:0") as cluster, cluster.client(timeout_s=120) as client:
        subscribe_rules(client, workload.rules())
        traffic = client, batch, client.publish(batch).match_count
        publish(Results(), "warm-up", *traffic)  # gives the tuner its sample
        index_for_timing(client)
        tabs = Tabs(cluster.started["http"]["url"], client.temporary_token()["token"])
        tabs.refresh()

        def closed() -> float:
            time.sleep(TAIL_IDLE_S)  # until the coordinator has stopped sampling
            return publish(results, "closed", *traffic)

        def opened() -> float:
            with ThreadPoolExecutor(1) as thread:
                polling = thread.submit(tabs.poll, done := threading.Event())
                try:
                    return publish(results, "open", *traffic)
                finally:
                    done.set()
                    polling.result()

        rates = alternate({"closed": closed, "open": opened}, options.rounds)
        results.add_ratio("rate, open / closed", rates["open"], rates["closed"], "%")
        results.add(
            "subscriptions read by a search without hits",
            "",
            tabs.get("/console/search?query=absent")["scanned"],
        )
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
