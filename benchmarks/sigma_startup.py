"""CPU time of `match` with many Sigma rules on a small log, without and with the rule cache."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from pubsub_cluster.benchmarks.clock import Stopwatch
from pubsub_cluster.benchmarks.record import ROOT
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    alternate,
    benchmark,
    option,
)


def timed_match(checkout: Path, rules: Path, log: Path) -> tuple[float, set[tuple[str, str, int]]]:
    """Run the command of a checkout; return its CPU seconds and its detections."""
    watch = Stopwatch(tree=True)
    output = subprocess.check_output(
        [sys.executable, "-m", "pubsub_cluster.cli", "match", "--json", "--rules", rules, log.resolve()],
        cwd=checkout,
        env={**os.environ, "PYTHONPATH": str(checkout.resolve())},
        stderr=subprocess.DEVNULL,
    )
    cpu_s = watch.cpu_s()
    return cpu_s, {(row["rule_id"], row["file"], row["line"]) for row in map(json.loads, output.splitlines())}


@benchmark(
    "sigma_startup",
    option("rules", type=Path, help="a zip archive of Sigma rules"),
    option("log", type=Path),
    option("--baseline", type=Path, help="another checkout to compare with"),
    rounds=3,
)
def main(options: Options) -> Iterator[Results]:
    """Alternate the kinds of run; all must give the same detections."""
    checkouts = {"baseline": options.baseline} if options.baseline else {}
    checkouts |= {"first run": ROOT, "second run": ROOT}
    with tempfile.TemporaryDirectory() as folder:
        # A new path is not in the rule cache.
        copies = [
            Path(shutil.copy(options.rules, tempfile.mkdtemp(dir=folder))) for _ in range(options.rounds)
        ]

        def run(checkout: Path, remaining: Iterator[Path]) -> tuple[float, set[tuple[str, str, int]]]:
            return timed_match(checkout, next(remaining), options.log)

        runs = alternate(
            {name: partial(run, one, iter(copies)) for name, one in checkouts.items()}, options.rounds
        )
    results, reference = Results("SIGMA"), next(iter(runs))
    reference_s, (expected, *_) = zip(*runs[reference], strict=True)
    for name, rounds in runs.items():
        seconds, detections = zip(*rounds, strict=True)
        assert all(each == expected for each in detections), "the detections differ"
        results.add(name, "s", *seconds)
        if name != reference:
            results.add_ratio(f"{name} / {reference}", seconds, reference_s)
    results.add("detections", "", len(expected))
    yield results


if __name__ == "__main__":
    raise SystemExit(main())
