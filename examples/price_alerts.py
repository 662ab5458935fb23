"""A price alert that calls a webhook once, although a noisy price crosses its threshold many times."""

import json
import random
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

from pubsub_cluster import Cluster, attr

calls: list[float] = []


class Hook(BaseHTTPRequestHandler):
    """Stands for the user's service."""

    def do_POST(self) -> None:
        """Note the price of an alert."""
        alert = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        calls.append(alert["event"]["price"])
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Print nothing."""


def main() -> None:
    """Publish a rise from 99 to 101, one tick at a time."""
    server = HTTPServer(("127.0.0.1", 0), Hook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with server, Cluster(webhook_allow=["127.0.0.1"]) as cluster, cluster.client() as client:
        webhook = {"url": f"http://127.0.0.1:{server.server_port}/"}
        client.queue_put("prices", key="symbol", cooldown_s=3600, webhook=webhook)
        client.subscribe((attr("symbol") == "ACME") & (attr("price") > 100), owner="ann")

        noise = random.Random(2)
        for step in range(1000):
            client.publish({"symbol": "ACME", "price": round(99 + step / 500 + noise.gauss(0, 0.05), 2)})

        while (queue := client.queue_get("prices"))["backlog"]:
            time.sleep(0.05)
        server.shutdown()
    print(f"The webhook was called for {calls}; {queue['suppressed']} further matches were suppressed.")


if __name__ == "__main__":
    main()
