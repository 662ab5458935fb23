"""Radius alerts beside their bounding boxes, and word alerts beside plain ``CONTAINS``.

Run ``python -m benchmarks.matching.operators``. Two engines take turns on new batches of JSON events.
"""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any, NamedTuple

import orjson

from benchmarks.workloads.nested import words_of
from pubsub_cluster import Engine
from pubsub_cluster.language.expression import Within
from pubsub_cluster.language.geometry import bounding_box
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)

BATCH_EVENTS, ROUNDS, CHECKED_RULES = 4_000, 9, 2_000


class Pair(NamedTuple):
    """Rules with an operator, the simpler rules that they are compared with, and a source of events."""

    rules: list[Any]
    baseline: list[Any]
    event: Callable[[], dict[str, Any]]


def radius(random: Random, count: int) -> Pair:
    """Circles of 1 to 10 km and points, spread evenly over an area the size of Germany."""

    def event() -> dict[str, Any]:
        return {"lat": round(random.uniform(47, 55), 6), "lon": round(random.uniform(6, 15), 6)}

    circles, boxes = [], []
    for centre in (event() for _ in range(count)):
        circle = Within((("lat",), ("lon",)), centre["lat"], centre["lon"], 1_000 * random.randint(1, 10))
        (south, north), [(west, east)] = bounding_box(circle)
        circles.append(expression_to_json(circle))
        boxes.append(f"lat BETWEEN {south} AND {north} AND lon BETWEEN {west} AND {east}")
    return Pair(circles, boxes, event)


def words(random: Random, count: int) -> Pair:
    """One word each, ignoring case; messages of 30 words, of which a quarter have an alert."""
    known = words_of(random, 4 * count)
    rules = [f'text CONTAINS WORDS "{word}" IGNORE CASE' for word in known[:count]]
    substrings = [rule.replace(" WORDS", "") for rule in rules]
    return Pair(rules, substrings, lambda: {"text": " ".join(random.choices(known, k=30)).capitalize() + "."})


def compare(results: Results, pair: Pair) -> None:
    """Add the CPU times and their ratio, after checking some answers against the naive matcher."""

    def batch() -> bytes:
        return b"\n".join(orjson.dumps(pair.event()) for _ in range(BATCH_EVENTS))

    engines, sample = [Engine(), Engine()], batch()
    for engine, rules in zip(engines, (pair.rules, pair.baseline), strict=True):
        engine.subscribe_many({"id": str(number), "expr": rule} for number, rule in enumerate(rules))
        for _ in range(2):
            engine.rebuild()
            engine.publish(sample)
    naive = NaiveMatcher()
    for number, rule in enumerate(pair.rules[:CHECKED_RULES]):
        naive.subscribe(str(number), expression_from_any(rule))
    for event in (pair.event() for _ in range(40)):
        if [name for name in engines[0].match(event) if int(name) < CHECKED_RULES] != naive.match(event):
            raise SystemExit(f"wrong matches for {event}")
    batches = [batch() for _ in range(ROUNDS)]

    def publish_us(engine: Engine, remaining: Iterator[bytes]) -> float:
        return 1e6 * timed(partial(engine.publish, next(remaining))).cpu_s / BATCH_EVENTS

    names = zip(("operator", "baseline"), engines, strict=True)
    times = alternate({name: partial(publish_us, engine, iter(batches)) for name, engine in names}, ROUNDS)
    results.add("matches", "per event", engines[0].publish(sample).match_count / BATCH_EVENTS)
    for name, us in times.items():
        results.add(name, "us/event", *us)
    results.add_ratio("operator / baseline", times["operator"], times["baseline"])


@benchmark("operators", option("--scale", type=float, default=1.0, help="multiplies the numbers of alerts"))
def main(options: Options) -> Iterator[Results]:
    """Measure each operator."""
    for draw, count in ((words, int(100_000 * options.scale)), (radius, int(1_000_000 * options.scale))):
        results = Results(draw.__name__, count)
        compare(results, draw(Random(0), count))
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
