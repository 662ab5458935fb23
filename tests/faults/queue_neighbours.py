"""The other tenants of `queue_faults`: one uses `send` over TCP, one is at its quotas, and one has alarms."""

import contextlib
import itertools
import threading
from collections.abc import Callable

import queue_alarms
from outcome import Outcome
from queue_actors import PATIENCE_S

from pubsub_cluster import Client, Cluster, QuotaError
from pubsub_cluster.base.errors import BusyError, ReplyTimeoutError


def prepare(cluster: Cluster, owner: Client, rejecting_url: str) -> dict:
    """Create the tenants' accounts, quotas, subscriptions and queues; return the sender's credentials."""
    sender = owner.account_add("sender", tenant="remote", roles=["publisher", "subscriber"])
    idle = owner.account_add("idle", tenant="remote", roles=["subscriber"], owner="idle")
    owner.quota("remote", event_rate=2_000, durable_backlog=2_000)
    owner.quota("full", durable_backlog=200)
    with cluster.client(token=sender["token"], timeout_s=PATIENCE_S) as client:
        client.subscribe("n >= 0", owner="reader")
        client.queue_put("sent", owners=["reader"])
    with cluster.client(token=idle["token"], timeout_s=PATIENCE_S) as client:
        client.subscribe("n >= 0")
        client.queue_put("unread")  # it must not use up the quota of the sender's tenant
    with cluster.client(tenant="full", timeout_s=PATIENCE_S) as client:
        client.subscribe("value >= 0", owner="u0")  # the names of the default tenant, to show any leak
        client.queue_put("shared")
        client.queue_put("webhook", webhook={"url": rejecting_url})
    with cluster.client(tenant="sensors", timeout_s=PATIENCE_S) as client:
        queue_alarms.prepare(client)
    return sender


class Neighbours:
    """Runs the tenants' clients in threads until `stop`; the sender connects to `endpoint`."""

    def __init__(self, cluster: Cluster, endpoint: str, credentials: dict, outcome: Outcome) -> None:
        self._cluster, self._outcome = cluster, outcome
        self._remote = {"endpoint": endpoint, "credentials": credentials, "timeout_s": PATIENCE_S}
        self.stopping, self._has_sent_all = threading.Event(), threading.Event()
        self._sent_count = 0
        self._received: dict[int, None] = {}  # in the order of first arrival
        self._threads = [
            threading.Thread(target=self._run, args=(work,), daemon=True)
            for work in (self._send, self._receive, self._exceed_quota, self._watch_alarms)
        ]
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Wait until the queue of the sender is empty, and check that it had every event, in order."""
        self.stopping.set()
        for thread in self._threads:
            thread.join(3 * PATIENCE_S)
        self._outcome.counts["events sent singly"] += self._sent_count
        for got, expected in itertools.zip_longest(list(self._received), range(self._sent_count)):
            if got != expected:
                self._outcome.violations.append(f"sent: got event {got} in place of {expected}")
                break

    def _run(self, work: Callable[[], None]) -> None:
        try:
            work()
        except Exception as error:
            self._outcome.violations.append(f"{work.__name__} ended: {type(error).__name__}: {error}")

    def _send(self) -> None:
        try:
            with Client(**self._remote, wait_for_quota=True) as client:
                while not self.stopping.wait(0.02):
                    for _ in range(5):
                        client.send({"n": self._sent_count})
                        self._sent_count += 1
        finally:
            self._has_sent_all.set()

    def _receive(self) -> None:
        with Client(**self._remote) as client:
            while not self._has_sent_all.is_set() or client.queue_get("sent")["backlog"]:
                items = client.queue_receive("sent", wait_s=0.3, lease_s=2.0)
                self._received.update(dict.fromkeys(item.event["n"] for item in items))
                client.queue_ack("sent", items)
            if dead := client.queue_dead_letters("sent"):
                self._outcome.violations.append(f"sent: dead letters such as {dead[0]}")

    def _watch_alarms(self) -> None:
        with self._cluster.client(tenant="sensors", timeout_s=PATIENCE_S) as client:
            queue_alarms.watch(client, self.stopping, self._outcome)

    def _exceed_quota(self) -> None:
        with self._cluster.client(tenant="full", timeout_s=2.0) as client:
            while not self.stopping.wait(0.1):
                with contextlib.suppress(BusyError, ReplyTimeoutError):
                    try:
                        client.publish([{"value": 1}] * 100, answer="none")
                    except QuotaError:
                        self._outcome.counts["refusals by a quota"] += 1
