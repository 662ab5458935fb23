"""The registry of baselines and the size of their timed passes.

A slow baseline gets fewer events. One that builds slowly gets a subset of the subscriptions, and the
product is reloaded with that subset so that ratios compare equal work.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple

from pubsub_cluster.papers.bench.engines.libraries import DuckDb, Mokaccino, RuleEngine
from pubsub_cluster.papers.bench.engines.papers import PaperBaseline
from pubsub_cluster.papers.bench.engines.predicates import UnsupportedWorkload
from pubsub_cluster.papers.bench.engines.scan import Scan
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.passes import Answer
from pubsub_cluster.papers.common.workloads.rules import Events, Rules

PASS_SECONDS = 0.5
PASS_EVENTS_MAX = 1_000


class Baseline(NamedTuple):
    """A baseline's factory, ``make(rules, sample)``, and the most subscriptions to give it."""

    make: Callable[[Rules, Events], Any]
    subscriptions_max: int


ALL = 1 << 31
BEST = {"dynamic": "W", "list": "T4", "s-tree": "STOCK", "h-tree": "HT-", "quarantining": "LESUB"}
"""Each paper's best algorithm, and how the names of that paper's workloads begin."""
BASELINES: dict[str, Baseline] = {
    "scan": Baseline(lambda rules, _: Scan(rules), ALL),
    **{name: Baseline(partial(PaperBaseline, name), ALL) for name in ("counting", "propagation", *BEST)},
    "propagation+prefetch": Baseline(partial(PaperBaseline, "propagation-prefetch"), ALL),
    "duckdb": Baseline(lambda rules, _: DuckDb(rules), 1_000_000),
    "mokaccino": Baseline(lambda rules, _: Mokaccino(rules), 100_000),
    "rule-engine": Baseline(lambda rules, _: RuleEngine(rules), 1_000),
}
GENERAL = tuple(name for name in BASELINES if name not in BEST)


def best_for(workload: str) -> tuple[str, ...]:
    """Return the best algorithm of a workload's paper, if it is from one."""
    return tuple(name for name, start in BEST.items() if workload.startswith(start))


class BaselineRun:
    """A baseline with the events of one pass.

    Parameters
    ----------
    engine : object with ``match(events)``
    events : Events
        The first of the workload; the pass takes as many as fit into `PASS_SECONDS`, at least one.
    """

    def __init__(self, engine: Any, events: Events) -> None:
        self._engine = engine
        probe = events.slice(0, min(4, events.size))
        engine.match(probe)
        watch = Stopwatch()
        engine.match(probe)
        each_s = watch.wall_s() / probe.size
        self.event_count = max(1, min(PASS_EVENTS_MAX, events.size, int(PASS_SECONDS / max(each_s, 1e-7))))
        self._events = events.slice(0, self.event_count)

    def run(self) -> Answer:
        """Match the events of one pass."""
        sums = self._engine.match(self._events)
        return lambda: sums


def make_baseline(name: str, rules: Rules, sample: Events, events: Events) -> BaselineRun:
    """Make a baseline with its pass.

    Raises
    ------
    UnsupportedWorkload
        It cannot take the workload, or is not installed.
    """
    if rules.clauses_each > 1:
        raise UnsupportedWorkload("conjunctions only")
    return BaselineRun(BASELINES[name].make(rules, sample), events)
