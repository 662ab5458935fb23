"""Measure the CPU time of rebuilding a layout after some subscriptions have changed.

    python -m benchmarks.changes.builds [--subscriptions 1000000] [--rounds 5] [--keep]

Subscriptions of an in-memory catalogue are replaced between builds. The dynamic algorithm maintains the
tables, as in the tuner (`tuner.planner.live`). Each layout is checked against brute force on one batch.
"""

from collections.abc import Iterator
from functools import partial

import numpy as np

from pubsub_cluster.base.arrays import I8
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.papers.bench.workloads import WORKLOADS
from pubsub_cluster.papers.common.measuring.checksums import WrongAnswer
from pubsub_cluster.papers.common.measuring.clock import Stopwatch
from pubsub_cluster.papers.common.measuring.runner import (
    Options,
    Results,
    alternate,
    benchmark,
)
from pubsub_cluster.papers.common.workloads.rules import Events, Rules, matching
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.index.layout import LayoutArrays
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.planner.live import LiveTables
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.matching.engine import MatchEngine

CHANGES = (100, 1_000, 10_000, 40_000)
SAMPLED, CHECKED = 4_000, 8


class Changing:
    """A catalogue in which subscriptions are replaced between builds."""

    def __init__(self, rules: Rules, subscriptions: int, seed: int) -> None:
        self._rules = rules
        self._random = np.random.default_rng(seed)
        self.writer = CatalogueWriter.in_memory(len(rules.start) + 1)
        self.catalogue = CatalogueReader.of(self.writer)
        self.live: I8 = np.zeros(0, np.int64)
        self.version = 1
        self._insert(subscriptions)

    def change(self, count: int) -> None:
        """Replace `count` random subscriptions."""
        self.version += 1
        gone = self._random.choice(len(self.live), count, replace=False)
        for row in self.live[gone].tolist():
            self.writer.remove(row, self.version)
        self.live = np.delete(self.live, gone)
        self._insert(count)

    def _insert(self, count: int) -> None:
        first = self.writer.counts().rows
        start = self._rules.start[first : first + count + 1]
        literal = self._rules.literal[start[0] : start[-1]]
        self.writer.append_columns(self._rules._replace(start=start - start[0], literal=literal).columns())
        self.live = np.append(self.live, np.arange(first, first + count))


def check(changing: Changing, rules: Rules, layout: LayoutArrays, events: Events) -> None:
    """Compare a layout's answers with brute force."""
    engine = MatchEngine(changing.catalogue, EMPTY_SCHEMA)
    engine.attach_layout(1, layout)
    found = engine.match(events.raw(), 1, changing.writer.counts())
    is_live = np.zeros(len(rules.start), bool)
    is_live[changing.live] = True
    for event in range(events.size):
        rows = np.sort(found.rows[found.event_offsets[event] : found.event_offsets[event + 1]])
        expected = matching(rules, events.value[event])
        expected = expected[is_live[expected]]
        if not np.array_equal(rows, expected):
            raise WrongAnswer(f"event {event}: {len(rows)} matches, brute force finds {len(expected)}")


def measure(workload: str, subscriptions: int, rounds: int, seed: int = 1) -> Results:
    """Measure builds after changes of every size."""
    inserted = (rounds + 1) * sum(CHANGES) + CHANGES[0]
    made = WORKLOADS[workload].make(subscriptions=subscriptions + inserted, seed=seed)
    rules, events = made.rules(), made.events(SAMPLED)
    changing, sample = Changing(rules, subscriptions, seed), EventSample()
    sample.add(events.raw())
    live = LiveTables()

    def build_ms(replaced: int) -> float:
        changing.change(replaced)
        counts, version = changing.writer.counts(), changing.version
        watch = Stopwatch()
        layout = build_layout(
            changing.catalogue, counts, version, sample, version, configuration=live.configure
        )
        took_ms = 1e3 * watch.cpu_s()
        check(changing, rules, layout, events.slice(0, CHECKED))
        return took_ms

    build_ms(CHANGES[0])  # chooses the tables
    results = Results(workload, subscriptions, seed)
    for count in CHANGES:
        name = f"build after {count:,} were replaced, whole"
        results.add(name, "CPU ms", *alternate({name: partial(build_ms, count)}, rounds, warm_up=1)[name])
    return results


@benchmark("builds", workload="W0", subscriptions=1_000_000, rounds=5)
def main(options: Options) -> Iterator[Results]:
    """Measure one workload."""
    yield measure(options.workload, options.subscriptions, options.rounds)


if __name__ == "__main__":
    raise SystemExit(main())
