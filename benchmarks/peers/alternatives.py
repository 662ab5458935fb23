"""Saved searches in a cluster, and in what a site would use instead, in CPU time of all processes."""

import contextlib
import itertools
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

import psutil

from benchmarks.peers.comparison import SEED
from benchmarks.peers.opensearch_site import OpenSearchSite
from benchmarks.peers.parts import Parts
from benchmarks.peers.process import DriverError
from benchmarks.peers.sites import ClusterSite, Pair, Site, TellingSite
from benchmarks.peers.systems import CLUSTER
from benchmarks.workloads.marketplace import Event, Search, listing, saved_search, words_in
from pubsub_cluster.base.extras import install_advice
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch, tree_of
from pubsub_cluster.papers.common.measuring.runner import Results, alternate, note

NAME, RULES = "SEARCHES", 100_000
POSTGRES = "PostgreSQL"
LISTINGS, BATCH = 1_000, 100
EDGE_KM = 0.001
"""Systems round places differently, so a listing this near a circle's edge may match or not."""
MATCHING = {"match in batches": BATCH, "match singly": 1}
TELLING = {"tell once in batches": BATCH, "tell once singly": 1}
KINDS = (*MATCHING, *TELLING)
LOADING, MEMORY = "loading", "memory"


def _postgres(cleanup: contextlib.ExitStack) -> Site:
    try:
        from benchmarks.peers.postgres_site import PostgresSite
    except ModuleNotFoundError as error:
        raise DriverError(f"{error.name} is missing. {install_advice('peers')}") from None
    return PostgresSite(cleanup)


SERVERS: dict[str, Callable[[contextlib.ExitStack], Site]] = {
    CLUSTER: ClusterSite,
    POSTGRES: _postgres,
    "OpenSearch": OpenSearchSite,
}


def ratio_of(kind: str) -> str:
    """Return the name of the figure, among a peer's, that has our time divided by its own."""
    return f"{CLUSTER} / this, {kind}"


TARGETS = {
    (POSTGRES, RULES): {
        ratio_of("tell once singly"): "<= 2.5",
        ratio_of("tell once in batches"): "<= 0.2",
        ratio_of(LOADING): "<= 6",
    }
}


class Round(NamedTuple):
    """Listings, the pairs that plain Python finds, and those that are too near an edge to judge."""

    listings: list[Event]
    certain: set[Pair]
    doubtful: set[Pair]

    def renumbered(self, step: int) -> Round:
        """Return the same listings under other ids."""
        certain, doubtful = ({(id + step, at) for id, at in pairs} for pairs in (self.certain, self.doubtful))
        return Round([{**one, "id": one["id"] + step} for one in self.listings], certain, doubtful)

    def check(self, name: str, found: list[Pair]) -> None:
        """Raise `WrongAnswer` for a pair that is missing, wrong or repeated."""
        extra = Counter(found) - Counter(self.certain | self.doubtful)
        if wrong := sorted({*extra, *self.certain.difference(found)}):
            raise WrongAnswer(f"{name} differs in {len(wrong):,} (listing, search) pairs, such as {wrong[0]}")


def draw_rounds(rng: Random, searches: Sequence[Search], count: int) -> Iterator[Round]:
    """Yield rounds of `count` new listings."""
    by_word = defaultdict(list)
    for number, search in enumerate(searches):
        by_word[search.key].append((number, search._replace(circle=None)))
    for first in itertools.count(0, count):
        drawn = Round([{"id": first + at, **listing(rng)} for at in range(count)], set(), set())
        for event in drawn.listings:
            words = words_in(event)
            for number, anywhere in itertools.chain.from_iterable(by_word[word] for word in words):
                if anywhere.matches(event, words) and (km := searches[number].beyond_km(event)) < EDGE_KM:
                    (drawn.certain if km < -EDGE_KM else drawn.doubtful).add((event["id"], number))
        yield drawn


def _in_batches(call: Callable[[list[Event]], list[Pair]], listings: list[Event], size: int) -> list[Pair]:
    return [pair for at in range(0, len(listings), size) for pair in call(listings[at : at + size])]


