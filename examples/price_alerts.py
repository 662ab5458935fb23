"""Price alerts: a noisy price crosses two users' thresholds many times, and each gets one webhook call."""

import json
import random
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

from pubsub_cluster import Client, Cluster, attr


def create_queue(client: Client, webhook: dict[str, str] | None = None) -> None:
    """Report a crossing at most hourly, by the ticks' own times."""
    client.queue_put(
        "prices", key="symbol", order_by="time", event_time=True, cooldown_s=3_600, webhook=webhook
    )


def save_alert(client: Client, user: str, symbol: str, side: str, price: float) -> None:
    """Create or edit an alert. `side` is "above" or "below", and a user's id has no slash."""
    quote = attr("price")
    rule = (attr("symbol") == symbol) & {"above": quote > price, "below": quote < price}[side]
    client.subscribe(rule, id=f"{user}/{side}/{symbol}", owner=user, queue="prices", replace=True)


def ticks() -> list[dict[str, Any]]:
    """Return a rise from 99 to 101, with one tick a second."""
    noise = random.Random(2)
    prices = [round(99 + second / 500 + noise.gauss(0, 0.05), 2) for second in range(1_000)]
    return [{"symbol": "ACME", "time": 1_750_000_000 + at, "price": one} for at, one in enumerate(prices)]


class Hook(BaseHTTPRequestHandler):
    """Stands for your service, which should also verify the request's signature."""

    def do_POST(self) -> None:
        """Tell one user."""
        alert = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        print("To {user}: {symbol} is at {price}".format(user=alert["owner"], **alert["event"]))
        self.send_response(204)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        """Print nothing."""


def main() -> None:
    """Play a feed that reconnects and starts again from its beginning."""
    server = HTTPServer(("127.0.0.1", 0), Hook)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    with server, Cluster(webhook_allow=["127.0.0.1"]) as cluster, cluster.client() as client:
        create_queue(client, webhook={"url": f"http://127.0.0.1:{server.server_port}/"})
        save_alert(client, "ann", "ACME", "above", 100)
        save_alert(client, "bob", "ACME", "above", 105)
        client.publish(ticks()[:600], answer="none")
        save_alert(client, "bob", "ACME", "above", 100.5)
        client.publish(ticks(), answer="none")
        while client.queue_get("prices")["backlog"]:
            time.sleep(0.05)
        server.shutdown()


if __name__ == "__main__":
    main()
