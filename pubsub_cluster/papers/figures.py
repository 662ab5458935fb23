"""The registry of all experiments."""

from pathlib import Path

from pubsub_cluster.papers.common.experiments.mechanisms import check_mechanisms
from pubsub_cluster.papers.common.experiments.noise import NOISE, reviewed
from pubsub_cluster.papers.common.experiments.outcome import Experiment, Note, Scale, Verdict, write_outcome
from pubsub_cluster.papers.common.measuring.rounds import noise
from pubsub_cluster.papers.htree.experiments import experiments as htree
from pubsub_cluster.papers.lesub.experiments import experiments as lesub
from pubsub_cluster.papers.riabov.experiments import experiments as riabov
from pubsub_cluster.papers.rr4089.experiments import experiments as rr4089
from pubsub_cluster.papers.topss.experiments import experiments as topss

RECORDED = Path(__file__).with_name("verdicts.json")
"""Each claim's verdict in the manual, which `benchmarks.papers.claims` records."""
FIGURES: dict[str, Experiment] = {
    **rr4089.EXPERIMENTS,
    **topss.EXPERIMENTS,
    **riabov.EXPERIMENTS,
    **htree.EXPERIMENTS,
    **lesub.EXPERIMENTS,
}


def reproduce(name: str, scale: Scale, folder: Path, note: Note) -> tuple[list[Verdict], tuple[Path, ...]]:
    """Run an experiment and write its files; return its verdicts and their paths."""
    folder.mkdir(parents=True, exist_ok=True)  # first, so that no measurement is lost
    experiment = FIGURES[name]
    outcome = experiment.run(scale, note)
    lines = [dict(line) for line in outcome.lines]
    check_mechanisms(name, lines)
    if experiment.timed_verdicts:
        lines = [line | {NOISE: noise()} for line in lines]
        verdicts = reviewed(outcome.verdicts, lines, experiment.timed_verdicts)
        outcome = outcome._replace(lines=lines, verdicts=verdicts)
    return list(outcome.verdicts), write_outcome(name, outcome, experiment.claims, folder)
