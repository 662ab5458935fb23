"""Marks verdicts as inconclusive if timing noise could reverse them.

An experiment's conditions are evaluated again on copies of its results in which every time is scaled by its
own random factor, within the measured noise. This treats ratios, orders and fitted slopes alike, and passes
the same as failures.
"""

import random
import re
from collections.abc import Callable, Sequence

from pubsub_cluster.papers.common.experiments.outcome import Lines, Verdict

NOISE = "noise"
"""The column with `rounds.noise` of the run."""
TRIALS = 300
TIME_COLUMN = re.compile(r"\b(ns|us|ms|s|(micro|milli)?seconds|phase \d)\b")


def reviewed(
    verdicts: Sequence[Verdict], lines: Lines, timed_verdicts: Callable[[Lines], Sequence[Verdict]]
) -> list[Verdict]:
    """Return the verdicts, with those that some trial reverses made inconclusive."""
    generator, noise = random.Random(0), lines[0][NOISE]
    columns = [name for name in lines[0] if TIME_COLUMN.search(name)]
    assert columns, "no column is named with a unit of time"
    unstable: set[tuple[str, str]] = set()
    measured = {one[:2] for one in timed_verdicts(lines)}
    for _ in range(TRIALS):
        varied = [
            line
            | {name: line[name] * generator.uniform(1 - noise, 1 + noise) for name in columns if line[name]}
            for line in lines
        ]
        unstable |= measured - {one[:2] for one in timed_verdicts(varied)}
    why = f"as measured, but changing the times by their noise of {noise:.1%} reverses that."
    return [
        one._replace(verdict="inconclusive", why=f"It {one.verdict} {why}") if one[:2] in unstable else one
        for one in verdicts
    ]
