"""An event router: EventBridge rules whose targets are webhooks, with retries and dead letters.

It starts a cluster and three services of its own. The cluster does all the delivering.
"""

import json
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from pubsub_cluster import Client, Cluster

RULES = {  # name: (pattern, target)
    "orders": ({"source": ["shop"]}, "warehouse"),
    "large-orders": ({"source": ["shop"], "detail": {"total": [{"numeric": [">=", 500]}]}}, "billing"),
    "outages": ({"source": ["monitor"], "detail": {"state": [{"anything-but": "up"}]}}, "pager"),
}
EVENTS = [
    {"id": "order-1", "source": "shop", "detail": {"total": 20}},
    {"id": "order-2", "source": "shop", "detail": {"total": 900}},
    {"id": "check-1", "source": "monitor", "detail": {"state": "up"}},
    {"id": "check-2", "source": "monitor", "detail": {"state": "down"}},
]
failures_left = {"warehouse": 0, "billing": 1, "pager": 2}


class Services(BaseHTTPRequestHandler):
    """Stands in for the targets. Billing fails once, and the pager until it has used up its attempts."""

    def do_POST(self) -> None:
        target = self.path.strip("/")
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        failures_left[target] -= 1
        status = 503 if failures_left[target] >= 0 else 204
        print(f"{target} answers {event['id']} with {status}\n", end="")
        self.send_response(status)
        self.end_headers()

    def log_message(self, *arguments: object) -> None:
        pass


def route(client: Client, base_url: str) -> None:
    """Give each target a queue, and each rule a subscription that names its target's queue."""
    for name, (pattern, target) in RULES.items():
        webhook = {"url": f"{base_url}/{target}", "body": "event"}
        client.queue_put(target, webhook=webhook, attempts_max=2)
        client.subscribe(pattern, dialect="eventbridge", id=name, queue=target)


def wait_until(is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 60
    while not is_done():
        if time.monotonic() > deadline:
            raise TimeoutError("the queues did not drain")
        time.sleep(0.1)


def main() -> None:
    services = ThreadingHTTPServer(("127.0.0.1", 0), Services)
    threading.Thread(target=services.serve_forever, daemon=True).start()
    with Cluster(webhook_allow=["127.0.0.1"]) as cluster, cluster.client() as client:

        def is_drained() -> bool:
            return not any(queue["backlog"] for queue in client.queue_list())

        route(client, f"http://127.0.0.1:{services.server_port}")
        client.publish(EVENTS)
        wait_until(is_drained)  # the first retry comes after about five seconds
        for letter in client.queue_dead_letters("pager"):
            print(f"dead letter: {letter.event['id']} after {letter.attempt} attempts, {letter.error}")
        print("replaying the dead letters")
        client.queue_replay("pager")
        wait_until(is_drained)


if __name__ == "__main__":
    main()
