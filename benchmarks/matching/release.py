"""This checkout's `Engine` beside another's: ``python -m benchmarks.matching.release FOLDER``.

Each version runs in a process of its own on the same rules and events, and the two take turns. The ratios are
of CPU time, with the other version as 1. Both must find the same number of matches.
"""

import os
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any

import orjson

from benchmarks.peers import searches
from benchmarks.peers.workloads import WORKLOADS
from benchmarks.workloads.conditions import expression
from pubsub_cluster import Engine

NAMES = "W0", "SERVICE", "MARKETPLACE"
RULES, EVENTS, BATCH, SINGLES = 100_000, 16_000, 1_000, 4_000
ROUNDS = {"loading": 5, "batches": 21, "single events": 21}


def steps_of(name: str) -> dict[str, Callable[[], int]]:
    """Return the timed calls of a workload; each returns a count to compare."""
    draw = WORKLOADS[name].draw(Random(1), RULES)
    text_of = searches.expression if name == "MARKETPLACE" else expression
    rules = [{"id": str(at), "expr": text_of(rule).decode()} for at, rule in enumerate(draw.rules)]
    lines, engines = [orjson.dumps(draw.event(at)) for at in range(EVENTS)], [Engine()]

    def load() -> int:
        engines[0] = engine = Engine()
        engine.subscribe_many(rules)
        engine.publish(lines[:BATCH])
        engine.rebuild()
        return len(engine)

    def batches() -> int:
        return sum(engines[0].publish(lines[at : at + BATCH]).match_count for at in range(0, EVENTS, BATCH))

    def singles() -> int:
        return sum(map(len, map(engines[0].match, lines[:SINGLES])))

    return dict(zip(ROUNDS, (load, batches, singles), strict=True))


def serve(name: str) -> None:
    """Run each step that standard input names, and print its CPU time and count."""
    steps = steps_of(name)
    for line in sys.stdin:
        started_s = time.process_time()
        count = steps[line.strip()]()
        print(time.process_time() - started_s, count, flush=True)


def timed(process: Any, step: str) -> list[float]:
    """Have a version run a step."""
    print(step, file=process.stdin, flush=True)
    return list(map(float, process.stdout.readline().split()))


def main(other: str) -> None:
    """Print the median and the range of each ratio."""
    for name in NAMES:
        old, new = (
            subprocess.Popen(
                [sys.executable, "-P", __file__, "--serve", name],
                env=os.environ | {"PYTHONPATH": str(folder), "PUBSUB_CLUSTER_WAIT_FOR_KERNELS": "1"},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            for folder in (other, Path(__file__).parents[2])
        )
        with old, new:
            for step, rounds in ROUNDS.items():
                pairs = [(timed(old, step), timed(new, step)) for _ in range(1 + rounds)][1:]
                assert all(before[1] == after[1] for before, after in pairs), pairs
                ratios = [after[0] / before[0] for before, after in pairs]
                spread = f"{min(ratios):.2f} to {max(ratios):.2f}"
                print(f"{name}, {step}: {statistics.median(ratios):.2f} ({spread})")


if __name__ == "__main__":
    serve(sys.argv[2]) if sys.argv[1] == "--serve" else main(sys.argv[1])