def _load_s(site: Site, searches: Sequence[Search], sample: list[Event]) -> float:
    site.settle()
    server, client = Stopwatch(site.pid, tree=True), Stopwatch()
    site.load(searches)
    site.match(sample[:1])
    client_s = client.cpu_s()
    site.settle()
    return client_s + server.cpu_s()


def _warm_up(site: Site, listings: list[Event]) -> None:
    end_s = time.monotonic() + site.warm_up_s
    for first in itertools.cycle(range(0, len(listings), BATCH)):
        for size in MATCHING.values():
            _in_batches(site.match, listings[first : first + BATCH], size)
        if time.monotonic() > end_s:
            break
    site.settle()


def _turn_us(name: str, site: Site, kind: str, rounds: Iterator[Round]) -> float:
    drawn = next(rounds)
    server, client = Stopwatch(site.pid, tree=True), Stopwatch()
    if kind in MATCHING:
        found = _in_batches(site.match, drawn.listings, MATCHING[kind])
    else:
        assert isinstance(site, TellingSite)
        found = _in_batches(site.tell, drawn.listings, TELLING[kind])
        site.tidy()
    cpu_s = client.cpu_s() + server.cpu_s()
    drawn.check(f"{name}, {kind},", found)
    return 1e6 * cpu_s / len(drawn.listings)


def _memory_mib(site: Site) -> float:
    total_bytes = 0
    for pid in tree_of(site.pid):
        with contextlib.suppress(psutil.NoSuchProcess):
            total_bytes += psutil.Process(pid).memory_full_info().pss
    return total_bytes / 2**20


def compare(sites: dict[str, Site], size: int, round_count: int) -> Parts:
    """Load each site, and let them take turns on the same listings."""
    rng = Random(SEED)
    searches = [saved_search(rng) for _ in range(size)]
    warm_up, *rounds = itertools.islice(draw_rounds(rng, searches, LISTINGS), 1 + round_count)
    results = {
        name: Results(f"{NAME} in {name}", size, SEED, TARGETS.get((name, size), {})) for name in sites
    }

    def add(kind: str, unit: str, values: dict[str, list[float]]) -> None:
        for name, own in values.items():
            results[name].add(kind, unit, *own)
            if name != CLUSTER and CLUSTER in values:
                results[name].add_ratio(ratio_of(kind), values[CLUSTER], own)

    def take_turns(kind: str, names: Collection[str], some: list[Round]) -> None:
        note(f"  timing {kind}")
        turns = {name: partial(_turn_us, name, sites[name], kind, iter(some)) for name in names}
        add(kind, "us", alternate(turns, round_count))

    note("  loading and warming up")
    add(LOADING, "s", {name: [_load_s(site, searches, warm_up.listings)] for name, site in sites.items()})
    for site in sites.values():
        _warm_up(site, warm_up.listings)
    for kind in MATCHING:
        take_turns(kind, sites, rounds)
    telling = {name: site for name, site in sites.items() if isinstance(site, TellingSite)}
    for name, teller in telling.items():
        teller.begin_telling()
        warm_up.check(name, _in_batches(teller.tell, warm_up.listings, BATCH))
        if again := _in_batches(teller.tell, warm_up.listings[:BATCH], 1):
            raise WrongAnswer(f"{name} told of the (listing, search) pair {again[0]} twice")
    for at, kind in enumerate(TELLING):
        take_turns(kind, telling, [one.renumbered(at * round_count * LISTINGS) for one in rounds])
    for name, site in sites.items():
        results[name].add(MEMORY, "MiB", _memory_mib(site))
        results[name].add("matches per listing", "", *(len(one.certain) / LISTINGS for one in rounds))
    return Parts(list(results.values()))


def measure(size: int, round_count: int, names: Collection[str]) -> Parts:
    """Start some of `SERVERS`, and compare them on `size` searches."""
    with contextlib.ExitStack() as cleanup:
        return compare({name: SERVERS[name](cleanup) for name in SERVERS if name in names}, size, round_count)
