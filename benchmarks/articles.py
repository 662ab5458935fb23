"""Highlighting and long documents, on real articles: ``python -m benchmarks.articles``.

Each round highlights 100 matching searches of another article, one call each. Few articles have so many
matches, so pairs of their own words make up the rest. Plain Python splits the article and looks up its stems.
"""

from __future__ import annotations

import re
import warnings
from collections.abc import Callable, Iterator
from functools import cache, partial
from random import Random
from typing import Any

import orjson
import Stemmer

from benchmarks.peers import fetch
from benchmarks.peers.news import FIELDS, LANGUAGE
from pubsub_cluster import Engine, highlight, search
from pubsub_cluster.benchmarks.clock import Stopwatch
from pubsub_cluster.benchmarks.runner import Options, Results, benchmark

SEARCHES, MATCHES, ROUNDS, FACTOR = 20_000, 100, 29, 10
TEXT_BYTES_MAX = 1 << 20  # the default limit, which a few interviews would exceed at ten times their size
TARGETS = {
    "highlight / plain Python": "<= 20",
    "highlight, new searches / plain Python": "<= 20",
    "match, ten articles / match": "<= 12",
    "highlight, ten times / highlight": "<= 12",
}
_LETTERS = re.compile(r"[^\W\d_]+")


@benchmark("articles")
def main(_: Options) -> Iterator[Results]:
    """Measure each round's contenders one after the other."""
    data, engine, random = fetch.news(), Engine(), Random(1)
    rule = partial(search, fields=FIELDS, stemmed=LANGUAGE, syntax="full")
    typed = data["queries"][:SEARCHES] + data["boolean_queries"]
    articles = [{name: one[name] for name in FIELDS} for one in data["documents"]]
    with warnings.catch_warnings(action="ignore"):  # advice for the searches' authors
        engine.subscribe_many({"id": str(at), "expr": rule(text)} for at, text in enumerate(typed))
    engine.publish(articles)
    engine.rebuild()
    matches, stem = list(map(engine.match, articles)), cache(Stemmer.Stemmer(LANGUAGE, 0).stemWord)
    times: dict[str, list[float]] = {}

    def stems(article: dict[str, str]) -> set[str]:
        return set(map(stem, set(_LETTERS.findall(" ".join(article.values()).lower()))))

    def mark(rules: list[Any], event: dict[str, Any]) -> None:
        if not all(highlight(one, event) for one in rules):
            raise AssertionError("a matching search has no highlight")

    def timed(name: str, work: Callable[..., object], *arguments: Any, count: int = 1) -> None:
        watch = Stopwatch()
        work(*arguments)
        times.setdefault(name, []).append(1e6 * watch.cpu_s() / count)

    list(map(stems, articles))
    for at in range(0, ROUNDS * FACTOR, FACTOR):
        ten = articles[at : at + FACTOR]
        article = next(one for one in ten if FACTOR * len(orjson.dumps(one)) < TEXT_BYTES_MAX)
        words = sorted({word for word in article["text"].lower().split() if word.isalpha()} - {"or"})
        texts = [typed[int(one)] for one in matches[articles.index(article)]] + [
            " ".join(random.sample(words, 2)) for _ in range(MATCHES)
        ]
        rules = [rule(text).written for text in texts[:MATCHES]]
        timed("highlight, new searches", mark, rules, article)
        timed("highlight", mark, rules, {**article, "turn": 2})  # another event, so that it is read again
        timed("plain Python", stems, article)
        timed("highlight, ten times", mark, rules, {name: f"{article[name]} " * FACTOR for name in FIELDS})
        joined = {name: " ".join(one[name] for one in ten) for name in FIELDS}
        timed("match, ten articles", engine.match, orjson.dumps(joined))
        timed("match", list, map(engine.match, list(map(orjson.dumps, ten))), count=FACTOR)
    results = Results("news", len(typed), 1, TARGETS)
    for name, us in times.items():
        results.add(name, "us", *us)
    for ratio in TARGETS:
        ours, other = ratio.split(" / ")
        results.add_ratio(ratio, times[ours], times[other])
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
