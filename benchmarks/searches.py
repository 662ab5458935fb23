"""Word beginnings and nearness, beside whole words and Lucene Monitor: ``python -m benchmarks.searches``.

Each search has two invented words, and is typed in four ways. Beginnings have exactly the matches of whole
words, and nearness has about those of phrases. A listing has Zipf's frequencies, two searched pairs side by
side and one far apart. Listings are new in each round, and plain Python checks every answer.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from random import Random
from typing import NamedTuple

import orjson

from benchmarks.marketplace import IN_SEARCHES, IN_TEXTS, WORDS
from benchmarks.peers.fetch import java_command
from benchmarks.peers.process import DriverProcess
from benchmarks.peers.systems import LUCENE_BEST
from pubsub_cluster import Engine, search
from pubsub_cluster.benchmarks.clock import Stopwatch
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark, option, positive

LISTING_WORDS, BATCH_EVENTS, ENDING = 46, 1_000, "rk"
KINDS = {  # what is typed, and how far apart the second word may be from the first
    "words": (f"{{}}{ENDING} {{}}{ENDING}", range(-LISTING_WORDS, LISTING_WORDS)),
    "beginnings": ("{}* {}*", range(-LISTING_WORDS, LISTING_WORDS)),
    "phrases": (f'"{{}}{ENDING} {{}}{ENDING}"', range(1, 2)),
    "nearness": (f'"{{}}{ENDING} {{}}{ENDING}"~3', range(-4, 5)),
}
BASELINES = {"beginnings": "words", "nearness": "phrases"}
TARGETS = {f"{kind} / {whole}": "<= 3" for kind, whole in BASELINES.items()}
TARGETS |= {f"{kind} / Lucene, {kind}": "<= 0.33" for kind in BASELINES}

Matcher = Callable[[list[bytes]], tuple[float, list[list[str]]]]
"""Returns the CPU seconds for some listings, and the ids of each."""


class Listing(NamedTuple):
    """An event, and for each search whose words it has, the id and their distance."""

    line: bytes
    pairs: list[tuple[str, int]]


def workload(size: int, event_count: int) -> tuple[list[list[str]], list[Listing]]:
    """Return the words of the searches, and the listings."""
    random, pairs, listings = Random(1), list[list[str]](), []
    ids: dict[str, dict[str, str]] = defaultdict(dict)
    while len(pairs) < size:
        first, second = random.choices(WORDS, cum_weights=IN_SEARCHES, k=2)
        if first != second and second not in ids[first]:
            ids[first][second] = str(len(pairs))
            pairs.append([first, second])
    for _ in range(event_count):
        words = random.choices(WORDS, cum_weights=IN_TEXTS, k=LISTING_WORDS)
        words[10:12], words[34:36], (words[3], words[25]) = random.sample(pairs, 3)
        found = [
            (ids[first][second], other - at)
            for at, first in enumerate(words)
            if not ids[first].keys().isdisjoint(words)
            for other, second in enumerate(words)
            if second in ids[first]
        ]
        text = " ".join(word + ENDING for word in words).capitalize()
        listings.append(Listing(orjson.dumps({"text": f"{text}."}), found))
    return pairs, listings


def in_engine(kind: str, texts: list[str], sample: list[Listing]) -> Matcher:
    """Load an engine. Whole words are in the simple syntax, which is the faster one."""
    engine = Engine(rows_max=len(texts))
    engine.publish(b"\n".join(one.line for one in sample))
    rules = (search(text, ["text"], syntax="full" if kind in BASELINES else "simple") for text in texts)
    engine.subscribe_many([{"id": str(at), "expr": rule} for at, rule in enumerate(rules)])
    engine.rebuild()

    def match(lines: list[bytes]) -> tuple[float, list[list[str]]]:
        batch = b"\n".join(lines)
        watch = Stopwatch()
        answer = engine.publish(batch, ids=True)
        return watch.cpu_s(), [answer.ids_of(at) for at in range(len(lines))]

    return match


def in_lucene(kind: str, texts: list[str], stack: ExitStack) -> Matcher:
    """Load a Lucene Monitor, which ends with `stack`."""
    command = (*java_command("lucene"), kind.upper(), *LUCENE_BEST.split("+"))
    driver = stack.enter_context(closing(DriverProcess("lucene", command)))
    driver.put("rules", (f"{at} {text}".encode() for at, text in enumerate(texts)))
    driver.call("new")
    driver.call("load")

    def match(lines: list[bytes]) -> tuple[float, list[list[str]]]:
        driver.put("events", lines)
        driver.call("read")
        return driver.timed("batch").cpu_s, driver.answers()

    return match


def cpu_us(match: Matcher, kind: str, rounds: Iterator[list[Listing]], results: Results) -> float:
    """Return the CPU microseconds per event of the next round, and check its answers."""
    listings = next(rounds)
    cpu_s, answers = match([one.line for one in listings])
    expected = [sorted({id for id, apart in one.pairs if apart in KINDS[kind][1]}) for one in listings]
    if list(map(sorted, answers)) != expected:
        raise AssertionError(f"{kind}: {match.__qualname__} gives other ids than plain Python")
    results.add(f"{kind}, matches per event", "", sum(map(len, answers)) / len(listings))
    return 1e6 * cpu_s / len(listings)


@benchmark(
    "searches",
    option("--subscriptions", type=positive, help="default: 50,000"),
    option("--without-lucene", action="store_true", help="which needs Java and Maven"),
    option("--quick", action="store_true", help="2,000 searches and few rounds"),
)
def main(options: Options) -> Iterator[Results]:
    """Let the contenders take turns."""
    size = options.subscriptions or (2_000 if options.quick else 50_000)
    round_count, warm_up = (2, 1) if options.quick else (9, 20)
    pairs, listings = workload(size, BATCH_EVENTS * (1 + warm_up + round_count))
    sample, *rounds = (listings[at : at + BATCH_EVENTS] for at in range(0, len(listings), BATCH_EVENTS))
    results, contenders = Results("pairs", size, 1, TARGETS), {}
    with ExitStack() as stack:
        for kind, (typed, _) in KINDS.items():
            texts = [typed.format(*pair) for pair in pairs]
            matchers = {kind: in_engine(kind, texts, sample)}
            if kind in BASELINES and not options.without_lucene:
                matchers[f"Lucene, {kind}"] = in_lucene(kind, texts, stack)
            for name, match in matchers.items():
                contenders[name] = partial(cpu_us, match, kind, iter(rounds), results)
        times = alternate(contenders, round_count, warm_up)
    for name, us in times.items():
        results.add(name, "us", *us)
    for ratio in TARGETS:
        ours, other = ratio.split(" / ")
        if other in times:
            results.add_ratio(ratio, times[ours], times[other])
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
