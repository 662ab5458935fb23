"""Counts the candidates and tests per event of an index as it is, unseen by its sample and its policy."""

from pubsub_cluster.protocol.batch import payload_from_dicts
from pubsub_cluster.workers.kernels.matching.observe import CANDIDATES


def counted_work(matcher, generation, counts, events):
    before = matcher.costs(generation, counts, 0).test_count
    batch = matcher.read(*payload_from_dicts(events)[:2], counts)
    matcher.match_batch(batch, generation, counts)
    tests = matcher.costs(generation, counts, 0).test_count - before
    return (tests + matcher.observe(batch, generation, len(events)).work[:, CANDIDATES].sum()) / len(events)


def engine_work(engine, events):
    index = engine._matcher._index
    return counted_work(index._matcher, 1, index._counts, events)
