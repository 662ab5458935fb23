"""Matchers for tests of checks."""

import msgspec

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.batch.payload import payload_from_documents
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.matching.engine import MatchEngine


class Matchers:
    def __init__(self, texts, clauses_max=64):
        self.texts, self.naive = list(dict.fromkeys(texts)), NaiveMatcher()
        writer, limits = CatalogueWriter.in_memory(len(texts)), Limits(clauses_max=clauses_max)
        for handle, text in enumerate(self.texts, 1):
            self.naive.subscribe(text, parse_text(text))
            writer.append_many(
                [NewRow(handle, text, None, normalise(parse_text(text), EMPTY_SCHEMA, limits))]
            )
        reader, self.counts = CatalogueReader.of(writer), writer.counts()
        self.engine = MatchEngine(reader)
        self.engine.attach_layout(1, build_layout(reader, self.counts, 0, None, 1))
        self.checker = self.engine._generations[1].confirmer.checker

    def compare(self, events, payload=None, generation=1):
        """Assert that the engine gives the naive matcher's answers; return their number."""
        header, buffers, _ = payload or payload_from_documents("json", list(map(msgspec.json.encode, events)))
        batch = self.engine.read(header, buffers, self.counts)
        offsets, rows, _ = self.engine.match_batch(batch, generation, self.counts)
        for at, event in enumerate(events):
            found = {self.texts[row] for row in rows[offsets[at] : offsets[at + 1]]}
            assert not found ^ set(self.naive.match(event)), event
        return len(rows)
