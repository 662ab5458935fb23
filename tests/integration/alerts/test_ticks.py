"""Workers that find the changes of a key's matches give the same as those that match every event."""

import random
from collections import Counter

import pandas as pd
import pytest

from pubsub_cluster import Cluster
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.base.limits import Limits
from tests.support.queue_items import drain
from tests.support.scale import scaled

SECOND_US, START_US = 10**6, 1_800_000_000 * 10**6
SYMBOLS = ["ACME", "BOLT", 17, "CORE"]
USUAL = ["price > {at}", "price <= {at}", "NUMBER(price) >= {at}", "price BETWEEN {at} AND {far}"]
TESTABLE = [
    "NOT price < {at}",
    "(price > {at} OR volume > 8)",
    "price < {at} AND venue = 'x'",
    "price = {at}",
    "price != {at}",
    "price IN ({at}, {far})",
    "volume EXISTS AND price > {at}",
    "delta < {small}",
    "venue > 'w' AND halted = FALSE",
]
UNTESTABLE = [
    "price / volume > {at}",
    "price > volume",
    "price > {at} AND venue CONTAINS 'x'",
    "volume IS NULL",
]
QUEUES = {
    "plain": {},
    "guide": {"order_by": "t", "event_time": True, "cooldown_s": 20, "owner_prefix": "a"},
    "alarms": {"notify_cleared": True},
    "held": {"hold_s": 3, "owner_prefix": "b"},
}


@pytest.fixture(scope="module", params=[(1, 2), (2, 1)], ids=["replicas", "shards"])
def cluster(request):
    shards, replicas = request.param
    with Cluster(shards=shards, replicas=replicas, injected_clock=True) as found:
        found.now_us = START_US
        yield found


def subscription(draw, number, now_us):
    symbol, at = draw.choice(SYMBOLS), round(draw.gauss(100, 3), 1)
    forms = draw.choices([USUAL, TESTABLE, UNTESTABLE], [40, 8, symbol == "CORE"])[0]
    test = draw.choice(forms).format(at=at, far=at + 2, small=round(at - 100, 1))
    keys = [f"symbol = {symbol!r}"] * 12 + [f"symbol IN ({symbol!r}, 'BOLT')", f"symbol != {symbol!r}"]
    key = draw.choice(keys) if forms is not UNTESTABLE else keys[0]
    found = {"id": f"r{number}", "owner": f"{'ab'[number % 2]}{number % 300}", "expr": f"{key} AND {test}"}
    if test.startswith("price > ") and draw.random() < 0.5:
        found["clear_when"] = draw.choice(["price < {:.1f}", "price < {:.1f} OR volume > 8"]).format(at - 1)
    if draw.random() < 0.03:
        found[draw.choice(["valid_from", "valid_until"])] = now_us + draw.randrange(1, 60) * SECOND_US
    return found


def ticks(draw, prices, now_us, is_frame):
    for at in range(draw.choice([1, 5, 60])):
        symbol = draw.choice(SYMBOLS[:2] if is_frame else SYMBOLS)
        prices[symbol] = price = round(prices[symbol] + draw.gauss((100 - prices[symbol]) / 30, 0.2), 1)
        tick = {
            "symbol": symbol,
            "price": price,
            "delta": round(price - 100, 1),
            "volume": draw.choice([1, 1, 9]),
        }
        tick |= {
            "venue": draw.choice("xxxy"),
            "halted": False,
            "t": now_us + at - 10**7 * (draw.random() < 0.03),
        }
        if not is_frame and draw.random() < 0.15:
            tick[draw.choice(["price", "price", "volume", "symbol"])] = draw.choice(
                [None, str(price), "n/a", [price, 1]]
            )
        yield tick


@pytest.mark.long
@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("seed", range(scaled(3)))
def test_changes_give_the_same_notifications_and_counters_as_all_matches(cluster, seed):
    draw, prices, counts = random.Random(seed), dict.fromkeys(SYMBOLS, 100.0), Counter()
    with (
        cluster.client(tenant=f"changes{seed}" if seed else "default") as brief,
        cluster.client(tenant=f"all{seed}") as full,
    ):
        rules = [subscription(draw, number, cluster.now_us) for number in range(900)]
        queues = dict(draw.sample(list(QUEUES.items()), seed + 1))
        for client in brief, full:
            client.subscribe_many(rules)
            client.queue_put("some", owners=["a2"])
            for name, settings in queues.items():
                client.queue_put(name, key="symbol", **settings)
        for step in range(70):
            cluster.now_us += draw.randrange(1, 2 * SECOND_US)
            batch = list(ticks(draw, prices, cluster.now_us, is_frame := draw.random() < 0.2))
            batch = pd.DataFrame(batch) if is_frame else batch
            every = full.publish(batch, at=cluster.now_us, ids=True)
            counts.update(every.ids)
            assert brief.publish(batch, at=cluster.now_us, answer="none").match_count == every.match_count
            edits = [
                subscription(draw, draw.randrange(900), cluster.now_us) for _ in range(draw.random() < 0.15)
            ]
            for client in (brief, full) if edits else ():
                client.subscribe_many(edits, replace=True)
            if step == 35:  # so the rules are in a layout, which the shards divide
                with cluster.client() as admin:
                    admin.tune_now()
        for name in [*queues, "some"]:
            told = [
                [(one.owner, one.ids, one.state, one.event) for one in drain(client, name)]
                for client in (brief, full)
            ]
            assert sorted(told[0], key=str) == sorted(told[1], key=str) and told[0]
            assert brief.queue_get(name).get("suppressed") == full.queue_get(name).get("suppressed")
        names = [one["id"] for one in rules]
        figures = [
            {one["id"]: (one["matches"], one["last_match"]) for one in client.stats("subscription", names)}
            for client in (brief, full)
        ]
        assert (
            figures[0] == figures[1]
            and {name: count for name, (count, _) in figures[0].items() if count} == counts
        )


def test_only_a_caller_who_asks_for_every_match_is_bound_by_their_limit():
    with Cluster(limits=Limits(matches_per_batch_max=5_000)) as cluster, cluster.client() as client:
        client.queue_put("alerts", key="symbol")
        client.subscribe_many([{"id": f"r{n}", "expr": f"symbol = 'A' AND price > {n}"} for n in range(200)])
        batch = [{"symbol": "A", "price": 150.5 + at % 2} for at in range(1_000)]
        assert client.publish(batch, answer="none").match_count == 151_500
        assert [len(one.ids) for one in drain(client, "alerts")] == [151] + [1] * 500
        with pytest.raises(LimitError, match="too many matches"):
            client.publish(batch)
