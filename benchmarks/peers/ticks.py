"""Price alerts in a cluster, beside the sorted thresholds that a site would write itself."""

from __future__ import annotations

import contextlib
import sqlite3
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Collection
from random import Random
from typing import Any

from benchmarks.peers.comparison import SEED
from benchmarks.peers.exchange import CLEAR_WHEN, COOLDOWN, KEY, Alert, Exchange, Oracle, Tick, Told
from benchmarks.peers.parts import Parts
from benchmarks.peers.servers import private_folder
from benchmarks.peers.sites import QUEUE, ClusterSite
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import Results, note

NAME, RULES = "TICKS", 100_000
TICKS, BATCH, OPENINGS = 2_000, 20, 20
MODES: dict[str, dict[str, Any]] = {
    KEY: {},
    COOLDOWN: {"cooldown_s": 86_400},
    CLEAR_WHEN: {"notify_cleared": True},
}
CLUSTER, PLAIN, RATIO, SHARES = "cluster", "sorted lists", "cluster / sorted lists", "coordinator / workers"
RATE, MATCHES, TOLD = "rate", "matches per tick", "notifications per tick"
TARGETS = {1_000_000: {RATIO: "<= 20", SHARES: "<= 1.5"}}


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


def _batches(ticks: list[Tick]) -> list[list[Tick]]:
    return [ticks[at : at + BATCH] for at in range(0, len(ticks), BATCH)]


def _check(name: str, told: list[Told], expected: list[Told]) -> None:
    if sorted(told) != expected:
        raise WrongAnswer(f"{name}: {len(told):,} notifications are not the {len(expected):,} expected ones")


def _answers(exchange: Exchange, mode: str, rounds: list[list[Tick]]) -> list[tuple[list[Told], int]]:
    oracle = Oracle(exchange.alerts, mode)
    oracle.follow(exchange.opening)
    return [oracle.follow(ticks) for ticks in rounds]


def _plain_us(plain: SortedLists, ticks: list[Tick], expected: list[Told]) -> float:
    watch = Stopwatch()
    for batch in _batches(ticks):
        plain.take(batch)
    cpu_s = watch.cpu_s()
    _check(PLAIN, plain.drain(), expected)
    return 1e6 * cpu_s / len(ticks)


def _cluster_turn(site: ClusterSite, ticks: list[Tick], expected: list[Told], results: Results) -> None:
    server, coordinator, client = Stopwatch(site.pid, tree=True), Stopwatch(site.pid), Stopwatch()
    for batch in _batches(ticks):
        for tick in batch:
            site.client.send(tick)
        site.client.flush()
    told = [(int(item.owner), item.event["price"]) for item in site.drain()]
    wall_s, client_s, coordinator_s = client.wall_s(), client.cpu_s(), coordinator.cpu_s()
    server_s = server.cpu_s()
    _check(results.workload, told, expected)
    results.add(RATE, "ticks/s", len(ticks) / wall_s)
    results.add(CLUSTER, "us", 1e6 * (client_s + server_s) / len(ticks))
    results.add(SHARES, "", coordinator_s / (server_s - coordinator_s))


def _open(site: ClusterSite, mode: str, opening: list[Tick]) -> None:
    """Make a queue that knows the alerts that the opening prices match, and has nothing to deliver."""
    site.client.queue_put(QUEUE, key="symbol", **MODES[mode])
    for _ in range(OPENINGS):  # the tuner needs a sample of events
        site.client.publish(opening, answer="none")
    site.client.queue_discard(QUEUE, all_owners=True)
    site.settle()


def measure(size: int, round_count: int, modes: Collection[str]) -> Parts:
    """Let a cluster with `size` alerts take turns with the lists, in some of `MODES`."""
    exchange, parts = Exchange(Random(SEED), size), []
    rounds = [exchange.ticks(TICKS) for _ in range(round_count)]
    crossings = _answers(exchange, KEY, rounds)

    def compare(site: ClusterSite, mode: str, cleanup: contextlib.ExitStack) -> Results:
        note(f"  timing {mode}")
        results = Results(f"{NAME} with {mode}", size, SEED, TARGETS.get(size, {}))
        answers = crossings if mode == KEY else _answers(exchange, mode, rounds)
        plain = SortedLists(cleanup, exchange.alerts, exchange.opening)
        _open(site, mode, exchange.opening)
        for ticks, (crossed, _), (told, match_count) in zip(rounds, crossings, answers, strict=True):
            results.add(PLAIN, "us", _plain_us(plain, ticks, crossed))
            _cluster_turn(site, ticks, told, results)
            results.add(MATCHES, "", match_count / len(ticks))
            results.add(TOLD, "", len(told) / len(ticks))
        results.add_ratio(RATIO, results.values[CLUSTER, "us"], results.values[PLAIN, "us"])
        site.client.queue_delete(QUEUE)
        return results

    for has_clear_when in (False, True):  # loading takes longest, so modes with the same rules share it
        if alike := [mode for mode in MODES if mode in modes and (mode == CLEAR_WHEN) == has_clear_when]:
            with contextlib.ExitStack() as cleanup:
                site = ClusterSite(cleanup)
                site.subscribe(one.rule(has_clear_when) for one in exchange.alerts)
                parts += [compare(site, mode, cleanup) for mode in alike]
    return Parts(parts)
