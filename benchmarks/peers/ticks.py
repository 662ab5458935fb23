"""Price alerts in a cluster, beside the sorted thresholds that a site would write itself."""

import contextlib
import gc
import multiprocessing
import sqlite3
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection
from itertools import repeat
from multiprocessing.connection import Connection
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import numpy as np

from benchmarks.peers.comparison import SEED
from benchmarks.peers.driver import TIMEOUT_S
from benchmarks.peers.exchange import CLEAR_WHEN, COOLDOWN, GUIDE, KEY, Alert, Exchange, Oracle, Tick, Told
from benchmarks.peers.parts import Parts
from benchmarks.peers.servers import private_folder
from benchmarks.peers.sites import QUEUE, ClusterSite
from pubsub_cluster import Client
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import Results, note

NAME, RULES = "TICKS", 100_000
OPENINGS, GAP_EVERY, RECEIVED_MAX = 20, 500, 10_000
MODES: dict[str, dict[str, Any]] = {
    KEY: {},
    COOLDOWN: {"cooldown_s": 86_400},
    CLEAR_WHEN: {"notify_cleared": True},
    GUIDE: {"cooldown_s": 86_400, "order_by": "time", "event_time": True},
}


class Way(NamedTuple):
    """How a round publishes: so many ticks, in batches of a size, with `send` or else `publish`."""

    name: str
    tick_count: int
    size: int
    sends: bool

    @property
    def cost(self) -> str:
        """The name of the figure with the cluster's CPU time."""
        return f"cluster, {self.name}"

    @property
    def ratio(self) -> str:
        """The name of the figure that compares that with the lists."""
        return f"cluster / sorted lists, {self.name}"


SMALL, USUAL = Way("send 20", 1_000, 20, sends=True), Way("send 1,000", 10_000, 1_000, sends=True)
LARGE = Way("publish 5,000", 15_000, 5_000, sends=False)
WAYS = USUAL, SMALL, LARGE
OFFERED_PER_S, OFFERED_COUNT = 40_000, 160_000
PLAIN, MATCHES, TOLD = "sorted lists", "matches per tick", "notifications per tick"
RATE, DELAY, SLOW_DELAY = "rate", "delay p50", "delay p99"
TARGETS = {
    1_000_000: {USUAL.ratio: "<= 4.5", SMALL.ratio: "<= 20", LARGE.ratio: "<= 2.5", SLOW_DELAY: "<= 300"}
}


class SortedLists:
    """Finds the thresholds between a symbol's last price and its new one; one SQLite commit per batch."""

    def __init__(self, cleanup: contextlib.ExitStack, alerts: list[Alert], opening: list[Tick]) -> None:
        self._levels: dict[tuple[str, int], list[float]] = defaultdict(list)
        self._numbers: dict[tuple[str, int], list[int]] = defaultdict(list)
        for number, one in sorted(enumerate(alerts), key=lambda pair: pair[1].sign * pair[1].level):
            self._levels[one.symbol, one.sign].append(one.sign * one.level)
            self._numbers[one.symbol, one.sign].append(number)
        self._prices = {tick["symbol"]: tick["price"] for tick in opening}
        self._db = sqlite3.connect(private_folder(cleanup) / "alerts.sqlite")
        cleanup.callback(self._db.close)
        self._db.executescript(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;"
            "CREATE TABLE price (symbol PRIMARY KEY, price); CREATE TABLE outbox (alert, price)"
        )

    def take(self, batch: list[Tick]) -> None:
        """Store the prices and their notifications."""
        with self._db:
            for tick in batch:
                symbol, price = tick["symbol"], tick["price"]
                before, self._prices[symbol] = self._prices[symbol], price
                sign = 1 if price > before else -1
                levels = self._levels[symbol, sign]
                passed = slice(bisect_left(levels, sign * before), bisect_left(levels, sign * price))
                rows = [(number, price) for number in self._numbers[symbol, sign][passed]]
                self._db.executemany("INSERT INTO outbox VALUES (?, ?)", rows)
                self._db.execute("REPLACE INTO price VALUES (?, ?)", (symbol, price))

    def drain(self) -> list[Told]:
        """Empty the outbox."""
        with self._db:
            return self._db.execute("DELETE FROM outbox RETURNING alert, price").fetchall()


def _batches(ticks: list[Tick], size: int) -> list[list[Tick]]:
    return [ticks[at : at + size] for at in range(0, len(ticks), size)]


