"""Readings and queues for tests of a publisher's order."""

import random
from contextlib import contextmanager
from dataclasses import replace

from pubsub_cluster.base.limits import DEFAULT_LIMITS
from tests.support.clusters import WAIT_S_MAX

MATCHES_MAX = 100
FILLER = {"listing": -1, "price": 0, "n": -1, "noise": 0}
TOO_MANY = [FILLER | {"noise": 1}] * (MATCHES_MAX + 1)


@contextmanager
def started(kind, **settings):
    limits = replace(DEFAULT_LIMITS, matches_per_batch_max=MATCHES_MAX)
    with (
        kind(replicas=2, slab_chunks=4, limits=limits, **settings) as cluster,
        cluster.client() as client,
    ):
        client.subscribe("price > 100", owner="ann")
        client.subscribe("noise = 1", owner="bob")
        yield cluster


def reading(n, price=200, listing=0):
    return FILLER | {"listing": listing, "price": price, "n": n}


def generated(seed, large_count=5_000):
    """Return batches of mixed sizes. Some have so many matches that they cannot be coalesced."""
    rng = random.Random(seed)
    return [
        [reading(2 * n + at, rng.choice((0, 200)), rng.randrange(3)) for at in range(2)]
        + [FILLER] * rng.choice((0, 0, 0, 100, large_count))
        + TOO_MANY[: rng.choice((0, 0, 60))]
        for n in range(60)
    ]


def rises(batches):
    prices, found = {}, []
    for event in (event for batch in batches for event in batch):
        if event["price"] > prices.get(event["listing"], 0):
            found.append(event["n"])
        prices[event["listing"]] = event["price"]
    return found


def told(client):
    found = []
    while client.queue_get("alerts")["backlog"]:
        items = client.queue_receive("alerts", wait_s=WAIT_S_MAX)
        found += [item.event["n"] for item in items]
        client.queue_ack("alerts", items)
    return found
