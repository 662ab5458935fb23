"""The result types of experiments, and their output files."""

import csv
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Literal, NamedTuple, TypeAlias

type Scale = Literal["small", "paper"]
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
        The pass criterion, after its kind: E exact; C counted, the same on every machine; R a ratio within
        one run; S the shape of a curve; N nothing to decide. Thresholds are about half of the paper's effect.
    caveat : str
        Limits of the verdict that a reader must know.
    correction : str
        What is true instead, if the claim is not. It gets a verdict of its own.
    """

    where: str
    says: str
    holds_when: str
    caveat: str = ""
    correction: str = ""

    def columns(self) -> dict[str, str]:
        """Return the claim as columns of a CSV."""
        return dict(zip(("where", "says", "holds when", "caveat", "correction"), self, strict=True))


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
    corrected : str
        The verdict on `Claim.correction`, if there is one.
    """

    claim: str
    verdict: Literal["holds", "fails", "inconclusive", "not decided"]
    ours: str
    why: str = ""
    corrected: str = ""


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


def with_correction(claim: str, as_stated: bool, as_corrected: bool, ours: str) -> Verdict:
    """Return the verdicts on a claim and on its correction."""
    found = decided(claim, as_stated, ours, measured="our figures contradict it")
    return found._replace(corrected="holds" if as_corrected else "fails")


def by_readings(claim: str, holds: Mapping[Any, bool], ours: str, why: str) -> Verdict:
    """Return the verdict on a claim that can be read in several ways; undecided unless they agree."""
    if len(set(holds.values())) == 1:
        return decided(claim, all(holds.values()), ours, why)
    each = ", and ".join(f"{'holds' if one else 'fails'} with `{name}`" for name, one in holds.items())
    return Verdict(claim, "not decided", ours, f"The paper leaves the reading open. It {each}.")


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
    paths = folder / f"{name}.csv", folder / f"{name}.png", folder / f"{name}-verdicts.csv"
    write_lines(paths[0], outcome.lines)
    outcome.draw(paths[1])
    verdicts = [
        {"claim": one.claim} | claims[one.claim].columns() | one._asdict() for one in outcome.verdicts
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
