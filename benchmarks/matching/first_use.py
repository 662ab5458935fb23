"""The time of a first use with an empty kernel cache, and with a full one.

``python -m benchmarks.matching.first_use [--baseline CHECKOUT]`` prints medians and ranges. Each use is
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

from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.record import ROOT
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
    option,
)
from pubsub_cluster.system.compiling import WAIT_VARIABLE
from pubsub_cluster.workers.precompile import precompile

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


def seconds_of(program: str, checkout: Path, cache: str) -> tuple[float, float]:
    """Run a program against a checkout and a kernel cache; return its wall time and its total CPU time."""
    environment = dict(os.environ, PYTHONPATH=str(checkout), PUBSUB_CLUSTER_CACHE=cache)
    environment.pop(WAIT_VARIABLE, None)
    command = [sys.executable, "-c", program]
    took = timed(lambda: subprocess.run(command, env=environment, cwd=cache, check=True), tree=True)
    return took.wall_s, took.cpu_s


def first_uses_s(program: str, checkout: Path, also_warm: bool) -> list[tuple[float, float]]:
    """Return the times of a run with an empty cache, and if asked, of one with a full cache."""
    # A background compiler writes to the cache until it is removed.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as cache:
        cold = seconds_of(program, checkout.absolute(), cache)
    if not also_warm:
        return [cold]
    return [cold, seconds_of(program, checkout.absolute(), str(precompile().folder.parent))]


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
        checkouts = {"ours": partial(first_uses_s, USES[use], ROOT, True)}
        if options.baseline:
            checkouts["baseline"] = partial(first_uses_s, USES[use], options.baseline, False)
        seconds, results = alternate(checkouts, options.rounds), Results(use)
        for clock, suffix in enumerate((", wall", "")):
            cold_s, warm_s = ([run[clock] for run in runs] for runs in zip(*seconds["ours"], strict=True))
            results.add(f"cold{suffix}", "s", *cold_s)
            results.add(f"warm{suffix}", "s", *warm_s)
            results.add_ratio(f"cold / warm{suffix}", cold_s, warm_s)
            if options.baseline:
                baseline_s = [cold[clock] for (cold,) in seconds["baseline"]]
                results.add(f"baseline cold{suffix}", "s", *baseline_s)
                results.add_ratio(f"cold / baseline cold{suffix}", cold_s, baseline_s)
        yield results


if __name__ == "__main__":
    raise SystemExit(main())
