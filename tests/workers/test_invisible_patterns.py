"""A slow batch is spared exactly the patterns that no visible row of its tenant has."""

from collections import Counter
from random import Random
from types import SimpleNamespace

import numpy as np
import pytest

from pubsub_cluster.language.predicate import PredicateKind
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.workers.strings import search
from pubsub_cluster.workers.strings.relevance import PatternUse, skipped
from pubsub_cluster.workers.tasks import TaskMatcher
from tests.support.tenant_rules import Rules


def test_a_fork_skips_the_patterns_of_a_held_set(monkeypatch):
    monkeypatch.setattr(search, "compile_encoded", lambda one, **_: pytest.fail(f"{one} is tested"))
    held = [("shop", r"t MATCHES '(a|b)+\\b.*[0-9]{2}$'")] * 20
    rules = Rules([("logs", "t CONTAINS 'a'"), *held], 0)
    rules.counts = rules.counts_after[0]
    worker = SimpleNamespace(
        engine=rules.engine,
        _has_layouts=True,
        catalogues=SimpleNamespace(of=lambda _: SimpleNamespace(reader=rules.engine._catalogue)),
        own_rows=lambda _: np.ones(1, np.bool_),
    )
    task = SimpleNamespace(generation=0, counts=rules.counts)
    token = skipped.set(TaskMatcher.patterns(worker, task).is_unused)
    try:
        assert rules.match(["logs"] * 2, [{"t": "ab 12"}] * 2, "columns") == [[0], [0]]
    finally:
        skipped.reset(token)


@pytest.mark.parametrize("seed", range(10))
def test_a_pattern_is_unused_if_no_selected_row_has_it(seed):
    draw = Random(seed)

    def condition():  # the same few texts, so that many differ only in attribute, operator or case
        operator, text = draw.choice(["MATCHES", "LIKE", "CONTAINS"]), draw.choice(["a.*b?c", "é?.*b", "x?y"])
        written = f"{draw.choice('st')} {operator} '{text}'{draw.choice(['', ' IGNORE CASE'])}"
        return draw.choice(["", "NOT "]) + written

    texts = [draw.choice([" AND ", " OR "]).join(condition() for _ in range(3)) for _ in range(20)]
    rules = Rules([("default", text) for text in texts], 0, clauses_max=draw.choice([1, 64]))
    catalogue, chosen = rules.engine._catalogue, np.array([draw.random() < 0.3 for _ in texts])
    of_rows = [set(catalogue.normal_form(row).predicates) for row in range(len(texts))]
    used = set().union(*(of_rows[row] for row in np.flatnonzero(chosen)))
    stored, use = set().union(*of_rows), PatternUse(catalogue, rules.counts, lambda: chosen)
    patterns = {one for one in stored if one.text_operator in ("matches", "like")}
    assert set(filter(use.is_unused, stored)) == patterns - used != set()
    for pattern in patterns:
        assert use.rows_with(pattern.__eq__) == [r for r in np.flatnonzero(chosen) if pattern in of_rows[r]]


def test_a_pattern_that_is_stored_twice_is_used_if_one_copy_is(monkeypatch):
    rules = Rules([("default", f"{name} MATCHES 'a.*b?c'") for name in "st"], 0)
    pattern = rules.engine._catalogue.predicate(0)
    monkeypatch.setattr(CatalogueReader, "predicate", lambda *_: pattern)
    use = PatternUse(rules.engine._catalogue, rules.counts, lambda: np.array([False, True]))
    assert not use.is_unused(pattern)


def test_a_batch_without_patterns_does_not_read_all_rows():
    rules = Rules([("default", "t CONTAINS 'a'"), ("default", "t MATCHES 'a.*b?c'")], 0)
    (predicate,) = rules.engine._catalogue.normal_form(0).predicates
    use = PatternUse(rules.engine._catalogue, rules.counts, lambda: pytest.fail("all rows are read"))
    assert predicate.kind is PredicateKind.TEXT
    assert not use.is_unused(predicate)


@pytest.mark.parametrize("built_count", [0, 40])
def test_a_fork_decodes_a_predicate_only_a_few_times(monkeypatch, built_count):
    names = [f"field{number}" for number in range(40)]
    rules = Rules([("default", f"{name} MATCHES 'a.*b?c'") for name in names], built_count)
    use = PatternUse(rules.engine._catalogue, rules.counts, lambda: np.arange(40) == 0)
    decoded, decode = Counter(), CatalogueReader.predicate
    monkeypatch.setattr(CatalogueReader, "predicate", lambda one, at: decoded.update([at]) or decode(one, at))
    token = skipped.set(use.is_unused)
    try:
        found = rules.match(["default"] * 10, [dict.fromkeys(names, f"a{at}c") for at in range(10)])
    finally:
        skipped.reset(token)
    assert all(0 in rows for rows in found)
    assert 0 < max(decoded.values()) <= 4
