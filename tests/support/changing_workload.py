"""A changing workload for the planner."""

from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.papers.common.workloads.rules import Events, matching
from pubsub_cluster.papers.rr4089.drift_workloads import Drift
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.matching.engine import MatchEngine

SIZE, STEP = 3_000, 600
CONSTANTS = CostConstants(entry_ns=20.0)
"""Checks are expensive, so that a few thousand subscriptions are worth tables."""
WORKLOAD = Drift("small", SIZE, seed=3, fixed=1, drawn_from=16, new_values=35)


class Changing:
    """A catalogue whose oldest subscriptions are removed as new ones are added."""

    def __init__(self, inserted_max: int) -> None:
        self.writer = CatalogueWriter.in_memory(2 * (SIZE + inserted_max))
        self.writer.append_columns(WORKLOAD.rules(0).columns())
        self.inserted, self.version = 0, 1
        self.catalogue = CatalogueReader.of(self.writer)

    def change(self, count: int) -> None:
        """Insert and remove the given numbers of subscriptions."""
        self.version += 1
        for row in range(self.inserted, self.inserted + count):
            self.writer.remove(row, self.version)
        self.inserted += count
        rules = WORKLOAD.rules(self.inserted)
        last = rules._replace(start=rules.start[SIZE - count :] - rules.start[SIZE - count])
        last = last._replace(literal=rules.literal[rules.start[SIZE - count] :])
        self.writer.append_columns(last.columns())

    def check(self, layout, events: Events) -> None:  # type: ignore[no-untyped-def]
        """Compare a layout's answers with brute force."""
        engine = MatchEngine(self.catalogue, EMPTY_SCHEMA)
        engine.attach_layout(1, layout)
        found = engine.match(events.raw(), 1, self.writer.counts())
        rules = WORKLOAD.rules(self.inserted)
        for event in range(events.size):
            rows = found.rows[found.event_offsets[event] : found.event_offsets[event + 1]]
            expected = matching(rules, events.value[event]) + self.inserted
            assert sorted(rows.tolist()) == expected.tolist()


def sample_of(*batches: Events) -> EventSample:
    sample = EventSample()
    for events in batches:
        sample.add(events.raw())
    return sample
