"""A phrase in several attributes is one predicate, and every matcher reads all of its attributes."""

from random import Random

import pytest

from pubsub_cluster import search
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.language.reference.normal_form import compile_form
from pubsub_cluster.language.subscription import ExpressionReader
from pubsub_cluster.language.syntax.json_form import expression_from_any
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow, capacity_needed
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.statistics.bits import estimate_bits
from pubsub_cluster.tuner.statistics.selectivity import EventSample
from pubsub_cluster.workers.matching.engine import MatchEngine
from tests.support.matching_cases import rows_of_events
from tests.support.registries import new_registry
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


@pytest.mark.long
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


@pytest.mark.long
def test_stored_forms_agree_with_the_naive_matcher_and_fit_their_reservation():
    tests = []
    for form in map(ExpressionReader().normalised, RULES):
        writer, row = CatalogueWriter.in_memory(1 << 10), NewRow(1, "a", "b", form)
        writer.append_many([row])
        assert all(used <= room for used, room in zip(writer.counts(), capacity_needed(row), strict=True))
        tests.append(compile_form(CatalogueReader.of(writer).normal_form(0)))
    found = [[row for row, test in enumerate(tests) if test(one)] for one in map(flatten_event, EVENTS)]
    assert found == expected(RULES)


@pytest.mark.parametrize("fields", [["t"], list("abcdefghij")])
def test_a_search_of_a_set_fits_its_reservation(fields):
    registry = new_registry()
    item = {"expr": search(" ".join(map(str, range(99))), fields, "portuguese").written}
    registry.staging.subscribe(item, registry.staging.compile(item))
    reserved = registry.staging.reserved
    registry.apply(1)
    assert all(used <= room for used, room in zip(registry.catalogue.counts(), reserved, strict=True))


def test_a_build_reads_the_sample_of_each_attribute_once(monkeypatch):
    sample, read = EventSample(), []
    monkeypatch.setattr(sample, "texts", lambda name, texts=sample.texts: read.append(name) or texts(name))
    rules = [search("red", list(fields)).written for fields in ("a", "ab", "abc", "bc")]
    found = estimate_bits([ExpressionReader().normalised(rule).predicates[0] for rule in rules], sample)
    assert read == ["a", "b", "c"] and found.probability[0] < found.probability[1] < found.probability[2]
