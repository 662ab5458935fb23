"""Highlighting announces its work on an event of any shape, so that a deadline can end it."""

import sys
import tracemalloc

import pytest

from pubsub_cluster.base.deadline import OutOfTime, Watch
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.reference.highlights import Document, marker_of
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.language.syntax.text_form import parse_text

COUNT = 6_000
WORDS = 'ANY ATTRIBUTE CONTAINS WORDS "a"'
CALLS_PER_S, CALLS_MAX = 20e6, 25_000


def nested(value, key, depth):
    return nested({key: value}, key, depth - 1) if depth else value


def highlights(rule, event, count_max=None):
    marker = marker_of(parse_text(rule), EMPTY_SCHEMA)
    return Document(event, EMPTY_SCHEMA, DEFAULT_LIMITS).highlights([marker], count_max)


class CallCounter(Watch):
    """Measures in calls, not in time, the most work between two steps beyond what the first announced."""

    count = most = 0

    def called(self, frame, kind, argument):
        self.count += kind.endswith("call")

    def step(self, name, worst_s):
        self.most, self.count = max(self.most, self.count), -worst_s * CALLS_PER_S


class Refusing(Watch):
    def step(self, name, worst_s):
        if worst_s > 2:
            raise OutOfTime(name)


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "event"),
    [
        (WORDS, {"t": ["a"] * COUNT}),
        (WORDS, {"t": [[]] * COUNT}),
        (WORDS, {f"k{at}": "a" for at in range(COUNT)}),
        ('t CONTAINS "z"', {"t": ["z", *["a"] * COUNT]}),
        ('ANY t (a = "a")', {"t": [{"a": "a"}] * COUNT}),
    ],
    ids=["texts", "lists", "keys", "contains", "objects"],
)
def test_no_long_work_is_unannounced(rule, event):
    counter = CallCounter()
    sys.setprofile(counter.called)
    try:
        with counter:
            highlights(rule, event, 10)
            counter.step("end", 0)
    finally:
        sys.setprofile(None)
    assert counter.most < CALLS_MAX


@pytest.mark.parametrize(
    ("rule", "event"),
    [
        (WORDS, nested(dict.fromkeys(map(str, range(2_000))), "k" * 1_000, 100)),
        ("ANY t (@ = 1)", {f"{at}{'.a' * 500}": 1 for at in range(1_000)}),
    ],
    ids=["long names", "dotted keys"],
)
def test_a_small_event_that_unfolds_is_refused_beforehand(rule, event):
    with Refusing(), pytest.raises(OutOfTime):
        highlights(rule, event)


def test_a_string_takes_little_memory_however_deep_it_is():
    event = nested(["a"] * COUNT, "k", 100)
    highlights(WORDS, {"k": "a"})  # the first call imports modules and builds tables
    tracemalloc.start()
    try:
        found = highlights(WORDS, event, 2)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert [one.path for one in found] == [("k",) * 100 + (at,) for at in range(2)]
    assert peak_bytes < 500 * COUNT  # about 300, less what Python's free lists hold; a path would add 800
