"""The cost of `previous`: ``python -m benchmarks.notifications.previous``.

Every event changes its key's price. Three tenants of one cluster have the same rules on a price's change and
get the same events. One watches the price. The publishers of the others add `previous` themselves, for a
queue with the same key and for none.
"""

import random
from collections.abc import Iterator
from functools import partial
from typing import Any

from pubsub_cluster import Client, Cluster
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark

KEYS, BATCH_EVENTS, SYMBOLS = 100_000, 1_000, 200
QUEUES: dict[str, dict[str, Any]] = {
    "watched": {"key": "id", "watch": "price"},
    "keyed": {"key": "id"},
    "plain": {},
}


class Feed:
    """One tenant's random walk of prices, which is the same for each."""

    def __init__(self, client: Client, name: str, rule_count: int) -> None:
        self._client, self._is_watched, self._chance = client, name == "watched", random.Random(0)
        if QUEUES[name]:
            client.queue_put("cuts", **QUEUES[name])
        client.subscribe_many(
            {
                "expr": f"symbol = 'S{at % SYMBOLS}' AND price <= {factor:.4f} * previous.price",
                "owner": f"u{at}",
            }
            for at in range(rule_count)
            for factor in [self._chance.uniform(0.45, 0.95)]
        )
        self._prices = [100.0] * KEYS
        for first in range(0, KEYS, BATCH_EVENTS):
            client.publish([{"id": key, "price": 100.0} for key in range(first, first + BATCH_EVENTS)])

    def _event(self, key: int) -> dict[str, Any]:
        before = self._prices[key]
        price = self._prices[key] = round(before * self._chance.gauss(1, 0.02), 2)
        event = {"id": key, "symbol": f"S{key % SYMBOLS}", "price": price}
        return event if self._is_watched else event | {"previous": {"price": before}}

    def cost_us(self, event_count: int) -> float:
        """Publish some events, and return the CPU microseconds that each takes in all processes."""
        events = [self._event(self._chance.randrange(KEYS)) for _ in range(event_count)]
        watch = Stopwatch(tree=True)
        for first in range(0, event_count, BATCH_EVENTS):
            self._client.publish(events[first : first + BATCH_EVENTS], answer="none")
        return 1e6 * watch.cpu_s() / event_count


@benchmark("previous", subscriptions=100_000, events=50_000, rounds=7)
def main(options: Options) -> Iterator[Results]:
    """Alternate the three tenants."""
    with Cluster() as cluster:
        clients = {name: cluster.client(tenant=name, timeout_s=600) for name in QUEUES}
        feeds = {name: Feed(client, name, options.subscriptions) for name, client in clients.items()}
        runs = {name: partial(feed.cost_us, options.events) for name, feed in feeds.items()}
        costs_us = alternate(runs, options.rounds, warm_up=1)
        for client in clients.values():
            client.close()
    results = Results("events", options.subscriptions)
    for name, own in costs_us.items():
        results.add(name, "us", *own)
    for name in "keyed", "plain":
        pairs = zip(costs_us["watched"], costs_us[name], strict=True)
        results.add(f"watched to {name}", "ratio", *[one / other for one, other in pairs])
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
