"""What the linter adds to a bulk load: ``python -m pubsub_cluster.benchmarks.linting``."""

from __future__ import annotations

import contextlib
import random
import statistics
import time
import warnings
from typing import Any
from unittest import mock

from pubsub_cluster.embedded import Engine
from pubsub_cluster.language.lint.linter import Linter

COUNT, ROUNDS = 10_000, 7
WORKLOADS = {
    "conjunctions": "city = 'c{}' AND rooms = {} AND price < {}",
    "two-sided ranges": "city = 'c{}' AND price > {} AND price < 100{}",
    "disjunctions": "city = 'c{}' AND (rooms = {} OR price < {})",
    "a warning each": "city LIKE 'c{}%' AND rooms = {} AND price < {}",
}


def load_us(items: list[dict[str, Any]], lints: bool) -> float:
    """Return the CPU microseconds per subscription of `Engine.subscribe_many`."""
    engine = Engine()
    with contextlib.nullcontext() if lints else mock.patch.object(Linter, "check", lambda *_: ()):
        started_s = time.process_time()
        engine.subscribe_many(items)
        spent_s = time.process_time() - started_s
    assert len(engine) == len(items)
    return 1e6 * spent_s / len(items)


def main() -> None:
    """Print the median and range of alternating loads without and with the linter."""
    warnings.simplefilter("ignore")
    chance = random.Random(0)
    for name, text in WORKLOADS.items():
        items = [{"id": str(n), "expr": text.format(*chance.choices(range(100), k=3))} for n in range(COUNT)]
        rounds = [(load_us(items, False), load_us(items, True)) for _ in range(ROUNDS)]
        off, on = (
            f"{statistics.median(us):.1f} ({min(us):.1f} to {max(us):.1f})"
            for us in zip(*rounds, strict=True)
        )
        print(f"{name}: {off} us without, {on} with")


if __name__ == "__main__":
    main()
