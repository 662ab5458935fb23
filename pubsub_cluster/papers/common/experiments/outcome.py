"""The result types of experiments, and their output files."""

from __future__ import annotations

import csv
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

Scale: TypeAlias = Literal["small", "paper"]
SCALES: tuple[Scale, ...] = ("small", "paper")
Note: TypeAlias = Callable[[str], None]
Lines: TypeAlias = list[dict[str, Any]]


class Claim(NamedTuple):
    """A paper's claim and its pass criterion.

    Attributes
    ----------
    where : str
        Section or figure.
    says : str
    holds_when : str
        The pass criterion.
    caveat : str
        Limits of the verdict that a reader must know.
    """

    where: str
    says: str
    holds_when: str
    caveat: str = ""

    def columns(self) -> dict[str, str]:
        """Return the claim as columns of a CSV."""
        return {"where": self.where, "says": self.says, "holds when": self.holds_when}


class Verdict(NamedTuple):
    """The result of testing a claim.

    Attributes
    ----------
    claim : str
        Its id.
    verdict : {"holds", "fails", "inconclusive", "not decided"}
        Inconclusive: within timing noise (`noise`). Not decided: this run cannot test the claim.
    ours : str
        Our figures.
    why : str
        Explains any verdict but "holds". Causes are labelled "Measured" or "Conjecture".
    """

    claim: str
    verdict: Literal["holds", "fails", "inconclusive", "not decided"]
    ours: str
    why: str = ""


class Outcome(NamedTuple):
    """The result of an experiment.

    Attributes
    ----------
    lines : sequence of mapping
        The CSV rows; all have the same keys.
    verdicts : sequence of Verdict
    draw : callable
        ``draw(path)`` draws a PNG.
    """

    lines: Sequence[Mapping[str, Any]]
    verdicts: Sequence[Verdict]
    draw: Callable[[Path], None]


class Experiment(NamedTuple):
    """An entry of `figures.FIGURES`.

    Attributes
    ----------
    run : callable
        ``run(scale, note)``.
    claims : mapping of str to Claim
        The claims of its paper.
    about : str
        One line.
    timed_verdicts : callable, optional
        Derives the verdicts that depend on times from the CSV lines, assuming that any untimed conditions
        outside the CSV hold. Used to test their sensitivity to noise.
    """

    run: Callable[[Scale, Note], Outcome]
    claims: Mapping[str, Claim]
    about: str
    timed_verdicts: Callable[[Lines], Sequence[Verdict]] | None = None


def decided(claim: str, holds: bool, ours: str, why: str = "", *, measured: str = "") -> Verdict:
    """Return a verdict. A failure is explained by what this run `measured`, and by the conjecture `why`."""
    if holds:
        return Verdict(claim, "holds", ours)
    causes = {"Measured": measured, "Conjecture": why}
    return Verdict(
        claim, "fails", ours, " ".join(f"{kind}: {text}." for kind, text in causes.items() if text)
    )


def read_lines(path: Path) -> Lines:
    """Read a CSV of `write_lines`, restoring numbers and booleans."""
    with path.open(newline="") as file:
        return [{name: _parsed(text) for name, text in line.items()} for line in csv.DictReader(file)]


def _parsed(text: str) -> Any:
    for number in (int, float):
        with suppress(ValueError):
            return number(text)
    return {"True": True, "False": False}.get(text, text)


def write_lines(path: Path, lines: Sequence[Mapping[str, Any]]) -> None:
    """Write a CSV; floats with six digits."""
    with path.open("w", newline="") as file:
        writer = csv.DictWriter(file, list(lines[0]))
        writer.writeheader()
        for line in lines:
            writer.writerow({name: f"{v:.6g}" if isinstance(v, float) else v for name, v in line.items()})


def write_outcome(
    name: str, outcome: Outcome, claims: Mapping[str, Claim], folder: Path
) -> tuple[Path, Path, Path]:
    """Write the CSV, the PNG and the verdicts (CSV too) of an experiment; return their paths."""
    folder.mkdir(parents=True, exist_ok=True)
    paths = folder / f"{name}.csv", folder / f"{name}.png", folder / f"{name}-verdicts.csv"
    write_lines(paths[0], outcome.lines)
    outcome.draw(paths[1])
    verdicts = [
        {
            "claim": one.claim,
            **claims[one.claim].columns(),
            "verdict": one.verdict,
            "ours": one.ours,
            "why": one.why,
            "caveat": claims[one.claim].caveat,
        }
        for one in outcome.verdicts
    ]
    write_lines(paths[2], verdicts)
    return paths


def canvas(rows: int, columns: int, title: str) -> tuple[Any, Any, Any]:
    """Return pyplot, a figure and its grid of axes; needs no display."""
    import matplotlib

    matplotlib.use("Agg")
    from matplotlib import pyplot

    figure, axes = pyplot.subplots(rows, columns, figsize=(4.6 * columns, 3.6 * rows), squeeze=False, dpi=110)
    figure.suptitle(title)
    for one in axes.flat:
        one.grid(True, alpha=0.3)
    return pyplot, figure, axes


def save(pyplot: Any, figure: Any, path: Path) -> None:
    """Save and close a figure."""
    figure.tight_layout()
    figure.savefig(path, metadata={"Software": None})
    pyplot.close(figure)
