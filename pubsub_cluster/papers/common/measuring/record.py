"""Record results in one CSV per benchmark, with one row per figure.

A row has the name, value and unit, plus commit, date, CPU, cores, versions and seed.
`benchmarks/reports/figures.py` generates the documentation's tables from these rows.
"""

import csv
import datetime
import importlib.metadata
import os
import platform
import subprocess
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[4]
RESULTS = ROOT / "benchmarks" / "results"
GENERATED_PATHS = ("pubsub_cluster/papers/verdicts.json", "benchmarks/results", "docs", "README.md")
FIELDS = (
    "workload",
    "subscriptions",
    "figure",
    "value",
    "unit",
    "target",
    "spread",
    "seed",
    "date",
    "commit",
    "cpu",
    "cores",
    "pinning",
    "python",
    "numpy",
    "numba",
    "load",
    "other_cpu",
)


class Figure(NamedTuple):
    """One measured figure.

    Attributes
    ----------
    figure : str
        What was measured.
    value : float
    unit : str
    target : str
        Performance goal; empty if there is none.
    spread : str
        The range over the rounds; empty for a single one.
    seed : int or None
    workload : str
    subscriptions : int or None
        The size of the workload, if it has one.
    """

    figure: str
    value: float
    unit: str
    target: str = ""
    spread: str = ""
    seed: int | None = None
    workload: str = ""
    subscriptions: int | None = None


def rounded(number: float) -> str:
    """Return three significant digits, or a whole number from 1,000 on."""
    return f"{number:,.0f}" if abs(number) >= 999.5 else f"{number:.3g}"


def range_of(values: Sequence[float]) -> str:
    """Return the least and greatest of repeated measurements; empty for a single one."""
    return f"{rounded(min(values))} to {rounded(max(values))}" if len(values) > 1 else ""


def run_name(workload: str, subscriptions: int | None) -> str:
    """Return the label of a run: its workload and size."""
    return ", ".join(filter(None, (workload, f"{subscriptions:,}" if subscriptions else "")))


def cpu_model() -> str:
    """Return the CPU's name as the kernel gives it."""
    for line in Path("/proc/cpuinfo").read_text().splitlines():
        if line.startswith("model name"):
            return line.split(":", 1)[1].strip()
    return platform.processor() or "unknown"


def commit() -> str:
    """Return the commit, marked as dirty if anything but results and documents has changed."""
    found = _git("describe", "--always", "--exclude=*", "--abbrev=10")
    changed = _git("status", "--porcelain", "--", ".", *(f":!{path}" for path in GENERATED_PATHS))
    return (found or "unknown") + ("-dirty" if changed else "")


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", "-C", str(ROOT), *arguments], capture_output=True, text=True, check=False)
    return done.stdout.strip()


def facts(other_cpu: float | None = None) -> dict[str, str]:
    """Return the date, commit and machine columns."""
    allowed = sorted(os.sched_getaffinity(0))
    return {
        "date": datetime.date.today().isoformat(),
        "commit": commit(),
        "cpu": cpu_model(),
        "cores": str(len(allowed)),
        "pinning": "none" if len(allowed) == os.cpu_count() else ",".join(map(str, allowed)),
        "python": platform.python_version(),
        "numpy": importlib.metadata.version("numpy"),
        "numba": importlib.metadata.version("numba"),
        "load": f"{os.getloadavg()[0]:.2f}",
        "other_cpu": "" if other_cpu is None else f"{other_cpu:.3f}",
    }


def write(
    name: str,
    figures: Iterable[Figure],
    keep_others: bool = False,
    folder: Path | None = None,
    other_cpu: float | None = None,
) -> Path:
    """Write the CSV of one benchmark; return its path.

    Parameters
    ----------
    name : str
    figures : iterable of Figure
    keep_others : bool
        Keep the rows of other workloads and sizes.
    folder : Path, optional
        Instead of `RESULTS`.
    other_cpu : float, optional
        Cores that other processes used during the run.
    """
    folder = folder or RESULTS
    folder.mkdir(parents=True, exist_ok=True)
    now = facts(other_cpu)
    lines = [
        {
            **figure._asdict(),
            "value": f"{figure.value:.6g}",
            "seed": "" if figure.seed is None else str(figure.seed),
            "subscriptions": "" if figure.subscriptions is None else str(figure.subscriptions),
            **now,
        }
        for figure in figures
    ]
    if keep_others:
        key = ("workload", "subscriptions")
        replaced = {tuple(line[part] for part in key) for line in lines}
        lines = [
            line for line in read(name, folder) if tuple(line[part] for part in key) not in replaced
        ] + lines
        lines.sort(key=lambda line: (line["workload"], int(line["subscriptions"] or 0)))
    path = folder / f"{name}.csv"
    with path.open("w", newline="") as file:
        writer = csv.DictWriter(file, FIELDS, restval="")
        writer.writeheader()
        writer.writerows(lines)
    return path


def read(name: str, folder: Path | None = None) -> list[dict[str, str]]:
    """Return the lines of a benchmark's CSV; none when it was never run."""
    path = (folder or RESULTS) / f"{name}.csv"
    if not path.exists():
        return []
    with path.open(newline="") as file:
        return list(csv.DictReader(file))
