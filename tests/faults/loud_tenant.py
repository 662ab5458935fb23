"""The tenant of `soak` that asks for the heaviest legal work, round after round, and checks its results."""

import itertools
import random
import threading
import time

from outcome import Outcome
from queue_actors import PATIENCE_S

from pubsub_cluster import Client, Cluster, search

SYMBOLS, TICKS, PLAIN_OWNERS = ("A", "B"), 1_000, [f"u{number}" for number in range(5)]
ADDRESSES, REFRESHES, EDITS = 10_000, 5, 200
SEARCHES_PER_ALERT = 5
REST_S = 5.0


class LoudTenant(threading.Thread):
    """Has price alerts that all fire at once, a large block list, and searches that keep changing."""

    def __init__(self, cluster: Cluster, alert_count: int, outcome: Outcome) -> None:
        super().__init__(daemon=True)
        self._cluster, self._outcome, self._draw = cluster, outcome, random.Random(outcome.seed)
        self._owners = [f"u{number}" for number in range(alert_count)]
        self._searches = range(SEARCHES_PER_ALERT * alert_count)
        self.stopping = threading.Event()
        with self._client() as client:
            client.subscribe_many(self._alerts(self._owners))
            client.subscribe_many(map(self._search, self._searches))
            client.queue_put("plain", owners=PLAIN_OWNERS)
            client.queue_put("keyed", owner_prefix="u", key="symbol")
            client.queue_put("digest", owner_prefix="u", key="symbol", digest_s=1.0)

    def run(self) -> None:
        try:
            with self._client() as client:
                for number in itertools.count():
                    self._large_batch(client, number)
                    for _ in range(REFRESHES):
                        self._refresh(client)
                    self._replace(client, map(self._search, self._draw.sample(self._searches, EDITS)))
                    if self.stopping.wait(REST_S):
                        return
        except Exception as error:
            self._outcome.violations.append(f"the loud tenant ended: {type(error).__name__}: {error}")

    def _client(self) -> Client:
        return self._cluster.client(tenant="loud", timeout_s=2 * PATIENCE_S)

    def _alerts(self, owners) -> list[dict]:
        return [{"id": one, "owner": one, "expr": f"price > {self._draw.randint(1, 99)}"} for one in owners]

    def _search(self, number: int) -> dict:
        words = " ".join(f"w{self._draw.randrange(5_000)}" for _ in range(2))
        return {"id": f"search{number}", "expr": search(words, stemmed="english")}

    def _replace(self, client: Client, items) -> None:
        for result in client.subscribe_many(items, replace=True):
            assert not isinstance(result, Exception), result
            self._outcome.counts["edits"] += 1

    def _large_batch(self, client: Client, number: int) -> None:
        client.publish([{"symbol": symbol, "price": 0} for symbol in SYMBOLS])
        ticks = [{"symbol": SYMBOLS[n % 2], "price": 100 + n, "large_batch": number} for n in range(TICKS)]
        client.publish(ticks, answer="none")
        self._replace(client, self._alerts(self._owners[::10]))  # their digests are tested again
        for queue, owners, told in (
            ("plain", PLAIN_OWNERS, ticks),
            ("keyed", self._owners, ticks[:2]),
            ("digest", self._owners, ticks[-2:]),
        ):
            wanted, got = {(owner, tick["price"]) for owner in owners for tick in told}, set()
            deadline_s = time.monotonic() + 3 * PATIENCE_S
            while client.queue_get(queue)["backlog"] and time.monotonic() < deadline_s:
                items = client.queue_receive(queue, max=1_000, wait_s=0.3, lease_s=5.0)
                got.update(
                    (one.owner, one.event["price"]) for one in items if one.event["large_batch"] == number
                )
                client.queue_ack(queue, items)
            assert got == wanted, (
                f"large batch {number}, {queue}: {len(wanted - got)} lost, {len(got - wanted)} wrong"
            )
        self._outcome.counts["large batches"] += 1

    def _refresh(self, client: Client) -> None:
        addresses = [".".join(map(str, self._draw.randbytes(4))) for _ in range(ADDRESSES)]
        client.subscribe(f"address IN {tuple(addresses)}", id="blocked", replace=True)
        assert client.publish([{"address": addresses[-1]}], ids=True).ids == ["blocked"]
        self._outcome.counts["refreshes"] += 1
