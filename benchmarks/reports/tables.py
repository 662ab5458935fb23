"""Render recorded benchmark results as Markdown tables."""

import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from benchmarks.reports import releases
from pubsub_cluster.papers.common.measuring.record import read, rounded, run_name

Line = dict[str, str]
NOT_MEASURED = "Not measured yet."


def markdown_table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """Return a table, with the bars in its cells escaped."""
    return "\n".join(
        "| " + " | ".join(cell.replace("|", "\\|") for cell in cells) + " |"
        for cells in (heads, ["---"] * len(heads), *rows)
    )


def provenance(lines: Sequence[Line], csv: str, command: str) -> str:
    """Describe with which release, when, where and how results were measured."""
    if not lines:
        return NOT_MEASURED
    dates = sorted(line["date"] for line in lines)
    return (
        f"Measured with {releases.named(lines)}, {_span(dates)} on {_machines(lines)}{_load(lines)}: "
        f"[{csv}.csv](/benchmarks/results/{csv}.csv), from `{command}`."
    )


def _machines(lines: Sequence[Line]) -> str:
    return " and ".join(sorted({f"{line['cpu']}, {line['cores']} cores" for line in lines}))


def _load(lines: Sequence[Line]) -> str:
    """Name the load of runs that did not check for a quiet machine."""
    if all(line.get("other_cpu") for line in lines):
        return ""
    loads = sorted((f"{float(line['load']):.1f}" for line in lines), key=float)
    return f", load average {_span(loads)}"


def _span(ordered: Sequence[str]) -> str:
    return " to ".join(dict.fromkeys((ordered[0], ordered[-1])))


@dataclass(frozen=True)
class Table:
    """Selected figures of one CSV, for each run (workload and size) that has any of them.

    Attributes
    ----------
    csv : str
        File name under ``benchmarks/results/``, without its suffix.
    command : str
        The command that writes it.
    labels : mapping
        The heading, with its unit, for each figure to show.
    run_per_row : bool
        Put runs in rows and figures in columns, instead of the reverse.
    is_part : bool
        The figures come from a part of the benchmark, so the CSV may have none of them.
    shows : callable
        Whether a line with one of these figures is shown; by default, all are.
    """

    csv: str
    command: str
    labels: Mapping[str, str]
    run_per_row: bool = False
    is_part: bool = False
    shows: Callable[[Line], bool] = bool

    def __call__(self) -> str:
        """Return the table and its provenance; a figure that the CSV lacks is an error."""
        recorded = read(self.csv)
        lines = [line for line in recorded if line["figure"] in self.labels and self.shows(line)]
        if not (lines if self.is_part else recorded):
            return NOT_MEASURED
        if missing := self.labels.keys() - {line["figure"] for line in lines}:
            raise LookupError(f"{self.csv}.csv lacks the figures {sorted(missing)}")
        runs: dict[str, dict[str, str]] = {}
        for line in lines:
            runs.setdefault(_run_name(line), {})[line["figure"]] = cell(line)
        grid = [("", *self.labels.values())]
        grid += [(run, *(cells.get(figure, "") for figure in self.labels)) for run, cells in runs.items()]
        if not self.run_per_row:
            grid = list(zip(*grid, strict=True))
        return f"{markdown_table(grid[0], grid[1:])}\n\n{provenance(lines, self.csv, self.command)}"


def _run_name(line: Line) -> str:
    return run_name(line["workload"], int(line["subscriptions"] or 0)) or "measured"


def cell(line: Line) -> str:
    """Return a figure's median, with its range if it has one."""
    spread = re.sub(r"[\d.]+e\+\d+", lambda number: rounded(float(number[0])), line["spread"])
    return rounded(float(line["value"])) + (f" ({spread})" if spread else "")
