"""What the linter adds to a bulk load: ``python -m benchmarks.changes.linting``."""

import contextlib
import random
import warnings
from collections.abc import Iterator
from functools import partial
from typing import Any
from unittest import mock

from pubsub_cluster.embedded import Engine
from pubsub_cluster.language.lint.linter import Linter
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)

WORKLOADS = {
    "conjunctions": "city = 'c{}' AND rooms = {} AND price < {}",
    "two-sided ranges": "city = 'c{}' AND price > {} AND price < 100{}",
    "disjunctions": "city = 'c{}' AND (rooms = {} OR price < {})",
    "a warning each": "city{} > now AND rooms = {} AND price < {}",
}


def load_us(items: list[dict[str, Any]], lints: bool) -> float:
    """Return the CPU microseconds per subscription of `Engine.subscribe_many`."""
    engine = Engine()
    with contextlib.nullcontext() if lints else mock.patch.object(Linter, "check", lambda *_: ()):
        spent_s = timed(lambda: engine.subscribe_many(items)).cpu_s
    assert len(engine) == len(items)
    return 1e6 * spent_s / len(items)


@benchmark("linting", subscriptions=10_000, rounds=7)
def main(options: Options) -> Iterator[Results]:
    """Alternate loads without and with the linter."""
    warnings.simplefilter("ignore")
    chance, count = random.Random(0), options.subscriptions
    for name, text in WORKLOADS.items():
        items = [{"id": str(n), "expr": text.format(*chance.choices(range(100), k=3))} for n in range(count)]
        loads = {"without": partial(load_us, items, False), "with": partial(load_us, items, True)}
        results = Results(name, count)
        for variant, us in alternate(loads, options.rounds).items():
            results.add(f"{variant} the linter", "us/subscription", *us)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
