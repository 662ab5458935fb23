"""Compare Engine and a cluster with event-ruler, quamina, Lucene Monitor, RE2, Hyperscan and servers.

A run is a workload or one of these. benchmarks/README.md describes the method.

NATS      a cluster beside nats-server
CHURN     an Engine's longest call under changes, and loading it from a file
SEARCHES  saved searches in a cluster, PostgreSQL and OpenSearch
SITE      500 single listings a second from eight processes, in a cluster and PostgreSQL
TICKS     price alerts in a cluster, beside sorted thresholds
"""

import argparse
import gc
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.peers import alternatives, busy_site, churn, services, ticks
from benchmarks.peers.comparison import Comparison, Settings
from benchmarks.peers.fetch import MissingData
from benchmarks.peers.process import DriverError
from benchmarks.peers.report import CSV, results_of
from benchmarks.peers.systems import BASELINES, ENGINE, SYSTEMS, VARIANTS, can_run, configure, driver_of
from benchmarks.peers.workloads import WORKLOADS
from pubsub_cluster.base.errors import PubSubError
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.runner import (
    Measured,
    Options,
    UsageError,
    benchmark,
    note,
    option,
    positive,
)

SIZES = {
    **{name: workload.rules for name, workload in WORKLOADS.items()},
    services.NAME: services.RULES,
    churn.NAME: churn.RULES,
    alternatives.NAME: alternatives.RULES,
    busy_site.NAME: busy_site.RULES,
    ticks.NAME: ticks.RULES,
}
LARGE_RUNS = ("W0:1000000", "NESTED:1000000")
DEFAULT_RUNS = (*SIZES, *LARGE_RUNS, "SEARCHES:1000000", "TICKS:10000", "TICKS:1000000")
PEER_RULES_MAX = 100_000
"""Larger runs measure only Engine, unless other systems are named."""
LOADS = {("SERVICE", 100_000): 3}
"""Loading takes most of a run's time, so by default it is repeated on one workload only."""


def _run_spec(text: str) -> tuple[str, int]:
    name, _, size = text.partition(":")
    if name not in SIZES:
        raise argparse.ArgumentTypeError(f"unknown workload {name!r}; choose from {', '.join(SIZES)}")
    return name, positive(size) if size else SIZES[name]


def _checkout(text: str) -> Path:
    if not driver_of(Path(text)).is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not a checkout that has this benchmark")
    return Path(text)


def _compare(name: str, size: int, options: Options) -> Measured:
    if name == alternatives.NAME:
        return alternatives.measure(size, options.rounds, options.server)
    if name == busy_site.NAME:
        return busy_site.measure(size, options.rounds, options.server)
    if name == ticks.NAME:
        return ticks.measure(size, options.rounds, options.mode)
    if name == services.NAME:
        return services.measure(size, options.rounds)
    if name == churn.NAME:
        return churn.measure(size)
    is_large = size > PEER_RULES_MAX
    names = dict.fromkeys(options.system or ((ENGINE,) if is_large else SYSTEMS))
    loads = options.loads or LOADS.get((name, size), 1)
    # Before the drivers are built, so that a workload without its data needs no tools.
    comparison = Comparison(WORKLOADS[name], size, Settings(options.rounds, loads, options.load_budget))
    systems = [configure(system, name) for system in names if can_run(system, name)]
    if not systems:
        raise DriverError(f"{', '.join(names)} cannot express its rules: select other systems")
    if options.baseline:
        systems += [one.of_checkout(options.baseline) for one in systems if one.name in BASELINES]
    return results_of(name, size, comparison.run(systems))


def _default_runs(options: Options) -> Sequence[str]:
    """Return the runs that the selected systems take part in; only workloads have a choice of systems."""
    if not options.system and not options.baseline:
        return DEFAULT_RUNS
    systems = options.system or SYSTEMS
    return [run for run in (*WORKLOADS, *LARGE_RUNS) if any(can_run(system, run) for system in systems)]


@benchmark(
    CSV,
    option(
        "runs", nargs="*", type=_run_spec, metavar="NAME[:RULES]", help=f"default: {' '.join(DEFAULT_RUNS)}"
    ),
    option("--system", nargs="+", choices=SYSTEMS + VARIANTS, metavar="SYSTEM", help="any of %(choices)s"),
    option("--survey", dest="system", action="store_const", const=VARIANTS, help="all variants of the peers"),
    option(
        "--server",
        nargs="+",
        choices=alternatives.SERVERS,
        default=alternatives.SERVERS,
        help="of SEARCHES and SITE",
    ),
    option("--mode", nargs="+", choices=ticks.MODES, default=ticks.MODES, help="of TICKS"),
    option("--loads", type=positive, help="loads of engine and event-ruler (3 on SERVICE, otherwise 1)"),
    option("--load-budget", type=positive, default=Settings().load_budget_s, help="seconds per peer"),
    option("--baseline", type=_checkout, metavar="CHECKOUT", help="also run its engine and cluster"),
    rounds=Settings().rounds,
)
def main(options: Options) -> Iterator[Measured]:
    """Run the selected comparisons. A failed one records nothing, and the others still run."""
    if options.baseline and (options.keep or BASELINES.keys().isdisjoint(options.system or SYSTEMS)):
        raise UsageError("--baseline needs the system engine or cluster, and cannot be combined with --keep")
    gc.disable()  # scanning millions of rules would slow the run down and inflate the time of orjson.loads
    failures = []
    for name, size in options.runs or map(_run_spec, _default_runs(options)):
        note(f"{time.strftime('%X')} {name}, {size:,} rules")
        try:
            yield _compare(name, size, options)
        except MissingData as reason:
            note(f"{name} is skipped: {reason}")
        except (DriverError, PubSubError, WrongAnswer) as error:
            failures.append(f"{name}:{size} failed: {error}")
            note(failures[-1])
        gc.collect()
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    raise SystemExit(main())
