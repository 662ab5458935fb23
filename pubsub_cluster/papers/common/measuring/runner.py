"""The benchmark runner: common options, alternating rounds, summaries, printing and recording.

A benchmark is a generator that yields one `Results` per workload and size::

    @benchmark("parsing", rounds=5)
    def main(options: Options) -> Iterator[Results]:
        seconds = alternate({"old": time_old, "new": time_new}, options.rounds)
        results = Results()
        results.add("new", "s", *seconds["new"])
        results.add_ratio("new / old", seconds["new"], seconds["old"])
        yield results
"""

import argparse
import inspect
import statistics
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from pubsub_cluster.papers.common.measuring import quiet, record
from pubsub_cluster.system.compiling import wait_for_kernels_at_start

Options = argparse.Namespace
Option = tuple[tuple[str, ...], dict[str, Any]]


def alternate[K, T](
    contenders: Mapping[K, Callable[[], T]], rounds: int, warm_up: int = 0
) -> dict[K, list[T]]:
    """Call the contenders in turn (A B A B), so that noise affects all alike; return each one's results.

    The first `warm_up` rounds are additional and not returned.
    """
    results: dict[K, list[T]] = {name: [] for name in contenders}
    for _ in range(warm_up + rounds):
        for name, contender in contenders.items():
            results[name].append(contender())
    return {name: values[warm_up:] for name, values in results.items()}


def ratios(top: Iterable[float], bottom: Iterable[float]) -> list[float]:
    """Return the ratio within each round."""
    return [one / other for one, other in zip(top, bottom, strict=True)]


@dataclass
class Results:
    """The measurements of one workload and size, by figure and unit. `targets` has goals by figure."""

    workload: str = ""
    subscriptions: int | None = None
    seed: int | None = None
    targets: Mapping[str, str] = field(default_factory=dict)
    values: dict[tuple[str, str], list[float]] = field(default_factory=dict)

    def add(self, figure: str, unit: str, *values: float) -> None:
        """Add measurements of a figure, one per round."""
        self.values.setdefault((figure, unit), []).extend(values)

    def add_ratio(self, figure: str, top: Iterable[float], bottom: Iterable[float], unit: str = "") -> None:
        """Add the ratio within each round; as a percentage if `unit` is ``%``."""
        self.add(figure, unit, *((100 if unit == "%" else 1) * one for one in ratios(top, bottom)))

    def figures(self) -> list[record.Figure]:
        """Return each figure's median and range."""
        run = self.seed, self.workload, self.subscriptions
        return [
            record.Figure(
                name,
                statistics.median(values),
                unit,
                self.targets.get(name, ""),
                record.range_of(values),
                *run,
            )
            for (name, unit), values in self.values.items()
        ]


class Measured(Protocol):
    """What a benchmark yields: usually `Results`."""

    def figures(self) -> list[record.Figure]: ...


class Main(Protocol):
    """A benchmark's entry point; it returns the exit status."""

    def __call__(self, arguments: Sequence[str] | None = None) -> int: ...


class UsageError(ValueError):
    """Options that a benchmark cannot run with."""


def note(line: str) -> None:
    """Report progress."""
    sys.stderr.write(line + "\n")


def positive(text: str) -> int:
    """Parse a count or size on the command line."""
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected a positive integer, got {text!r}")
    return int(text)


def option(*flags: str, **settings: Any) -> Option:
    """Declare an option with the arguments of `ArgumentParser.add_argument`."""
    return flags, settings


def benchmark(
    csv: str, *own_options: Option, keep: bool = False, **defaults: int | float | str
) -> Callable[[Callable[[Options], Iterable[Measured]]], Main]:
    """Turn a generator of results into a command.

    Parameters
    ----------
    csv : str
        The name of its results file.
    *own_options : Option
    keep : bool
        Whether it records by default.
    **defaults
        Simple options: ``rounds=5`` declares ``--rounds``, a positive integer that is 5 by default.
    """

    def declare(measure: Callable[[Options], Iterable[Measured]]) -> Main:
        def main(arguments: Sequence[str] | None = None) -> int:
            parser = argparse.ArgumentParser(
                description=inspect.getdoc(inspect.getmodule(measure)),
                formatter_class=argparse.RawDescriptionHelpFormatter,
            )
            for flags, settings in (*own_options, *_common_options(csv, keep, defaults)):
                parser.add_argument(*flags, **settings)
            options = parser.parse_args(arguments)
            try:
                return _run(csv, measure, options)
            except UsageError as error:
                parser.error(str(error))
            except quiet.BusyMachine as error:
                note(f"Nothing was recorded, because {error}")
                return 1

        return main

    return declare


def _common_options(csv: str, keep: bool, defaults: Mapping[str, int | float | str]) -> Iterable[Option]:
    for name, default in defaults.items():
        kind = positive if isinstance(default, int) and name != "seed" else type(default)
        yield option(f"--{name.replace('_', '-')}", type=kind, default=default, help="default: %(default)s")
    yield option(
        "--keep",
        action=argparse.BooleanOptionalAction,
        default=keep,
        help=f"record in {csv}.csv, unless the machine is busy",
    )
    yield option("--results", type=Path, metavar="FOLDER", help="record here instead of benchmarks/results")


def _run(csv: str, measure: Callable[[Options], Iterable[Measured]], options: Options) -> int:
    """Print and record each run as it ends. A disturbed run is not recorded, and the others go on."""
    wait_for_kernels_at_start()
    status = 0
    if options.keep:
        quiet.await_quiet()
    load = quiet.OtherLoad()
    for results in measure(options):
        figures = results.figures()
        if not getattr(options, "json", False):  # a benchmark with this option prints its own report
            show(figures)
        if options.keep:
            try:
                other_cpu = load.check("during the run")
                note(f"Recorded in {record.write(csv, figures, True, options.results, other_cpu)}")
            except quiet.BusyMachine as error:
                note(f"This run was not recorded, because {error}")
                status = 1
            load = quiet.OtherLoad()
    return status


def show(figures: Iterable[record.Figure]) -> None:
    """Print figures, one per line."""
    for one in figures:
        run = record.run_name(one.workload, one.subscriptions)
        line = f"{run}  {one.figure:<52} {record.rounded(one.value):>10} {one.unit:<9}"
        line += f" ({one.spread})" * bool(one.spread) + f" target {one.target}" * bool(one.target)
        sys.stdout.write(line.strip() + "\n")
    sys.stdout.flush()
