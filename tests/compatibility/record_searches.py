"""Records what 0.10.0 added: named queues, new keys, watched values, a held-back match and bookmarks."""

from pathlib import Path

from tests.compatibility import record_weekly
from tests.compatibility.record_queues import TEN_YEARS_S, WAIT_S_MAX, start

STORED = ["searches", "searches.full", "searches.backup"]
EARLIER = (*record_weekly.EARLIER, "0.7.0", "0.8.0", "0.9.0")
VERSIONS = [one for one in record_weekly.VERSIONS if one not in EARLIER]

KEYED = {"key": "id", "key_ttl_s": TEN_YEARS_S}
QUEUES = {
    "new": KEYED | {"notify_new": True},
    "monthly": KEYED | {"notify_new": True, "digest_at": "1 08:00"},
    "cuts": {"key": "symbol", "key_ttl_s": TEN_YEARS_S, "watch": "price"},
}
RULES = [
    {"id": "wide", "expr": "price < 100", "owner": "ann", "queue": ["monthly", "new"]},
    {"id": "narrow", "expr": "price < 10", "owner": "ann", "queue": ["new"]},
    {"id": "cut", "expr": "price <= 0.9 * previous.price", "owner": "bob", "queue": ["cuts"]},
]
BOOKMARKS = {"listings/0": "41"}


def record_searches():
    """Leave a listing from before the searches, one whose mail waits, and a symbol with a price."""
    from pubsub_cluster.client.following import exchange_bookmarks  # earlier releases lack it

    here = Path.cwd()
    with start(here / "searches") as cluster, cluster.client(timeout_s=WAIT_S_MAX) as client:
        for name, settings in QUEUES.items():
            client.queue_put(name, **settings)
        client.publish([{"id": "stock", "price": 500}, {"symbol": "ACME", "price": 2_000}])
        client.subscribe_many(RULES)
        for price in "50", "5":
            client.publish({"id": "bike", "price": price})
        epoch = exchange_bookmarks(client, "", {}, WAIT_S_MAX)["epoch"]
        exchange_bookmarks(client, epoch, BOOKMARKS, WAIT_S_MAX)
        client.backup(here / "searches.backup", full=False)
        client.backup(here / "searches.full", full=True)
