"""A phrase in several attributes is one predicate, and every matcher reads all of its attributes."""

from random import Random

import pytest

from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.reference.normal_form import compile_form
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow, capacity_needed
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.workers.matching.engine import MatchEngine
from tests.support.matching_cases import rows_of_events
from tests.support.searches import random_offer, random_rule

DRAW = Random(1)
EVENTS = [random_offer(DRAW) for _ in range(40)]
RULES = [random_rule(DRAW) for _ in range(150)]
IN_BOTH = "(title CONTAINS WORDS 'red' OR text CONTAINS WORDS 'red')"
BESIDE_A_TERM = [
    f"(title CONTAINS WORDS 'red' AND lat + lon > 0.{n}) OR ({IN_BOTH} AND lat + lon < 0.{n})"
    for n in range(99)
] + [f"({IN_BOTH} AND lat + lon > 0.{n}) OR lat + lon > 1.{n}" for n in range(99)]


def expected(rules):
    tests = [compile_expression(expression_from_any(rule)) for rule in rules]
    return [[row for row, test in enumerate(tests) if test(values)] for values in map(flatten_event, EVENTS)]


@pytest.mark.parametrize("rules", [RULES, BESIDE_A_TERM], ids=["mixed", "beside a computed attribute"])
@pytest.mark.parametrize("indexed_share", [0, 0.5, 1])
def test_layout_and_delta_agree_with_the_naive_matcher_after_a_compaction(rules, indexed_share):
    writer, reader = CatalogueWriter.in_memory(1 << 14), ExpressionReader()
    for handle, rule in enumerate(["gone = 1", *rules], start=1):
        writer.append(handle, str(handle), None, reader.normalised(rule))
    writer.remove(0, 1)  # so that all attributes get other numbers
    packed = pack_catalogue(writer.columns, writer.counts(), 1)
    catalogue, counts = CatalogueReader.over(packed), packed.counts
    engine = MatchEngine(catalogue)
    indexed = counts._replace(rows=int(indexed_share * counts.rows))
    engine.attach_layout(1, build_layout(catalogue, indexed, 1, None, 1))

    def match(events):
        batch = engine.read(*payload_from_dicts(events)[:2], counts)
        return list(map(sorted, rows_of_events(engine.match_batch(batch, 1, counts))))

    assert [match([event])[0] for event in EVENTS] == match(EVENTS) == expected(rules)


def test_stored_forms_agree_with_the_naive_matcher_and_fit_their_reservation():
    tests = []
    for form in map(ExpressionReader().normalised, RULES):
        writer, row = CatalogueWriter.in_memory(1 << 10), NewRow(1, "a", "b", form)
        writer.append_many([row])
        assert all(used <= room for used, room in zip(writer.counts(), capacity_needed(row), strict=True))
        tests.append(compile_form(CatalogueReader.of(writer).normal_form(0)))
    found = [[row for row, test in enumerate(tests) if test(one)] for one in map(flatten_event, EVENTS)]
    assert found == expected(RULES)
