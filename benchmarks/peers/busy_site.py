"""A busy site in a cluster and in PostgreSQL: eight processes publish single listings, and one consumes."""

import contextlib
import itertools
import multiprocessing
import time
from collections.abc import Callable, Collection
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from multiprocessing import synchronize
from pathlib import Path
from random import Random
from typing import NamedTuple

import numpy as np

from benchmarks.peers.alternatives import BATCH, POSTGRES, SERVERS, Round, draw_rounds
from benchmarks.peers.comparison import SEED
from benchmarks.peers.parts import Parts
from benchmarks.peers.sites import RECEIVED_MAX, Link, Pair, SendingLink, TellingSite
from benchmarks.peers.systems import CLUSTER
from benchmarks.workloads.marketplace import Event, saved_search
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import Results, note

NAME, RULES = "SITE", 100_000
PUBLISHERS, OFFERED_PER_S, LISTINGS = 8, 500, 2_500
REST_S = 0.1  # between receives, because PostgreSQL's consumer cannot wait for a row
START_S_MAX = 120.0
CPU, RATE, DELAY, SLOW_DELAY = "CPU time", "rate reached", "median delay", "p99 delay"
RATIO = f"this / {POSTGRES}"
BY_SEND, BY_PUBLISH = f"{CLUSTER} by send", f"{CLUSTER} by publish"
TARGETS = {BY_SEND: {RATIO: "<= 0.6"}, BY_PUBLISH: {RATIO: "<= 1.1"}}


class _Signals(NamedTuple):
    """What the processes of a round share."""

    start: synchronize.Barrier
    published: synchronize.Event


_signals: _Signals  # in each process of the pool


def _join(signals: _Signals) -> None:
    global _signals
    _signals = signals


@cache
def _link(connect: Callable[[Path], Link], folder: Path) -> Link:
    """Keep a process's connections, so that no round pays for them."""
    return connect(folder)


def _publish(connect: Callable[[Path], Link], folder: Path, listings: list[tuple[float, Event]]) -> float:
    """Publish each listing when it is due, or as soon as possible; return the CPU seconds."""
    link = _link(connect, folder)
    _signals.start.wait(START_S_MAX)
    watch = Stopwatch()
    for due_s, listing in listings:
        time.sleep(max(due_s - watch.wall_s(), 0.0))
        link.publish([listing])
    link.flush()
    return watch.cpu_s()


def _consume(connect: Callable[[Path], Link], folder: Path) -> tuple[float, list[tuple[Pair, float]]]:
    """Return the CPU seconds, and each pair with the time at which it came."""
    link, told = _link(connect, folder), []
    _signals.start.wait(START_S_MAX)
    watch = Stopwatch()
    while True:
        is_published, pairs = _signals.published.is_set(), link.receive()
        told.extend(list(zip(pairs, itertools.repeat(watch.wall_s()))))
        if is_published and not pairs:
            return watch.cpu_s(), told
        if len(pairs) < RECEIVED_MAX:
            time.sleep(REST_S)


class _Processes:
    """The site's own processes, which use each server in turn."""

    def __init__(self, cleanup: contextlib.ExitStack) -> None:
        context = multiprocessing.get_context("spawn")
        self._signals = _Signals(context.Barrier(PUBLISHERS + 2), context.Event())
        self._pool = cleanup.enter_context(
            ProcessPoolExecutor(PUBLISHERS + 1, context, _join, (self._signals,))
        )

    def run(self, site: TellingSite, connect: Callable[[Path], Link], drawn: Round, results: Results) -> None:
        """Offer a round's listings at random times, check what is told, and add the figures."""
        rng, count, submit = Random(SEED), len(drawn.listings), self._pool.submit
        times_s = sorted(rng.uniform(0, count / OFFERED_PER_S) for _ in range(count))
        schedule = list(zip(times_s, drawn.listings, strict=True))
        self._signals.published.clear()
        consumer = submit(_consume, connect, site.folder)
        publishers = [
            submit(_publish, connect, site.folder, schedule[at::PUBLISHERS]) for at in range(PUBLISHERS)
        ]
        try:
            server = Stopwatch(site.pid, tree=True)
            self._signals.start.wait(START_S_MAX)
            watch = Stopwatch()
            publishers_s = sum(one.result() for one in publishers)
            results.add(RATE, "listings/s", count / watch.wall_s())
        finally:
            self._signals.published.set()
        consumer_s, told = consumer.result()
        site.tidy()
        results.add(CPU, "us", 1e6 * (publishers_s + consumer_s + server.cpu_s()) / count)
        drawn.check(results.workload, [pair for pair, _ in told])
        due_s = {listing["id"]: at_s for at_s, listing in schedule}
        if delays_ms := [1e3 * (at_s - due_s[id]) for (id, _), at_s in told]:
            results.add(DELAY, "ms", float(np.median(delays_ms)))
            results.add(SLOW_DELAY, "ms", float(np.percentile(delays_ms, 99)))


def measure(size: int, round_count: int, names: Collection[str]) -> Parts:
    """Let those of the named servers that have a queue take turns, with `size` searches."""
    rng = Random(SEED)
    searches = [saved_search(rng) for _ in range(size)]
    rounds = draw_rounds(rng, searches, LISTINGS)
    sample, ways = next(rounds).listings, {}
    with contextlib.ExitStack() as cleanup:
        for name in [one for one in (CLUSTER, POSTGRES) if one in names]:
            note(f"  loading {name}")
            site = SERVERS[name](cleanup)
            assert isinstance(site, TellingSite)
            site.load(searches)
            for at in range(0, LISTINGS, BATCH):  # the tuner needs a sample of events
                site.match(sample[at : at + BATCH])
            site.settle()
            site.begin_telling()
            ways[BY_PUBLISH if name == CLUSTER else name] = site, site.connect
            if name == CLUSTER:
                ways[BY_SEND] = site, SendingLink
        results = {way: Results(f"{NAME} in {way}", size, SEED, TARGETS.get(way, {})) for way in ways}
        processes = _Processes(cleanup)
        for number, drawn in enumerate(itertools.islice(rounds, 1 + round_count)):
            note(f"  round {number}" if number else "  warming up")
            for at, way in enumerate(ways):
                own = drawn.renumbered(at * (1 + round_count) * LISTINGS)
                processes.run(*ways[way], own, results[way] if number else Results(way, size))
    for way in TARGETS.keys() & ways if POSTGRES in ways else ():
        results[way].add_ratio(RATIO, results[way].values[CPU, "us"], results[POSTGRES].values[CPU, "us"])
    return Parts(list(results.values()))
