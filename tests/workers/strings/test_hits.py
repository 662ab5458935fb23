"""Batches and events with more hits than fit at once."""

import random
import tracemalloc

import pytest

from pubsub_cluster import Engine, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.events import flatten_event
from pubsub_cluster.language.reference.naive import holds
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.workers.strings import attributes, hits

WORDS = ["red", "bike", "took", "10.1.2.3", "7 ms", "é"]
FORMS = [
    "t CONTAINS '{}'",
    "t LIKE '*{}*'",
    "t MATCHES '{}|code'",
    "t CONTAINS WORDS '{}'",
    "ANY ATTRIBUTE CONTAINS '{}'",
    "NOT u CONTAINS '{}' AND n > 1.8446744073709552e19",
    "t = `u` OR u SUFFIX '{}'",
]


def engine_of(rules, is_indexed, **options):
    engine = Engine(**options)
    engine.subscribe_many([{"id": str(at), "expr": rule} for at, rule in enumerate(rules)])
    if is_indexed:
        engine.rebuild()
    return engine


@pytest.mark.parametrize("is_indexed", [False, True])
@pytest.mark.parametrize("hits_max", [0, 40])
def test_parts_match_like_the_naive_matcher(monkeypatch, is_indexed, hits_max):
    monkeypatch.setattr(hits, "HITS_MAX", hits_max)
    monkeypatch.setattr(attributes, "_PAIRS_MIN", 1)
    draw = random.Random(hits_max)
    rules = [form.format(word) for form in FORMS for word in WORDS]

    def texts():
        return [" ".join(draw.sample(WORDS, draw.randint(1, 3))) for _ in range(draw.choice([0, 1, 1, 30]))]

    for numbers in [1], [2**64, 2**64 + 1]:
        events = [{"t": texts(), "u": texts(), "n": draw.choice(numbers)} for _ in range(25)]
        flat = [flatten_event(event, EMPTY_SCHEMA, Limits()) for event in events]
        expected = [
            {str(at) for at, rule in enumerate(rules) if holds(parse_text(rule), one, EMPTY_SCHEMA)}
            for one in flat
        ]
        engine = engine_of(rules, is_indexed)
        matches = engine.publish(events, ids=True)
        assert [set(matches.ids_of(at)) for at in range(25)] == expected
        assert [set(engine.match(event)) for event in events] == expected


def test_memory_does_not_grow_with_texts_times_patterns(monkeypatch):
    monkeypatch.setattr(hits, "HITS_MAX", 20_000)
    texts = [f"took {at % 50} ms" for at in range(20_000)]
    rules = [rf"t MATCHES '\d+ ms|code{at}x'" for at in range(300)]
    engine = engine_of(rules, True, limits=Limits(matches_per_batch_max=100_000))
    engine.match({"t": texts[:50]})
    tracemalloc.start()
    try:
        assert len(engine.match({"t": texts})) == 300
        with pytest.raises(LimitError, match="too many subscriptions"):
            engine.publish([{"t": text} for text in texts])
        assert tracemalloc.get_traced_memory()[1] < 24 << 20  # all hits would take 48 MB
    finally:
        tracemalloc.stop()
