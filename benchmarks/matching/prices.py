"""The cost of thresholds on prices that are sent as text: ``python -m benchmarks.matching.prices``.

Each rule watches one of 200 symbols, and an event matches a few of them.
"""

import random
from collections.abc import Iterator
from functools import partial
from typing import Any

import orjson
import pyarrow as pa

from pubsub_cluster import Engine
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark

SYMBOLS, SINGLE_EVENTS = 200, 2_000


def costs_us(engine: Engine, ticks: list[dict[str, Any]]) -> dict[str, float]:
    """Return the CPU microseconds of matching an event in each form."""
    lines, found = list(map(orjson.dumps, ticks)), {}
    for name, batch in ("JSON", lines), ("dictionaries", ticks), ("a table", pa.Table.from_pylist(ticks)):
        found[name] = timed(partial(engine.publish, batch)).cpu_s / len(ticks)
    found["one event"] = timed(lambda: list(map(engine.match, lines[:SINGLE_EVENTS]))).cpu_s / SINGLE_EVENTS
    return {name: 1e6 * spent_s for name, spent_s in found.items()}


@benchmark("prices", subscriptions=100_000, events=50_000, rounds=11)
def main(options: Options) -> Iterator[Results]:
    """Alternate the same prices as numbers and as text."""
    chance, engine = random.Random(0), Engine()
    engine.subscribe_many(
        {"expr": f"symbol = 'S{chance.randrange(SYMBOLS)}' AND price {sign} {100 + side * distance:.2f}"}
        for sign, side in chance.choices([(">", 1), ("<", -1)], k=options.subscriptions)
        for distance in [chance.uniform(0, 30)]
    )
    numbers: list[dict[str, Any]] = [
        {"symbol": f"S{chance.randrange(SYMBOLS)}", "price": round(chance.uniform(99, 101), 2)}
        for _ in range(options.events)
    ]
    texts = [tick | {"price": f"{tick['price']:.2f}"} for tick in numbers]
    assert engine.publish(numbers).match_count == engine.publish(texts).match_count
    engine.rebuild()
    runs = {"numbers": partial(costs_us, engine, numbers), "text": partial(costs_us, engine, texts)}
    plain, text = alternate(runs, options.rounds, warm_up=1).values()
    results = Results("thresholds", options.subscriptions)
    for form in plain[0]:
        results.add(f"{form}, numbers", "us", *[one[form] for one in plain])
        ratios = [one[form] / other[form] for one, other in zip(text, plain, strict=True)]
        results.add(f"{form}, text to numbers", "ratio", *ratios)
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
