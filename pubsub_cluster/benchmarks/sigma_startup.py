"""CPU time of `match` with many Sigma rules on a small log, without and with the rule cache."""

from __future__ import annotations

import argparse
import json
import os
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from pubsub_cluster.benchmarks.record import ROOT


def timed_match(checkout: Path, rules: Path, log: Path) -> tuple[float, set[tuple[str, str, int]]]:
    """Run the command of a checkout; return its CPU seconds and its detections."""
    before_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    output = subprocess.check_output(
        [sys.executable, "-m", "pubsub_cluster.cli", "match", "--json", "--rules", rules, log.resolve()],
        cwd=checkout,
        env={**os.environ, "PYTHONPATH": str(checkout.resolve())},
        stderr=subprocess.DEVNULL,
    )
    cpu_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) - before_s
    return cpu_s, {(row["rule_id"], row["file"], row["line"]) for row in map(json.loads, output.splitlines())}


def main() -> None:
    """Print the median and range of each kind of run."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rules", type=Path, help="a zip archive of Sigma rules")
    parser.add_argument("log", type=Path)
    parser.add_argument("--baseline", type=Path, help="another checkout to compare with")
    parser.add_argument("--rounds", type=int, default=3)
    options = parser.parse_args()
    runs = ({"baseline": options.baseline} if options.baseline else {}) | {
        "first run": ROOT,
        "second run": ROOT,
    }
    times_s: dict[str, list[float]] = {name: [] for name in runs}
    answers = []
    for _ in range(options.rounds):
        with tempfile.TemporaryDirectory() as folder:
            rules = Path(shutil.copy(options.rules, folder))  # a new path is not in the cache
            for name, checkout in runs.items():
                cpu_s, detections = timed_match(checkout, rules, options.log)
                times_s[name].append(cpu_s)
                answers.append(detections)
    assert all(each == answers[0] for each in answers), "the detections differ"
    reference_s = statistics.median(next(iter(times_s.values())))
    for name, each in times_s.items():
        median_s = statistics.median(each)
        print(
            f"{name}: {median_s:.2f} s ({min(each):.2f} to {max(each):.2f}), {median_s / reference_s:.2f} x"
        )
    print(f"{len(answers[0]):,} detections in every run")


if __name__ == "__main__":
    main()
