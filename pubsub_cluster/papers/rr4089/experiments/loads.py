"""Convert workloads for the matcher cores, and time the cores."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from pubsub_cluster.papers.common.matching.conjunctions import Comparison, Conjunctions
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.rounds import in_rounds, typical
from pubsub_cluster.papers.rr4089.algorithms.check_kernels import CHECKED
from pubsub_cluster.papers.rr4089.algorithms.propagation import PREFETCHED, Propagation
from pubsub_cluster.papers.rr4089.algorithms.two_phase import TwoPhase
from pubsub_cluster.papers.rr4089.drift_workloads import Drift
from pubsub_cluster.papers.rr4089.workloads import FixedAndFree

OPERATORS = {"=": Comparison.EQ, "<": Comparison.LT, ">": Comparison.GT}
LOADED_AT_ONCE = 10_000
"""n_Sb of the report."""
EVENTS_AT_ONCE = 100
"""n_Eb."""
EVENTS = 1_000
"""Events per timed pass."""
PROPAGATION, PREFETCH, DYNAMIC, STATIC, COUNTING = (
    "propagation",
    "propagation-prefetch",
    "dynamic",
    "static",
    "counting",
)


class Times(NamedTuple):
    """A core's median seconds per event.

    Attributes
    ----------
    total, first, second : float
        In total, and of each phase.
    checked : float
        Subscriptions checked per event.
    """

    total: float
    first: float
    second: float
    checked: float

    @classmethod
    def from_line(cls, line: Mapping[str, Any]) -> Times:
        """Parse a CSV row."""
        total, first, second = (line[name] / 1e6 for name in ("microseconds per event", "phase 1", "phase 2"))
        return cls(total, first, second, line["checked per event"])


def part_of(workload: FixedAndFree | Drift, first: int, stop: int) -> Conjunctions:
    """Return subscriptions [first, stop) of a workload, owned by their numbers."""
    attribute, constant = workload.predicates(first, stop)
    count, width = attribute.shape
    operators = getattr(workload, "fixed", 0)
    comparison = np.full(width, Comparison.EQ, np.int8)
    if isinstance(operators, str):
        comparison[: len(operators)] = [OPERATORS[one] for one in operators]
    return Conjunctions(
        np.arange(first, stop, dtype=np.int64),
        width * np.arange(count + 1, dtype=np.int64),
        attribute.reshape(-1),
        np.tile(comparison, count),
        constant.reshape(-1).astype(np.float64),
    )


def rows_of(workload: FixedAndFree, count: int, first: int = 0) -> Any:
    """Return events as rows, float64[count, attributes]."""
    return workload.events(count, first).value.astype(np.float64)


def load(core: TwoPhase, workload: FixedAndFree, first: int, stop: int) -> float:
    """Insert subscriptions in batches; return the CPU seconds, without generating them."""
    seconds = 0.0
    for begin in range(first, stop, LOADED_AT_ONCE):
        more = part_of(workload, begin, min(begin + LOADED_AT_ONCE, stop))
        watch = Stopwatch()
        core.insert(more)
        seconds += watch.cpu_s()
    return seconds


def prefetching(core: Propagation) -> Propagation:
    """Return propagation with prefetch, over the same clusters."""
    twin = Propagation(PREFETCHED)
    twin.clusters = core.clusters
    return twin


def compile_all(makers: Mapping[str, Callable[[], TwoPhase]]) -> None:
    """Compile all kernels."""
    small = FixedAndFree("warm", 10_000, fixed="==", free=3)
    for make in makers.values():
        core = make()
        core.insert(part_of(small, 0, 250))
        core.build(part_of(small, 0, 10_000))
        core.match(rows_of(small, 2))
        core.delete(0)


def timed(cores: Mapping[str, TwoPhase], events: Mapping[str, Any], passes: int) -> dict[str, Times]:
    """Match events with each core in turn, `passes` times; the matches must be the same.

    Parameters
    ----------
    cores : mapping
    events : mapping
        The events of each core; all start with the same ones.
    passes : int
        Timed passes, after one warm-up pass.
    """
    fewest, answers = min(map(len, events.values())), []

    def one_pass(name: str) -> Times:
        core, rows = cores[name], events[name]
        core.seconds[:] = 0.0, 0.0
        core.counters[:] = 0
        watch = Stopwatch()
        parts = [core.match(rows[at : at + EVENTS_AT_ONCE]) for at in range(0, len(rows), EVENTS_AT_ONCE)]
        total = watch.cpu_s()
        pairs = zip(parts[0][0].tolist(), parts[0][1].tolist(), strict=True)
        answers.append(sorted(pair for pair in pairs if pair[0] < fewest))
        assert answers[-1] == answers[0], f"{name} finds other matches"
        return Times(*(one / len(rows) for one in (total, *core.seconds, int(core.counters[CHECKED]))))

    found = in_rounds({name: partial(one_pass, name) for name in cores}, 1 + passes)
    return typical_times({name: times[1:] for name, times in found.items()})


def typical_times[K](rounds: Mapping[K, list[Times]]) -> dict[K, Times]:
    """Return `rounds.typical` of the total and of each phase."""
    total, first, second = (
        typical({key: [one[at] for one in rounds[key]] for key in rounds}) for at in range(3)
    )
    return {key: Times(total[key], first[key], second[key], rounds[key][0].checked) for key in rounds}


def brute_force_count(workload: FixedAndFree, subscriptions: int, events: Any) -> int:
    """Count the matches by brute force."""
    attribute, constant = workload.predicates(0, subscriptions)
    count = 0
    for row in events:
        holds = np.ones(subscriptions, np.bool_)
        for column in range(attribute.shape[1]):
            value = row[attribute[:, column]]
            operator = workload.fixed[column] if column < len(workload.fixed) else "="
            other = constant[:, column]
            holds &= (
                value == other if operator == "=" else value < other if operator == "<" else value > other
            )
        count += int(holds.sum())
    return count


def us(seconds: float) -> str:
    """Return microseconds as a text."""
    return f"{seconds * 1e6:.3g} µs"
