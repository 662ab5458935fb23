"""Radius alerts beside their bounding boxes, and word alerts beside plain ``CONTAINS``.

Run ``python -m pubsub_cluster.benchmarks.operators``. Two engines take turns on new batches of JSON events.
"""

from __future__ import annotations

import argparse
import statistics
import time
from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

import orjson

from pubsub_cluster import Engine
from pubsub_cluster.benchmarks.peers.workloads import words_of
from pubsub_cluster.language.expression import Within
from pubsub_cluster.language.geometry import bounding_box
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json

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


def compare(pair: Pair) -> str:
    """Return the CPU times and their ratio, after checking some answers against the naive matcher."""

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
    times: list[list[float]] = [[], []]
    for events in (batch() for _ in range(ROUNDS)):
        for engine, taken in zip(engines, times, strict=True):
            started = time.process_time()
            engine.publish(events)
            taken.append(1e6 * (time.process_time() - started) / BATCH_EVENTS)
    ratios = [ours / base for ours, base in zip(*times, strict=True)]
    return (
        f"{engines[0].publish(sample).match_count / BATCH_EVENTS:.1f} matches per event, "
        f"{statistics.median(times[0]):.2f} us against {statistics.median(times[1]):.2f} us, "
        f"ratio {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"
    )


def main() -> None:
    """Print one line per operator."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="fraction of the full numbers of alerts")
    scale = parser.parse_args().scale
    for draw, count in ((words, int(100_000 * scale)), (radius, int(1_000_000 * scale))):
        print(f"{draw.__name__}, {count:,} alerts: {compare(draw(Random(0), count))}")


if __name__ == "__main__":
    main()
