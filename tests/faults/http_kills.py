"""Kill the gateway and the coordinator under HTTP load, then look for lost changes and notifications.

Run ``make http-faults HTTP_KILLS=50``. Clients retry as docs/guides/http.md describes.
"""

import argparse
import contextlib
import itertools
import os
import random
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Any

import httpx

from pubsub_cluster import Cluster
from tests.support.clusters import wait_until
from tests.support.gateways import listening, tenant_client

RECEIVER = {"owner": "ann", "durable": "check", "window": 200}
BATCH_EVENTS = 10
PAUSE_S = 0.01
RETRY_S_MAX = 180.0


class Load:
    """Three clients, and what the gateway has acknowledged to them."""

    def __init__(self, http: httpx.Client, seed: int) -> None:
        self.http, self._random = http, random.Random(seed)
        self.stop_writing, self.stop_reading = threading.Event(), threading.Event()
        self.expressions: dict[str, str] = {}
        self.received: set[int] = set()
        self.change_count = self.event_count = 0

    def request(self, method: str, path: str, body: Any = None) -> httpx.Response:
        headers, deadline_s = {"Idempotency-Key": os.urandom(8).hex()}, time.monotonic() + RETRY_S_MAX
        for attempt in itertools.count():
            with contextlib.suppress(httpx.TransportError):
                response = self.http.request(method, path, json=body, headers=headers)
                if attempt and (method, response.status_code) == ("DELETE", 404):
                    break
                if response.status_code not in (429, 503, 504):
                    response.raise_for_status()
                    break
            assert time.monotonic() < deadline_s, f"no answer to {method} {path}"
            time.sleep(10 * PAUSE_S)
        return response

    def put(self, id: str, expression: str) -> None:
        response = self.request("PUT", f"/v1/subscriptions/{id}", {"expr": expression, "owner": "ann"})
        assert id not in self.expressions or response.status_code == 200, f"{id} was lost"
        self.expressions[id] = expression

    def change(self) -> None:
        """Create subscriptions; change each at most once more, so that no later write hides a loss."""
        while not self.stop_writing.wait(PAUSE_S):
            id, action = f"s{self.change_count}", self._random.choice(["keep", "replace", "delete"])
            self.put(id, "other = 1")
            if action == "replace":
                self.put(id, "other = 2")
            elif action == "delete":
                self.request("DELETE", f"/v1/subscriptions/{id}")
                del self.expressions[id]
            self.change_count += 1 + (action != "keep")

    def publish(self) -> None:
        while not self.stop_writing.wait(PAUSE_S):
            events = [{"n": self.event_count + at} for at in range(BATCH_EVENTS)]
            assert self.request("POST", "/v1/events", events).json()["matches"] == [["all"]] * BATCH_EVENTS
            self.event_count += BATCH_EVENTS

    def listen(self) -> None:
        last_id = None
        while not self.stop_reading.wait(5 * PAUSE_S):
            with (
                contextlib.suppress(httpx.TransportError),
                listening(self.http, last_id, **RECEIVER) as events,
            ):
                for event in events:
                    if event.kind == "message":
                        self.received.add(event.data["event"]["n"])
                        last_id = event.id

    def progress(self) -> tuple[int, int, int]:
        return self.change_count, self.event_count, len(self.received)


def run(kills: int, seed: int) -> str:
    """Return a summary, or fail an assertion."""
    rng = random.Random(seed)
    with Cluster(http="127.0.0.1:0", pin=False) as cluster, tenant_client(cluster, "default") as http:
        load = Load(http, seed)
        load.put("all", "n >= 0")
        with listening(http, **RECEIVER):  # creates the receiver
            pass
        pool = ThreadPoolExecutor()
        clients = [pool.submit(work) for work in (load.change, load.publish, load.listen)]

        def await_progress() -> None:
            before = load.progress()

            def has_progressed() -> bool:
                for client in filter(lambda one: one.done(), clients):
                    client.result()
                return all(
                    now > then + BATCH_EVENTS for now, then in zip(load.progress(), before, strict=True)
                )

            wait_until(has_progressed, "every client makes progress")

        try:
            for kill_idx in range(kills):
                await_progress()
                gateway_pid = load.request("GET", "/v1/status").json()["http"]["pid"]
                time.sleep(rng.uniform(0, 0.5))
                if kill_idx % 2 == 0:
                    os.kill(gateway_pid, signal.SIGKILL)
                else:
                    cluster.kill()
                    cluster.config = replace(cluster.config, http=cluster.started["http"]["url"])
                    cluster.start()
            await_progress()
            load.stop_writing.set()
            for writer in clients[:2]:
                writer.result()
            wait_until(lambda: load.received == set(range(load.event_count)), "every notification arrives")
            with cluster.client() as client:
                assert {one.id: one.expression for one in client.subscriptions()} == load.expressions
        finally:
            load.stop_writing.set()
            load.stop_reading.set()
            cluster.stop()  # ends the open stream
            pool.shutdown()
    return (
        f"{kills - kills // 2} kills of the gateway, {kills // 2} of the coordinator: none of "
        f"{load.change_count:,} changes and {load.event_count:,} durable notifications lost"
    )


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=50)
    parser.add_argument("--seed", type=int, default=1)
    print(run(**vars(parser.parse_args())))
