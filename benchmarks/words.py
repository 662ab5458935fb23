"""Stemmed, accent-insensitive alerts beside the same alerts as plain words: ``python -m benchmarks.words``.

An alert is a word or a phrase of two, and a price limit. Words are invented, with the language's endings and
Zipf's frequencies. Two engines take turns on the same listings, new in each round so that no text is
cached. The naive matcher checks each round's first answers, on the alerts that they name and some others.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from itertools import accumulate
from random import Random

import orjson

from pubsub_cluster.benchmarks.clock import Stopwatch
from pubsub_cluster.benchmarks.runner import Options, Results, alternate, benchmark, option, positive
from pubsub_cluster.embedded import Engine
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text

RATIO = "stemmed / plain"
ROOT_COUNT, STOP_WORD_COUNT, LISTING_WORDS, BATCH_EVENTS = 20_000, 100, 30, 1_000
CHECKED_EVENTS, CHECKED_ALERTS = 3, 200
LANGUAGES = {  # vowels and endings
    "english": ("aeiou" * 40 + "é", ["", "", "", "s", "ed", "ing"]),
    "french": ("aeiou" * 4 + "é", ["", "", "e", "s", "es", "er", "é", "ée"]),
}


def workload(language: str, size: int, event_count: int) -> tuple[list[str], list[bytes]]:
    """Return the alerts, with a place for their modifiers, and the listings."""
    random, (vowels, endings) = Random(1), LANGUAGES[language]

    def syllable() -> str:
        return random.choice("bcdfglmnprstv") + random.choice(vowels)

    roots = [syllable() + syllable() + syllable() + random.choice("klmpt") for _ in range(ROOT_COUNT)]
    weights = list(accumulate(1 / rank for rank in range(1, ROOT_COUNT + 1)))

    def inflected(chosen: list[str]) -> str:
        return " ".join(root + random.choice(endings) for root in chosen)

    searched = roots[STOP_WORD_COUNT:]
    alerts = [
        f'text CONTAINS WORDS "{inflected(random.sample(searched, random.randint(1, 2)))}" IGNORE CASE{{}}'
        f" AND price < {random.randrange(1_000)}"
        for _ in range(size)
    ]
    texts = (
        inflected(random.choices(roots, cum_weights=weights, k=LISTING_WORDS)) for _ in range(event_count)
    )
    return alerts, [
        orjson.dumps({"text": f"{text.capitalize()}.", "price": random.randrange(1_000)}) for text in texts
    ]


def cpu_us(
    engine: Engine, alerts: list[str], rounds: Iterator[list[bytes]], results: Results, name: str
) -> float:
    """Return the CPU microseconds per event of the next round, and check its first answers."""
    lines = next(rounds)
    batches = [
        b"\n".join(lines[first : first + BATCH_EVENTS]) for first in range(0, len(lines), BATCH_EVENTS)
    ]
    watch = Stopwatch()
    answers = [engine.publish(batch, ids=True) for batch in batches]
    cpu_s = watch.cpu_s()
    found, naive = [answers[0].ids_of(at) for at in range(CHECKED_EVENTS)], NaiveMatcher()
    others = Random(lines[0]).choices(range(len(alerts)), k=CHECKED_ALERTS)
    for number in sorted({int(each) for ids in found for each in ids}.union(others)):
        naive.subscribe(str(number), parse_text(alerts[number]))
    if found != [naive.match(orjson.loads(line)) for line in lines[:CHECKED_EVENTS]]:
        raise AssertionError(f"{name}: the engine and the naive matcher give different ids")
    results.add(f"{name}, matches per event", "", sum(one.match_count for one in answers) / len(lines))
    return 1e6 * cpu_s / len(lines)


def measure(language: str, size: int, is_quick: bool) -> Results:
    """Return the figures of one language."""
    event_count, round_count, warm_up = (1_000, 3, 1) if is_quick else (5_000, 7, 6)
    templates, lines = workload(language, size, event_count * (warm_up + round_count))
    rounds = [lines[first : first + event_count] for first in range(0, len(lines), event_count)]
    results, contenders = Results(language, size, 1, {RATIO: "<= 2"}), {}
    for name, modifiers in (("plain", ""), ("stemmed", f' IGNORE ACCENTS STEMMED "{language}"')):
        alerts, engine = [each.format(modifiers) for each in templates], Engine(rows_max=size)
        engine.publish(b"\n".join(lines[:BATCH_EVENTS]))  # the tuner's sample
        engine.subscribe_many([{"id": str(number), "expr": each} for number, each in enumerate(alerts)])
        engine.rebuild()
        contenders[name] = partial(cpu_us, engine, alerts, iter(rounds), results, name)
    times = alternate(contenders, round_count, warm_up)
    for name, us in times.items():
        results.add(name, "us", *us)
    results.add_ratio(RATIO, times["stemmed"], times["plain"])
    return results


@benchmark(
    "words",
    option("--languages", nargs="+", choices=LANGUAGES, default=["english"], metavar="NAME"),
    option("--subscriptions", type=positive, help="default: 100,000"),
    option("--quick", action="store_true", help="5,000 alerts and few rounds"),
)
def main(options: Options) -> Iterator[Results]:
    """Measure each language."""
    for language in options.languages:
        yield measure(language, options.subscriptions or (5_000 if options.quick else 100_000), options.quick)


if __name__ == "__main__":
    raise SystemExit(main())
