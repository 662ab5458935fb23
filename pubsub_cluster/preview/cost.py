"""Estimates the cost of subscriptions with the tuner's model, on a sample of events."""

import random
from collections.abc import Sequence

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.events import FlatEvent, event_reader
from pubsub_cluster.language.predicate import NormalForm
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.protocol.batch.decode_rows import transpose_events
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.store import rows_for
from pubsub_cluster.tuner.planner.subscription_cost import subscription_costs
from pubsub_cluster.tuner.statistics.selectivity import SAMPLE_EVENTS_MAX, EventSample


class CostEstimator:
    """Keeps a reservoir sample of the attributes that some subscriptions name."""

    def __init__(
        self, forms: Sequence[NormalForm], limits: Limits, events_max: int = SAMPLE_EVENTS_MAX
    ) -> None:
        self._forms, self._limits, self._events_max = forms, limits, events_max
        predicates = [one for form in forms for one in form.predicates]
        self._names = {one.attribute for one in predicates} | {one.other for one in predicates if one.other}
        self._names.update(name for one in predicates for name in one.also_in)
        self._events: dict[int, FlatEvent] = {}
        self._seen_count = 0
        self._random = random.Random(0)

    @property
    def event_count(self) -> int:
        """The size of the sample."""
        return len(self._events)

    def add(self, event: FlatEvent) -> None:
        """Offer an event to the sample."""
        seen, names = self._seen_count, self._names
        place = seen if seen < self._events_max else self._random.randint(0, seen)
        if place < self._events_max:  # None stands for ANY ATTRIBUTE
            self._events[place] = {name: event[name] for name in event if name in names or None in names}
        self._seen_count += 1

    def costs_ns(self) -> list[float]:
        """Return each subscription's expected nanoseconds per event."""
        writer = CatalogueWriter.in_memory(
            rows_for(1 + sum(len(form.predicates) + 1 for form in self._forms))
        )
        for handle, form in enumerate(self._forms, start=1):
            writer.append(handle, str(handle), None, form)
        sample = EventSample(self._events_max)
        sample.add_all(
            transpose_events(list(self._events.values()), event_reader(EMPTY_SCHEMA, self._limits))
        )
        costs = subscription_costs(
            CatalogueReader.of(writer), writer.counts(), 1, sample if self._events else None
        )
        return list(costs.tolist())
