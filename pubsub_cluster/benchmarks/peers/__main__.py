"""Compare Engine and a cluster with event-ruler and quamina; docs/performance.md describes the method."""

from __future__ import annotations

import argparse
import gc
import sys
import time
from pathlib import Path

from pubsub_cluster.benchmarks import record
from pubsub_cluster.benchmarks.checksums import WrongAnswer
from pubsub_cluster.benchmarks.peers.comparison import Comparison, Settings
from pubsub_cluster.benchmarks.peers.process import DriverError
from pubsub_cluster.benchmarks.peers.report import CSV, figures_of
from pubsub_cluster.benchmarks.peers.systems import BASELINES, ENGINE, RULER_VARIANTS, SYSTEMS, configure
from pubsub_cluster.benchmarks.peers.workloads import WORKLOADS

DEFAULT_RUNS = (*WORKLOADS, "W0:1000000", "NESTED:1000000")
PEER_RULES_MAX = 100_000
"""Larger runs measure only Engine, unless other systems are named."""
LOADS = {("SERVICE", 100_000): 3}
"""Loading takes most of a run's time, so by default it is repeated on one workload only."""


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a positive integer, got {text!r}")
    return int(text)


def _run_spec(text: str) -> tuple[str, int]:
    name, _, size = text.partition(":")
    if name not in WORKLOADS:
        raise argparse.ArgumentTypeError(f"unknown workload {name!r}; choose from {', '.join(WORKLOADS)}")
    return name, _positive(size) if size else WORKLOADS[name].rules


def _checkout(text: str) -> Path:
    if not Path(text, "benchmarks", "peers", "driver.py").is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not a checkout that has this benchmark")
    return Path(text)


def _parser() -> argparse.ArgumentParser:
    usual = Settings()
    parser = argparse.ArgumentParser(prog="python -m pubsub_cluster.benchmarks.peers", description=__doc__)
    add = parser.add_argument
    add("runs", nargs="*", type=_run_spec, metavar="NAME[:RULES]", help=f"default: {' '.join(DEFAULT_RUNS)}")
    add("--system", nargs="+", choices=SYSTEMS + RULER_VARIANTS, metavar="SYSTEM", help="any of %(choices)s")
    add(
        "--survey", dest="system", action="store_const", const=RULER_VARIANTS, help="all event-ruler variants"
    )
    add("--rounds", type=_positive, default=usual.rounds, help="timed rounds (%(default)s)")
    add("--loads", type=_positive, help="loads of engine and event-ruler (3 on SERVICE, otherwise 1)")
    add("--load-budget", type=_positive, default=usual.load_budget_s, help="seconds per peer (%(default)s)")
    add("--baseline", type=_checkout, metavar="CHECKOUT", help="also run its engine and cluster")
    add("--keep", action="store_true", help=f"replace these runs in benchmarks/results/{CSV}.csv")
    return parser


def _compare(name: str, size: int, options: argparse.Namespace) -> None:
    is_large = size > PEER_RULES_MAX
    names = dict.fromkeys(options.system or ((ENGINE,) if is_large else SYSTEMS))
    systems = [configure(system, name) for system in names]
    if options.baseline:
        systems += [one.of_checkout(options.baseline) for one in systems if one.name in BASELINES]
    loads = options.loads or LOADS.get((name, size), 1)
    comparison = Comparison(WORKLOADS[name], size, Settings(options.rounds, loads, options.load_budget))
    figures = list(figures_of(name, size, comparison.run(systems)))
    for one in figures:
        value = f"{record.rounded(one.value):>10} {one.unit:<9}"
        sys.stdout.write(f"{name}:{size}  {one.figure:<36} {value} {one.spread}".rstrip() + "\n")
    sys.stdout.flush()
    if options.keep:
        record.write(CSV, figures, keep_others=True)


def main() -> int:
    """Run the selected comparisons. A failed one records nothing, and the others still run."""
    parser = _parser()
    options = parser.parse_args()
    if options.baseline and (options.keep or BASELINES.keys().isdisjoint(options.system or SYSTEMS)):
        parser.error("--baseline needs the system engine or cluster, and cannot be combined with --keep")
    gc.disable()  # scanning millions of rules would slow the run down and inflate the time of orjson.loads
    status = 0
    for name, size in options.runs or map(_run_spec, DEFAULT_RUNS):
        sys.stderr.write(f"{time.strftime('%X')} {name}, {size:,} rules\n")
        try:
            _compare(name, size, options)
        except (DriverError, WrongAnswer) as error:
            sys.stderr.write(f"{name}:{size} failed: {error}\n")
            status = 1
        gc.collect()
    return status


if __name__ == "__main__":
    raise SystemExit(main())
