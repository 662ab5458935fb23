"""Compare Engine and a cluster with event-ruler and quamina; docs/performance.md describes the method."""

from __future__ import annotations

import argparse
import gc
import time
from collections.abc import Iterator
from pathlib import Path

from pubsub_cluster.benchmarks.checksums import WrongAnswer
from pubsub_cluster.benchmarks.peers.comparison import Comparison, Settings
from pubsub_cluster.benchmarks.peers.process import DriverError
from pubsub_cluster.benchmarks.peers.report import CSV, results_of
from pubsub_cluster.benchmarks.peers.systems import BASELINES, ENGINE, RULER_VARIANTS, SYSTEMS, configure
from pubsub_cluster.benchmarks.peers.workloads import WORKLOADS
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    UsageError,
    benchmark,
    note,
    option,
    positive,
)

DEFAULT_RUNS = (*WORKLOADS, "W0:1000000", "NESTED:1000000")
PEER_RULES_MAX = 100_000
"""Larger runs measure only Engine, unless other systems are named."""
LOADS = {("SERVICE", 100_000): 3}
"""Loading takes most of a run's time, so by default it is repeated on one workload only."""


def _run_spec(text: str) -> tuple[str, int]:
    name, _, size = text.partition(":")
    if name not in WORKLOADS:
        raise argparse.ArgumentTypeError(f"unknown workload {name!r}; choose from {', '.join(WORKLOADS)}")
    return name, positive(size) if size else WORKLOADS[name].rules


def _checkout(text: str) -> Path:
    if not Path(text, "pubsub_cluster", "benchmarks", "peers", "driver.py").is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not a checkout that has this benchmark")
    return Path(text)


def _compare(name: str, size: int, options: Options) -> Results:
    is_large = size > PEER_RULES_MAX
    names = dict.fromkeys(options.system or ((ENGINE,) if is_large else SYSTEMS))
    systems = [configure(system, name) for system in names]
    if options.baseline:
        systems += [one.of_checkout(options.baseline) for one in systems if one.name in BASELINES]
    loads = options.loads or LOADS.get((name, size), 1)
    comparison = Comparison(WORKLOADS[name], size, Settings(options.rounds, loads, options.load_budget))
    return results_of(name, size, comparison.run(systems))


@benchmark(
    CSV,
    option(
        "runs", nargs="*", type=_run_spec, metavar="NAME[:RULES]", help=f"default: {' '.join(DEFAULT_RUNS)}"
    ),
    option(
        "--system", nargs="+", choices=SYSTEMS + RULER_VARIANTS, metavar="SYSTEM", help="any of %(choices)s"
    ),
    option(
        "--survey", dest="system", action="store_const", const=RULER_VARIANTS, help="all event-ruler variants"
    ),
    option("--loads", type=positive, help="loads of engine and event-ruler (3 on SERVICE, otherwise 1)"),
    option("--load-budget", type=positive, default=Settings().load_budget_s, help="seconds per peer"),
    option("--baseline", type=_checkout, metavar="CHECKOUT", help="also run its engine and cluster"),
    rounds=Settings().rounds,
)
def main(options: Options) -> Iterator[Results]:
    """Run the selected comparisons. A failed one records nothing, and the others still run."""
    if options.baseline and (options.keep or BASELINES.keys().isdisjoint(options.system or SYSTEMS)):
        raise UsageError("--baseline needs the system engine or cluster, and cannot be combined with --keep")
    gc.disable()  # scanning millions of rules would slow the run down and inflate the time of orjson.loads
    failures = []
    for name, size in options.runs or map(_run_spec, DEFAULT_RUNS):
        note(f"{time.strftime('%X')} {name}, {size:,} rules")
        try:
            yield _compare(name, size, options)
        except (DriverError, WrongAnswer) as error:
            failures.append(f"{name}:{size} failed: {error}")
            note(failures[-1])
        gc.collect()
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    raise SystemExit(main())
