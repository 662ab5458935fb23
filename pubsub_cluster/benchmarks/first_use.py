"""CPU time of a first use with an empty kernel cache, and of the next one.

``python -m pubsub_cluster.benchmarks.first_use [--baseline CHECKOUT]`` prints medians and ranges. Each use is
a new interpreter, timed from start to exit together with all its child processes.
"""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from pubsub_cluster.benchmarks.clock import timed
from pubsub_cluster.benchmarks.record import ROOT
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
    option,
)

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
    command = [sys.executable, "-c", program]
    return timed(lambda: subprocess.run(command, env=environment, cwd=cache, check=True), tree=True).cpu_s


def first_uses_s(program: str, checkout: Path, count: int) -> list[float]:
    """Return the CPU time of `count` successive runs that start with an empty cache."""
    with tempfile.TemporaryDirectory() as cache:
        return [cpu_seconds(program, checkout.absolute(), cache) for _ in range(count)]


@benchmark(
    "first_use",
    option("--use", choices=USES, action="append", help="default: all"),
    option("--baseline", type=Path, help="a checkout of another version to compare with"),
    rounds=3,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each use."""
    if options.baseline and not (options.baseline / "pubsub_cluster").is_dir():
        raise UsageError(f"{options.baseline} has no pubsub_cluster folder")
    for use in options.use or USES:
        checkouts = {"ours": partial(first_uses_s, USES[use], ROOT, 2)}
        if options.baseline:
            checkouts["baseline"] = partial(first_uses_s, USES[use], options.baseline, 1)
        seconds, results = alternate(checkouts, options.rounds), Results(use)
        cold_s, warm_s = zip(*seconds["ours"], strict=True)
        results.add("cold", "s", *cold_s)
        results.add("warm", "s", *warm_s)
        results.add_ratio("cold / warm", cold_s, warm_s)
        if options.baseline:
            baseline_s = [cold for (cold,) in seconds["baseline"]]
            results.add("baseline cold", "s", *baseline_s)
            results.add_ratio("cold / baseline cold", cold_s, baseline_s)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
