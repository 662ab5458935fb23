"""CPU time of a first use with an empty kernel cache, and of the next one.

``python -m pubsub_cluster.benchmarks.first_use [--baseline CHECKOUT]`` prints medians and ranges. Each use is
a new interpreter, timed from start to exit together with all its child processes.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

USES = {
    "start": """
from pubsub_cluster import Cluster
with Cluster(shards=2, replicas=1, pin=False, start_timeout_s=900) as cluster, cluster.client() as client:
    client.subscribe("price > 100", id="high")
    assert client.publish([{"price": 101}], ids=True).ids_of(0) == ["high"]
""",
    "engine": """
from pubsub_cluster import Engine
engine = Engine()
engine.subscribe("price > 100", id="high")
assert engine.publish([{"price": 101}], ids=True).ids_of(0) == ["high"]
""",
}


def cpu_seconds(program: str, checkout: Path, cache: str) -> float:
    """Run a program against a checkout and a kernel cache; return the CPU time of its process tree."""
    environment = dict(os.environ, PYTHONPATH=str(checkout), PUBSUB_CLUSTER_CACHE=cache)
    before = os.times()
    subprocess.run([sys.executable, "-c", program], env=environment, cwd=cache, check=True)
    after = os.times()
    return after.children_user + after.children_system - before.children_user - before.children_system


def measure(program: str, rounds: int, baseline: Path | None = None) -> dict[str, list[float]]:
    """Return times and ratios by name, one value per round; the checkouts alternate."""
    checkout = Path(__file__).parents[2]
    figures = defaultdict(list)
    for _ in range(rounds):
        with tempfile.TemporaryDirectory() as cache:
            cold_s, warm_s = cpu_seconds(program, checkout, cache), cpu_seconds(program, checkout, cache)
        found = {"cold, s": cold_s, "warm, s": warm_s, "cold / warm": cold_s / warm_s}
        if baseline is not None:
            with tempfile.TemporaryDirectory() as cache:
                baseline_s = cpu_seconds(program, baseline.absolute(), cache)
            found |= {"baseline cold, s": baseline_s, "cold / baseline cold": cold_s / baseline_s}
        for name, value in found.items():
            figures[name].append(value)
    return figures


def main() -> None:
    """Measure and print."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--use", choices=USES, action="append", help="default: all")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--baseline", type=Path, help="a checkout of another version to compare with")
    options = parser.parse_args()
    if options.baseline is not None and not (options.baseline / "pubsub_cluster").is_dir():
        parser.error(f"{options.baseline} has no pubsub_cluster folder")
    for use in options.use or USES:
        for name, values in measure(USES[use], options.rounds, options.baseline).items():
            print(f"{use:8}{name:22}{statistics.median(values):7.2f}  ({min(values):.2f}-{max(values):.2f})")


if __name__ == "__main__":
    main()
