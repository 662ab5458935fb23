"""What a queue with a key costs beside a plain one: ``python -m benchmarks.notifications.keyed_queues``.

Times are CPU time of the client and all cluster processes together. Half of the listings match one
rule each. The number of queued notifications is checked after every run.
"""

import itertools
import os
import tempfile
from collections.abc import Generator, Iterable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import orjson
import psutil

from benchmarks.notifications.queues import BATCH_EVENTS
from pubsub_cluster.client import Client
from pubsub_cluster.cluster import Cluster
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, wait_until_idle
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
    positive,
)

SHOPS, TIMED_EVENTS, PAIRS_PER_KEY = 1_000, 100_000, 10
WARM_EVERY = 200  # in each round, one of so many sensors turns warm and one recovers
BACKLOG_MAX = 10_000  # so that the backlog takes little memory


def batches(numbers: Iterable[int]) -> list[bytes]:
    """Return listings, of which those with an even number match."""
    events = [
        orjson.dumps(
            {"id": f"listing-{at}", "shop": at % SHOPS, "price": 50 + at % 2 * 100, "title": "A road bike"}
        )
        for at in numbers
    ]
    return [b"\n".join(events[at : at + BATCH_EVENTS]) for at in range(0, len(events), BATCH_EVENTS)]


def publish(client: Client, events: list[bytes], expected: int) -> float:
    """Return the CPU seconds of publishing, once the cluster is idle."""
    before = client.queue_get("q")["queued"]
    wait_until_idle(os.getpid())
    watch = Stopwatch(tree=True)
    for _ in client.publish_stream(iter(events), answer="none"):
        pass
    seconds = watch.cpu_s()
    if (queued := client.queue_get("q")["queued"] - before) != expected:
        raise SystemExit(f"{queued:,} notifications were queued, and not {expected:,}")
    return seconds


def open_tenant(
    cluster: Cluster, tenant: str, key: str | None, copies: int = 1, notify_once: bool = False
) -> Client:
    """Return a client whose tenant has `copies` rules for each shop, and the queue ``q``."""
    client = Client(cluster.data_dir, tenant=tenant, timeout_s=300)
    client.subscribe_many(
        {"expr": f"shop = {shop} AND price < 100", "owner": f"user{shop}"}
        for shop in range(SHOPS)
        for _ in range(copies)
    )
    client.queue_put("q", key=key, notify_once=notify_once, backlog_max=BACKLOG_MAX, on_full="drop_oldest")
    return client


def restart_s(cluster: Cluster, client: Client) -> float:
    """Kill the coordinator, and return the CPU seconds of its successor until that answers."""
    cluster.kill()
    cluster.start()
    times = psutil.Process(client.status()["pid"]).cpu_times()
    return float(times.user + times.system)


