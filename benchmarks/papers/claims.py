"""Run the papers' experiments and record their verdicts.

    python -m benchmarks.papers.claims [FIGURE...] [--scale paper] [--out FOLDER] [--keep]

Each experiment runs in its own process, to isolate its memory. ``--keep`` copies its CSV to
``benchmarks/results/papers/`` and updates its verdicts in ``benchmarks/results/claims.csv``, from which
``docs/papers.md`` is generated.
"""

import argparse
import csv
import json
import shutil
import subprocess
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from pubsub_cluster.papers.common.experiments.outcome import SCALES
from pubsub_cluster.papers.common.measuring import quiet
from pubsub_cluster.papers.common.measuring.clock import timed
from pubsub_cluster.papers.common.measuring.record import RESULTS, commit, facts, read
from pubsub_cluster.papers.figures import FIGURES, RECORDED

FIELDS = (
    "claim",
    "where",
    "says",
    "holds when",
    "experiment",
    "scale",
    "verdict",
    "ours",
    "why",
    "caveat",
    "correction",
    "corrected",
    "date",
    "commit",
    "cpu",
    "cores",
    "python",
    "numpy",
    "numba",
    "load",
    "other_cpu",
)
ONE_SWEEP = ("rr4089-3a", "rr4089-3c", "rr4089-3d")
"""These share their measurements when they run in one process."""


def kept(name: str, scale: str, verdicts: Sequence[dict[str, str]], other_cpu: float) -> list[dict[str, str]]:
    """Return the lines of ``claims.csv`` for an experiment's verdicts."""
    now = facts(other_cpu)
    lines = [{**now, **verdict, "experiment": name, "scale": scale} for verdict in verdicts]
    return [{field: line[field] for field in FIELDS} for line in lines]


def keep(lines: Sequence[dict[str, str]]) -> None:
    """Write lines into ``claims.csv`` in place of those on the same claims; refresh all claim texts."""
    claims = {line["claim"] for line in lines}
    everything = [line for line in read("claims") if line["claim"] not in claims] + list(lines)
    for line in everything:
        claim = FIGURES[line["experiment"]].claims[line["claim"]]
        line.update(claim.columns())
    with (RESULTS / "claims.csv").open("w", newline="") as file:
        writer = csv.DictWriter(file, FIELDS, restval="", extrasaction="ignore")
        writer.writeheader()
        writer.writerows(sorted(everything, key=lambda line: line["claim"]))
    verdicts = {line["claim"]: line["verdict"] for line in everything}
    RECORDED.write_text(json.dumps(verdicts, indent=0, sort_keys=True) + "\n")


def _record(name: str, scale: str, folder: Path, other_cpu: float) -> None:
    with (folder / f"{name}-verdicts.csv").open(newline="") as file:
        keep(kept(name, scale, list(csv.DictReader(file)), other_cpu))
    (RESULTS / "papers").mkdir(exist_ok=True)
    shutil.copy(folder / f"{name}.csv", RESULTS / "papers" / f"{name}.csv")


def main() -> int:
    """Run the named experiments, or all of them."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("figures", nargs="*", metavar="FIGURE")
    parser.add_argument("--scale", choices=SCALES, default="small")
    parser.add_argument("--out", type=Path, default=Path("reproductions"))
    parser.add_argument(
        "--keep", action=argparse.BooleanOptionalAction, help="record, unless the machine is busy"
    )
    options = parser.parse_args()
    unknown = set(options.figures) - set(FIGURES)
    if unknown:
        parser.error(f"there is no experiment {', '.join(sorted(unknown))}; there are {', '.join(FIGURES)}")
    if options.keep and commit().endswith(("-dirty", "unknown")):
        parser.error("--keep records the commit, so it needs a checkout without uncommitted code")
    runs: dict[str, list[str]] = {}
    for name in options.figures or FIGURES:
        runs.setdefault(ONE_SWEEP[0] if name in ONE_SWEEP else name, []).append(name)
    failed = []
    for names in runs.values():
        command = [sys.executable, "-m", "pubsub_cluster.cli", "reproduce", *names, "--scale", options.scale]
        try:
            if options.keep:
                quiet.await_quiet()
            load = quiet.OtherLoad()
            seconds = timed(partial(subprocess.run, [*command, "--out", str(options.out)], check=True)).wall_s
            print(f"{' '.join(names)}: {seconds:.0f} s", flush=True)
            if options.keep:
                other_cpu = load.check("during the run")
                for name in names:
                    _record(name, options.scale, options.out, other_cpu)
        except (subprocess.CalledProcessError, quiet.BusyMachine) as error:
            sys.stderr.write(f"{error}\n")
            failed += names
    if failed:
        sys.stderr.write(f"failed: {', '.join(failed)}\n")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
