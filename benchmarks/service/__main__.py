"""Whole sites, with events, edits and a consumer at once: ``python -m benchmarks.service``.

Each round loads a new cluster, and prints each phase as it ends. --seconds is the length of a phase, --rate
and --edits are per second, and --timeout is the clients' ``timeout_s``. benchmarks/README.md has the method.

--phases capacity measures full load with --events events. With --pairs, the site then runs on until that many
matches, restarts, and saves old keys again.
"""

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
from benchmarks.service.summary import Phases, capacity_results_of, name_and_unit, results_of
from benchmarks.service.traffic import BATCHES_PER_S, TrafficPlan
from pubsub_cluster.papers.common.measuring.record import ROOT, rounded, run_name
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    UsageError,
    alternate,
    benchmark,
    note,
    option,
    positive,
)

OTHER_TIMEOUT_S = (
    900  # an older or saturated cluster may stand still for longer than a client waits by default
)
PARTS = {"traffic": ("phases", results_of), "capacity": ("capacity", capacity_results_of)}
"""The module that runs each group of phases, and the function that sums them up."""


def _checkout(text: str) -> Path:
    if not Path(text, "pubsub_cluster", "cluster.py").is_file():
        raise argparse.ArgumentTypeError(f"{text!r} is not a checkout of this project")
    return Path(text).resolve()


def run(plan: TrafficPlan, checkout: Path, module: str = "phases") -> Phases:
    """Run all phases in a new process, with this benchmark and the client and cluster of `checkout`."""
    note(f"{run_name(plan.site, plan.size)} with {checkout}")
    phases: Phases = {}
    with tempfile.TemporaryDirectory(prefix="psc-service-") as folder:
        Path(folder, "benchmarks").symlink_to(ROOT / "benchmarks")  # it hides that of the checkout
        environment = os.environ | {"PYTHONPATH": f"{folder}{os.pathsep}{checkout}"}
        is_paced = checkout == ROOT and module == "phases"
        plan = plan._replace(folder=folder, timeout_s=plan.timeout_s if is_paced else OTHER_TIMEOUT_S)
        command = [sys.executable, "-P", "-m", f"benchmarks.service.{module}", json.dumps(plan)]
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE) as child:
            for phase, figures in map(json.loads, child.stdout or ()):
                phases[phase] = figures
                shown = ((*name_and_unit(label), rounded(value)) for label, value in figures.items())
                note(
                    f"  {phase:7} "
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
    option("--phases", nargs="+", choices=PARTS, default=["traffic"], help="default: traffic"),
    option("--pairs", type=positive, help="age the site to so many matches; the baseline is not aged"),
    events=15_000,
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
    if options.pairs and "capacity" not in options.phases:
        raise UsageError("--pairs needs --phases capacity")
    checkouts, failures = {"ours": options.checkout, "baseline": options.baseline}, []
    for size, site, part in itertools.product(options.sizes, options.sites, options.phases):
        module, summarise = PARTS[part]
        plan = TrafficPlan(
            site, size, options.seconds, options.rate, options.edits, options.seed, options.timeout
        )._replace(event_count=options.events)
        plans = {"ours": plan._replace(pairs=options.pairs or 0), "baseline": plan}
        calls = {name: partial(run, plans[name], path, module) for name, path in checkouts.items() if path}
        try:
            rounds = alternate(calls, options.rounds)
            yield summarise(plan, rounds["ours"], rounds.get("baseline", []))
        except SystemExit as error:
            failures.append(f"{run_name(site, size)} failed: {error}")
    if failures:
        raise SystemExit("\n".join(failures))


if __name__ == "__main__":
    raise SystemExit(main())