def speed(key_count: int, rounds: int) -> Results:
    """Compare the two queues when the keyed one remembers `key_count` keys."""
    results = Results("keyed queue", key_count, targets={"keyed / plain, all news": "<= 1.5"})
    with (
        Cluster() as cluster,
        open_tenant(cluster, "plain", None) as plain,
        open_tenant(cluster, "keyed", "id") as keyed,
        cluster.client(timeout_s=300) as operator,
    ):
        publish(keyed, batches(range(0, 2 * key_count, 2)), key_count)
        operator.tune_now()
        restarts = [restart_s(cluster, operator) for _ in range(2)]
        known = batches(at % (2 * key_count) for at in range(TIMED_EVENTS))
        starts = itertools.count(2 * key_count, TIMED_EVENTS)

        def news(client: Client) -> float:
            first = next(starts)
            return publish(client, batches(range(first, first + TIMED_EVENTS)), TIMED_EVENTS // 2)

        calls = {
            "plain": partial(news, plain),
            "keyed, all news": partial(news, keyed),
            "keyed, no news": partial(publish, keyed, known, 0),
        }
        seconds = alternate(calls, rounds, warm_up=1)
    for name, values in seconds.items():
        results.add(name, "us per event", *(1e6 * one / TIMED_EVENTS for one in values))
    for case in ("all news", "no news"):
        results.add_ratio(f"keyed / plain, {case}", seconds[f"keyed, {case}"], seconds["plain"])
    results.add("restart", "s", *restarts)
    return results


def readings(sensor_count: int, turn: int, **fields: str) -> list[bytes]:
    """Return one reading of each sensor. An incident has three: 9, 7 and 4 degrees."""
    celsius = {turn: 9, turn - 1: 7}
    events = [
        orjson.dumps(
            {"sensor": f"sensor-{at}", "site": at % SHOPS, "celsius": celsius.get(at % WARM_EVERY, 4)}
            | fields
        )
        for at in range(sensor_count)
    ]
    return [b"\n".join(events[at : at + BATCH_EVENTS]) for at in range(0, len(events), BATCH_EVENTS)]


def alarms(sensor_count: int, rounds: int) -> Results:
    """Compare a keyed queue with one that has `clear_when` and `notify_cleared`, in clusters of their own."""
    results = Results("alarms", sensor_count, targets={"clearing / keyed": "<= 1.5"})

    def timed(clears: bool) -> Generator[float]:
        with Cluster() as cluster, cluster.client(timeout_s=300) as client:
            client.queue_put("q", key="sensor", notify_cleared=clears)
            rule = {"clear_when": "celsius < 6"} if clears else {}
            client.subscribe_many(
                rule | {"expr": f"site = {site} AND celsius > 8", "owner": f"user{site}"}
                for site in range(SHOPS)
            )
            for turn in itertools.count():
                told = [turn, turn - 2] if clears and turn >= 2 else [turn]
                expected = sum(len(range(one, sensor_count, WARM_EVERY)) for one in told)
                yield publish(client, readings(sensor_count, turn), expected)

    with closing(timed(False)) as keyed, closing(timed(True)) as clearing:
        seconds = alternate({"keyed": keyed.__next__, "clearing": clearing.__next__}, rounds, warm_up=2)
    for name, values in seconds.items():
        results.add(name, "us per event", *(1e6 * one / sensor_count for one in values))
    results.add_ratio("clearing / keyed", seconds["clearing"], seconds["keyed"])
    return results


def once(rounds: int) -> Results:
    """Compare keyed queues with and without `notify_once`, on new listings and on known ones."""
    cases = {"new": TIMED_EVENTS // 2, "known": 0}  # with their notifications
    results = Results(
        "notify_once", TIMED_EVENTS, targets={f"once / keyed, {one}": "<= 1.1" for one in cases}
    )
    listings = [batches(range(at * TIMED_EVENTS, (at + 1) * TIMED_EVENTS)) for at in range(1 + rounds)]
    with (
        Cluster() as cluster,
        open_tenant(cluster, "keyed", "id") as keyed,
        open_tenant(cluster, "once", "id", notify_once=True) as notifying_once,
    ):
        for case, expected in cases.items():
            calls = {
                name: map(partial(publish, client, expected=expected), listings).__next__
                for name, client in (("keyed", keyed), ("once", notifying_once))
            }
            seconds = alternate(calls, rounds, warm_up=1)
            results.add_ratio(f"once / keyed, {case}", seconds["once"], seconds["keyed"])
    return results


def disk(pair_count: int) -> Results:
    """Return the size of a stopped cluster's outbox, without a backlog, for each remembered pair."""
    results, key_count = Results("remembered alerts", pair_count), pair_count // PAIRS_PER_KEY
    with tempfile.TemporaryDirectory(prefix="psc-keyed-") as folder:
        with Cluster(folder) as cluster, open_tenant(cluster, "keyed", "id", PAIRS_PER_KEY) as client:
            publish(client, batches(range(0, 2 * key_count, 2)), key_count)
            client.queue_discard("q", all_owners=True)
            remembered = client.queue_get("q")["remembered"]
        size_bytes = sum(path.stat().st_blocks * 512 for path in Path(folder).glob("outbox*"))
    results.add("disk", "bytes per pair", size_bytes / remembered)
    return results


def one_key(pair_count: int, rounds: int) -> Results:
    """Time the ticks of one symbol that `pair_count` rules watch."""
    results = Results("one key", pair_count)
    steps = (  # the price, and the notifications that it causes
        ("all but one start to match", 150, pair_count - 1),
        ("no news", 151, 0),
        ("one starts to match", 250, 1),
        ("all stop matching", 50, 0),
    )
    with Cluster() as cluster, cluster.client(timeout_s=300) as client:
        client.subscribe_many(
            {"expr": f"price > {100 if at else 200}", "owner": f"user{at}"} for at in range(pair_count)
        )
        client.queue_put("q", key="symbol", backlog_max=2 * pair_count)
        client.tune_now()
        for turn in range(1 + rounds):
            for name, price, expected in steps:
                seconds = publish(client, [orjson.dumps({"symbol": "ACME", "price": price})], expected)
                if turn:  # the first warms up
                    results.add(name, "ms per event", 1e3 * seconds)
            client.queue_discard("q", all_owners=True)
    return results


@benchmark("keyed_queues", option("--keys", type=positive, default=1_000_000), rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Measure at a tenth of the keys and at all of them."""
    yield (small := speed(options.keys // 10, options.rounds))
    large = speed(options.keys, options.rounds)
    for name, unit in (("keyed, all news", "us per event"), ("restart", "s")):
        large.add_ratio(f"ten times the keys: {name}", large.values[name, unit], small.values[name, unit])
    yield large
    yield alarms(options.keys, options.rounds)
    yield once(options.rounds)
    yield disk(PAIRS_PER_KEY * options.keys)
    yield one_key(options.keys, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
