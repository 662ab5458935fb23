"""Rows that a worker indexes before they are visible do not harm the batches that run meanwhile."""

from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.matching.engine import MatchEngine


def test_a_slice_that_a_newer_version_has_overtaken_keeps_the_delta():
    writer, form = CatalogueWriter.in_memory(64), normalise(parse_text("a = 1"))
    engine = MatchEngine(catalogue := CatalogueReader.of(writer))
    writer.append(1, "1", "owner", form)
    engine.attach_layout(1, build_layout(catalogue, writer.counts(), 1, None, 1))
    for handle in range(2, 20):
        writer.append(handle, str(handle), "owner", form)
    writer.remove_many([5], [20])
    engine.catch_up(1, writer.counts().rows, (0, 1), 20)
    assert engine.prepare(1, writer.counts(), 0, 1, version=10, rows_max=4)