def _as_sent(ticks: list[Tick], mode: str) -> list[Tick]:
    """Add some ticks without a price. The queue of the guide gets times, and its prices as text."""
    found = [
        one
        for at, tick in enumerate(ticks, 1)
        for one in (tick, {"symbol": tick["symbol"]})[: 1 + (not at % GAP_EVERY)]
    ]
    if mode != GUIDE:
        return found
    return [
        {name: str(value) for name, value in one.items()} | {"time": time.time_ns() // 1_000} for one in found
    ]


def _told(items: list[Any]) -> list[Told]:
    return [(int(item.owner), float(item.event["price"])) for item in items]


def _check(name: str, told: list[Told], expected: list[Told]) -> None:
    if sorted(told) != expected:
        raise WrongAnswer(f"{name}: {len(told):,} notifications are not the {len(expected):,} expected ones")


def _plain_us(plain: SortedLists, ticks: list[Tick], size: int) -> float:
    batches, watch = _batches(ticks, size), Stopwatch()
    for batch in batches:
        plain.take(batch)
    return 1e6 * watch.cpu_s() / len(ticks)


def _cluster_us(site: ClusterSite, way: Way, sent: list[Tick], expected: list[Told]) -> float:
    batches, told, items = _batches(sent, way.size), list[Told](), list[Any]()
    server, client = Stopwatch(site.pid, tree=True), Stopwatch()
    for batch in batches:
        if way.sends:
            for tick in batch:
                site.client.send(tick)
            site.client.flush()
        else:
            site.client.publish(batch, answer="none")
        told += _told(items := site.client.queue_receive(QUEUE, max=RECEIVED_MAX, ack=items or None))
    if items:
        site.client.queue_ack(QUEUE, items)
    told += _told(site.drain())
    spent_s = client.cpu_s() + server.cpu_s()
    _check(way.name, told, expected)
    return 1e6 * spent_s / way.tick_count


def _consume(folder: Path, count: int, pipe: Connection) -> None:
    """Receive so many notifications, and return each with the time of its receipt."""
    received: list[tuple[Told, float]] = []
    with Client(folder, timeout_s=TIMEOUT_S) as client:
        gc.disable()
        pipe.send(None)
        items = None
        while len(received) < count and (items or not pipe.poll()):
            items = client.queue_receive(QUEUE, max=RECEIVED_MAX, wait_s=1, ack=items or None)
            received += zip(_told(items), repeat(time.time()))
        if items:
            client.queue_ack(QUEUE, items)
    pipe.send(received)


def _offer(site: ClusterSite, sent: list[Tick], expected: list[Told], results: Results) -> None:
    """Send ticks on a fixed schedule, while another process receives."""
    pipe, other = multiprocessing.Pipe()
    consumer = multiprocessing.get_context("spawn").Process(
        target=_consume, args=(site.folder, len(expected), other)
    )
    consumer.start()
    pipe.recv()
    began_s, count = time.time(), 0
    while count < len(sent):
        for tick in sent[count : (count := max(count, int((time.time() - began_s) * OFFERED_PER_S)))]:
            site.client.send(tick)
        time.sleep(0.002)
    site.client.flush()
    results.add(RATE, "ticks/s", len(sent) / (time.time() - began_s))
    with contextlib.suppress(BrokenPipeError):
        pipe.send(None)
    received = pipe.recv()
    consumer.join()
    _check(RATE, [told for told, _ in received], expected)
    due_s = {
        float(one["price"]): began_s + at / OFFERED_PER_S for at, one in enumerate(sent) if "price" in one
    }
    delays_ms = [1e3 * (at_s - due_s[price]) for (_, price), at_s in received]
    for name, share in ((DELAY, 0.5), (SLOW_DELAY, 0.99)) if delays_ms else ():
        results.add(name, "ms", float(np.quantile(delays_ms, share)))


def _open(site: ClusterSite, mode: str, opening: list[Tick]) -> None:
    """Make a queue that knows the alerts that the opening prices match, and has nothing to deliver."""
    site.client.queue_put(QUEUE, key="symbol", **MODES[mode])
    for _ in range(OPENINGS):  # the tuner needs a sample of events
        site.client.publish(_as_sent(opening, mode), answer="none")
    site.client.queue_discard(QUEUE, all_owners=True)
    site.settle()


def measure(size: int, round_count: int, modes: Collection[str]) -> Parts:
    """Let a cluster with `size` alerts take turns with the lists, in some of `MODES`."""
    exchange, parts = Exchange(Random(SEED), size), []
    rounds = [(way, exchange.ticks(way.tick_count)) for _ in range(round_count) for way in WAYS]
    offered = exchange.ticks(OFFERED_COUNT)

    def compare(site: ClusterSite, mode: str, cleanup: contextlib.ExitStack) -> Results:
        note(f"  timing {mode}")
        results = Results(f"{NAME} with {mode}", size, SEED, TARGETS.get(size, {}))
        oracle, plain = Oracle(exchange.alerts, mode), SortedLists(cleanup, exchange.alerts, exchange.opening)
        oracle.follow(exchange.opening)
        _open(site, mode, exchange.opening)
        for way, ticks in rounds:
            told, match_count = oracle.follow(ticks)
            plain_us, crossed = _plain_us(plain, ticks, way.size), plain.drain()
            if mode == KEY:
                _check(PLAIN, crossed, told)
            results.add(way.cost, "us", cluster_us := _cluster_us(site, way, _as_sent(ticks, mode), told))
            results.add(way.ratio, "", cluster_us / plain_us)
            results.add(MATCHES, "", match_count / len(ticks))
            results.add(TOLD, "", len(told) / len(ticks))
        told, _ = oracle.follow(offered)
        _offer(site, _as_sent(offered, mode), told, results)
        site.client.queue_delete(QUEUE)
        return results

    for has_clear_when in (False, True):  # loading takes longest, so modes with the same rules share it
        if alike := [mode for mode in MODES if mode in modes and (mode == CLEAR_WHEN) == has_clear_when]:
            with contextlib.ExitStack() as cleanup:
                site = ClusterSite(cleanup)
                site.subscribe(one.rule(has_clear_when) for one in exchange.alerts)
                parts += [compare(site, mode, cleanup) for mode in alike]
    return Parts(parts)
