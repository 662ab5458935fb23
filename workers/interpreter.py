"""Finds a task's matches without kernels, from the normal forms in the catalogue.

It ignores layouts and shards, and returns the matches of the whole catalogue. That is right even if other
shards already use their kernels, because merging the shards' results removes repeats.
"""

from weakref import WeakKeyDictionary

from pubsub_cluster.base.deadline import LargeBatch
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.protocol.batch.payload import Payload
from pubsub_cluster.protocol.batch.tenants import TENANTS_FIELD, event_tenants
from pubsub_cluster.shm.buffers.results import check_match_count, matches_of
from pubsub_cluster.shm.buffers.slab import SlabReader
from pubsub_cluster.shm.catalogue import CatalogueCounts, CatalogueReader
from pubsub_cluster.workers import messages as wire
from pubsub_cluster.workers.catalogues import Catalogue
from pubsub_cluster.workers.chains.grouping import chains_in, chains_of
from pubsub_cluster.workers.clear_when import ClearTester
from pubsub_cluster.workers.matching.plain import Batch, PlainMatcher, Steps
from pubsub_cluster.workers.results import ResultWriter
from pubsub_cluster.workers.tasks import Matched, payload_of

MATCHES_MAX = 50_000
"""Writing more of them with their ids would take Python over 2 s, in which it serves nobody else."""


class TaskInterpreter:
    """Matches tasks in plain Python. An extension of the schema may be assigned to `schema`."""

    def __init__(self, setup: wire.Setup) -> None:
        self.schema = Schema.from_json(setup.schema)
        self._limits = Limits(**setup.limits)
        self._clear_tester = ClearTester(self._limits)
        self._slab = SlabReader.attach(setup.slab_segment)
        self._matchers: WeakKeyDictionary[CatalogueReader, PlainMatcher] = WeakKeyDictionary()

    def steps(self, task: wire.Task, catalogue: Catalogue) -> Steps[Matched]:
        """Do what `TaskMatcher.match` does. Raises `OutOfTime` if it is too much work for Python."""
        source, reader = task.source, catalogue.reader
        if isinstance(source, wire.ClearTests):
            return Matched(*self._clear_tester.answer(source, self.schema))
        if isinstance(source, wire.ShardResults):
            _check_size(max(len(matches_of(result, source.event_count)[1]) for result in source.results))
            merged = ResultWriter(reader, is_compiled=False).merge(source.results, source.event_count)
            self._check_count(len(merged[1]))
            matched, chains = Matched(*merged), None if task.chaining is None else chains_in(source.results)
        else:
            matcher, batch = self._matchers.setdefault(reader, PlainMatcher()), self._batch(task, catalogue)
            offsets, rows, refused = yield from matcher.steps(batch, self._check_count)
            matched = Matched(offsets, rows, {at: error.to_dict() for at, error in refused.items()})
            chains = (
                None if task.chaining is None else chains_of(batch.payload, task.chaining.keys, refused, None)
            )
        if chains is None:
            return matched
        _check_size(len(chains.changes))
        return matched.with_trailer(task, catalogue.runs.plan(chains), catalogue.runs, is_compiled=False)

    def _batch(self, task: wire.Task, catalogue: Catalogue) -> Batch:
        header, buffers = payload_of(task, self._slab)
        counts, of_rows = CatalogueCounts(*task.counts), catalogue.visibility.tenants
        has_tenants = of_rows.follow(counts.owners) or TENANTS_FIELD in header
        return Batch(
            Payload(dict(header), list(buffers), {}),
            self.schema,
            self._limits,
            catalogue.reader,
            counts,
            task.version,
            task.now_us,
            (of_rows, event_tenants(header).tolist()) if has_tenants else None,
        )

    def _check_count(self, count: int) -> None:
        check_match_count(count, self._limits.matches_per_batch_max)
        _check_size(count)


def _check_size(match_count: int) -> None:
    if match_count > MATCHES_MAX:
        raise LargeBatch("a very large number of matches")
