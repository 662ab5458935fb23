"""The cost of time ranges on ISO text and on declared timestamps: ``python -m benchmarks.matching.times``.

Each rule is a window of up to an hour within a year. The events' times and offsets differ.
"""

import random
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone
from functools import partial
from typing import Any

import orjson
import pyarrow as pa

from pubsub_cluster import Attribute, Engine, Schema
from pubsub_cluster.language.schema import DomainKind
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import Options, Results, alternate, benchmark

START, YEAR_S, HOUR_S = datetime(2026, 1, 1, tzinfo=UTC), 365 * 86_400, 3_600
SCHEMAS = {"undeclared": Schema(()), "declared": Schema((Attribute("ts", DomainKind.TIMESTAMP),))}
WINDOWS = {"BETWEEN": "ts BETWEEN '{}' AND '{}'", "two comparisons": "ts >= '{}' AND ts < '{}'"}
SINGLE_EVENTS = 2_000


def time_text(chance: random.Random, second: float) -> str:
    """Return a second of the year with a random offset."""
    zone = timezone(timedelta(hours=chance.choice([0, 1, -5])))
    return (START + timedelta(seconds=second)).astimezone(zone).isoformat()


def costs_us(schema: Schema, rules: list[dict[str, Any]], times: list[str]) -> dict[str, float]:
    """Return the CPU microseconds of loading a rule, and of matching an event in each form."""
    engine, lines = Engine(schema), [orjson.dumps({"ts": one}) for one in times]
    found = {"loading": timed(lambda: engine.subscribe_many(rules)).cpu_s / len(rules)}
    engine.publish(lines)
    engine.rebuild()
    for name, batch in ("JSON", lines), ("a column", pa.table({"ts": times})):
        found[name] = timed(partial(engine.publish, batch)).cpu_s / len(times)
    found["one event"] = timed(lambda: list(map(engine.match, lines[:SINGLE_EVENTS]))).cpu_s / SINGLE_EVENTS
    return {name: 1e6 * spent_s for name, spent_s in found.items()}


@benchmark("times", subscriptions=100_000, events=50_000, rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Alternate the two schemas."""
    chance = random.Random(0)
    times = [time_text(chance, chance.uniform(0, YEAR_S)) for _ in range(options.events)]
    for name, text in WINDOWS.items():
        starts = chance.choices(range(YEAR_S), k=options.subscriptions)
        ends = [
            (time_text(chance, one), time_text(chance, one + chance.randint(1, HOUR_S))) for one in starts
        ]
        rules = [{"expr": text.format(*window)} for window in ends]
        runs = {variant: partial(costs_us, schema, rules, times) for variant, schema in SCHEMAS.items()}
        undeclared, declared = alternate(runs, options.rounds, warm_up=1).values()
        results = Results(name, len(rules))
        for step in undeclared[0]:
            results.add(f"{step}, undeclared", "us", *[one[step] for one in undeclared])
            ratios = [one[step] / other[step] for one, other in zip(undeclared, declared, strict=True)]
            results.add(f"{step}, to declared", "ratio", *ratios)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
