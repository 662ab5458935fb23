"""The cluster on its host, and one test's share of it: a tenant, and hosts for its clients."""

import contextlib
import json
import sys
import time
import uuid

from pubsub_cluster import Client
from tests.external.network import programs
from tests.support.clusters import wait_until

COMMAND = [sys.executable, "-m", "pubsub_cluster.cli"]
PORT, HTTP_PORT = 7000, 8080
WAIT_S_MAX = 120
# The kernel doubles its pause between retransmissions, so old bytes arrive long after an outage of this
# length. It also outlasts a call with the default timeout.
OUTAGE_S = 15
APPLY_S = 2  # for the cluster to apply a request that has just arrived
BATCH_BYTES = 3_500_000


def start_cluster(host, data_dir):
    addresses = ["--listen", f"tcp://{host.address}:{PORT}", "--http", f"{host.address}:{HTTP_PORT}"]
    host.run(*COMMAND, "account", "add", "operator", "--role", "operator", "--data", data_dir)
    host.run(*COMMAND, "start", *addresses, "--data", data_dir, "--workers", 1, "--no-pin", "--detach")


class Site(contextlib.ExitStack):
    """A new tenant. `local` is its client on the cluster's Unix socket, which no fault reaches."""

    def __init__(self, network, address, data_dir):
        super().__init__()
        self._network, self.address = network, address
        tenant, options = f"t{uuid.uuid4().hex[:8]}", {"timeout_s": WAIT_S_MAX, "notified_by": "unicast"}
        self.operator, self.account = self.enter_context(Client(data_dir, **options)), tenant
        self.credentials = self.operator.account_add(tenant, tenant=tenant, roles=["publisher", "subscriber"])
        self.local = self.enter_context(Client(data_dir, tenant=tenant, **options))
        self.endpoint, self.url = f"tcp://{address}:{PORT}", f"http://{address}:{HTTP_PORT}"

    def host(self, **link):
        return self.enter_context(self._network.host(**link))

    def program(self, host, **options):
        """Start a program on `host`, whose `Client` has these options and otherwise the defaults."""
        options = {"endpoint": self.endpoint, "credentials": self.credentials} | options
        return programs.Program(host, [sys.executable, "-m", programs.__name__], options)

    def connected_program(self, host, **options):
        program = self.program(host, **options)
        program.call(Client.queue_list)
        return program

    def command(self, host, *arguments):
        """Return a command line that reaches the cluster from `host`."""
        (host.folder / "account.json").write_text(json.dumps(self.credentials))
        return [*COMMAND, *arguments, "--endpoint", self.endpoint, "--credentials", "account.json"]

    def make_queue(self, **settings):
        """Make the queue `mail`, which gets every event of `listings`."""
        self.local.queue_put("mail", owners="ann", **settings)
        self.local.subscribe("n >= 0", owner="ann")

    def make_alarm(self):
        """Make the queue `alarms`, which is told when a room rises above 8 degrees, and when it cools."""
        self.local.queue_put("alarms", owners="ann", key="room", notify_cleared=True)
        self.local.subscribe("celsius > 8", owner="ann")

    def publish_listings(self, count, size_bytes=1000):
        events, step = listings(count, size_bytes), BATCH_BYTES // size_bytes
        for first in range(0, count, step):
            self.local.publish(events[first : first + step], answer="none")

    def backlog(self):
        return self.local.queue_get("mail")["backlog"]


def listings(count, size_bytes=1000):
    """Return numbered events of about this size."""
    return [{"n": n, "text": "x" * (size_bytes - 20)} for n in range(count)]


def let_old_requests_arrive(host):
    wait_until(lambda: not host.holds_old_bytes(), "the end of the old connections", WAIT_S_MAX)
    time.sleep(APPLY_S)
