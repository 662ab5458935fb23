"""The writer forgets only predicates that may be stored twice, and no rule changes its meaning by that."""

from collections import Counter
from random import Random

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.compiler.normalise import normalise
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter, NewRow, interning
from pubsub_cluster.shm.catalogue.draft import NewRows
from pubsub_cluster.shm.catalogue.merge import append_packed
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from tests.support.mixed_catalogue import mixed_events, mixed_rules, naive_matches

RULES = ["a = {n}", "a > {n}", "a >= 0", "a IN ({n}, -1)", "a != {n}", "t PREFIX 'x{n}'", "t CONTAINS 'x{n}'"]
RULES += ["t BETWEEN 'x{n}' AND 'x{n}'", "POINT(x, y) WITHIN 5 km OF ({n}, 1)", "ANY b{n} (c = {n})"]
RULES += ["ANY b (c = 'x{n}' AND d = 1)", "ANY b (c IN ({n}, -1, -2, -3, -4) AND d = 1)"]


@pytest.fixture(autouse=True)
def small_memory(monkeypatch):
    monkeypatch.setattr(interning, "FIRST_KEPT", 4)
    monkeypatch.setattr(interning, "RECENT_MAX", 8)


def test_only_ranges_and_few_numbers_repeat_also_after_a_restart_and_a_merge():
    random, writer, forms = Random(1), CatalogueWriter.in_memory(4_096), []
    for step in range(12):
        new = [normalise(parse_text(random.choice(RULES).format(n=random.randrange(8)))) for _ in range(50)]
        writer.append_many(NewRow(at + 1, str(at), None, form) for at, form in enumerate(new, len(forms)))
        forms += new
        if step % 3 == 2:
            packed, writer = (
                pack_catalogue(writer.columns, writer.counts(), 0),
                CatalogueWriter.in_memory(4_096),
            )
            writer.take_over(packed) if step % 2 else append_packed(writer, packed)
    reader = CatalogueReader.of(writer)
    assert [reader.normal_form(row) for row in range(len(forms))] == forms
    stored = Counter(map(reader.predicate, range(writer.counts().predicates)))
    repeated = [predicate for predicate, count in stored.items() if count > 1]
    assert all(map(interning._may_repeat, repeated))
    assert None in writer.predicates and len(stored) > 50


def test_a_restart_forgets_nothing_beyond_a_share_of_the_room(monkeypatch):
    monkeypatch.setattr(interning, "ROOM_SHARE", 1 << 15)  # 32 predicates
    writer = CatalogueWriter.in_memory(4_096)
    forms = [normalise(parse_text(f"a > {n}")) for n in range(100)] * 10
    for at, form in enumerate(forms):
        writer.append_many([NewRow(at + 1, str(at), None, form)])
    assert writer.counts().predicates == 100
    restarted = CatalogueWriter.in_memory(4_096)
    restarted.take_over(pack_catalogue(writer.columns, writer.counts(), 0))
    restarted.append_many(NewRow(at + 1, str(at), None, form) for at, form in enumerate(forms, len(forms)))
    assert 100 < restarted.counts().predicates <= 100 + 32


@pytest.mark.parametrize("hashed", [hash, lambda _: 0, lambda one: hash(one) % 3 << 16])
def test_ranges_are_stored_once_despite_equal_hashes_and_rollbacks(monkeypatch, hashed):
    monkeypatch.setattr(interning, "hash", hashed, raising=False)
    random, writer, forms = Random(3), CatalogueWriter.in_memory(4_096), []
    for _ in range(40):
        texts = [f"a BETWEEN 0 AND {random.randrange(1, 60)}.5" for _ in range(random.choice([1, 2, 9]))]
        new = [normalise(parse_text(text)) for text in texts]
        rows = [NewRow(at + 1, str(at), None, form) for at, form in enumerate(new, len(forms))]
        writer.append_ahead(NewRows(*zip(*rows, strict=True)))
        if random.random() < 0.3:
            writer.take_back()
        else:
            writer.show(len(new))
            forms += new
    assert list(map(CatalogueReader.of(writer).normal_form, range(len(forms)))) == forms
    assert writer.counts().predicates == len(set(forms))


@pytest.mark.long
def test_rules_with_repeated_predicates_match_as_the_naive_matcher():
    random, engine = Random(2), Engine()
    rules = {**mixed_rules(Random(1), "a-"), **mixed_rules(Random(1), "b-")}
    events = mixed_events(random, 40)
    for step in ("load", "rebuild", "edit"):
        if step == "rebuild":
            engine.rebuild()
        else:
            engine.subscribe_many([{"id": name, "expr": text} for name, text in rules.items()], replace=True)
        assert [sorted(engine.match(event)) for event in events] == naive_matches(rules, events), step
