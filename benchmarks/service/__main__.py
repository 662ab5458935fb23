"""Whole sites, with events, edits and a consumer at once: ``python -m benchmarks.service``.

Each round loads a new cluster, and prints each phase as it ends. --seconds is the length of a phase, --rate
and --edits are per second, and --timeout is the clients' ``timeout_s``. docs/performance.md has the method.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from benchmarks.service.sites import SITES
from benchmarks.service.summary import Phases, name_and_unit, results_of
from benchmarks.service.traffic import BATCHES_PER_S, TrafficPlan
from pubsub_cluster.benchmarks.record import ROOT, rounded, run_name
from pubsub_cluster.benchmarks.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
    note,
    option,
    positive,
)

OTHER_TIMEOUT_S = 900  # an older cluster may stand still for longer than a client waits by default


def _checkout(text: str) -> Path:
    if not Path(text, "pubsub_cluster", "cluster.py").is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not a checkout of this project")
    return Path(text).resolve()


def run(plan: TrafficPlan, checkout: Path) -> Phases:
    """Run all phases in a new process, with this benchmark and the client and cluster of `checkout`."""
    note(f"{run_name(plan.site, plan.size)} with {checkout}")
    phases: Phases = {}
    with tempfile.TemporaryDirectory(prefix="psc-service-") as folder:
        Path(folder, "benchmarks").symlink_to(ROOT / "benchmarks")  # it hides that of the checkout
        environment = os.environ | {"PYTHONPATH": f"{folder}{os.pathsep}{checkout}"}
        plan = plan._replace(folder=folder, timeout_s=plan.timeout_s if checkout == ROOT else OTHER_TIMEOUT_S)
        command = [sys.executable, "-P", "-m", "benchmarks.service.phases", json.dumps(plan)]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as child:
            for phase, figures in map(json.loads, child.stdout or ()):
                phases[phase] = figures
                shown = ((*name_and_unit(label), rounded(value)) for label, value in figures.items())
                note(
                    f"  {phase:8}"
                    + ", ".join(f"{name} {value} {unit}".strip() for name, unit, value in shown)
                )
    if child.returncode:
        raise SystemExit(f"it ended with status {child.returncode}; see its message above")
    return phases


@benchmark(
    "service",
    option("--sites", nargs="+", choices=SITES, default=list(SITES), help="default: all"),
    option("--sizes", nargs="+", type=positive, default=[100_000, 1_000_000], help="default: %(default)s"),
    option("--checkout", type=_checkout, default=ROOT, help="measure that one instead of this one"),
    option("--baseline", type=_checkout, metavar="CHECKOUT", help="also measure that one, and print ratios"),
    seconds=60,
    rounds=3,
    rate=200,
    edits=20,
    seed=1,
    timeout=10,
)
def main(options: Options) -> Iterator[Results]:
    """Measure each site at each size. A failed one records nothing, and the others still run."""
    if options.keep and (options.baseline or options.checkout != ROOT):
        raise UsageError("--baseline and --checkout cannot be combined with --keep")
    if options.rate % BATCHES_PER_S:
        raise UsageError(f"--rate must be a multiple of {BATCHES_PER_S}, the batches in a second")
    checkouts, failures = {"ours": options.checkout, "baseline": options.baseline}, []
    for size, site in itertools.product(options.sizes, options.sites):
        plan = TrafficPlan(
            site, size, options.seconds, options.rate, options.edits, options.seed, options.timeout
        )
        calls = {name: partial(run, plan, path) for name, path in checkouts.items() if path}
        try:
            rounds = alternate(calls, options.rounds)
            yield results_of(plan, rounds["ours"], rounds.get("baseline", []))
        except SystemExit as error:
            failures.append(f"{run_name(site, size)} failed: {error}")
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    raise SystemExit(main())
