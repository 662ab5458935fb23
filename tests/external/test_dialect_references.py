"""The compiled engine against event-ruler and ActiveMQ's selector, on 100,000 random pairs each."""

import json
import subprocess
from itertools import product
from pathlib import Path
from random import Random

import pytest

from pubsub_cluster import Engine
from tests.external.downloads import jars
from tests.support.random_filters import random_document, random_pattern, random_properties, random_selector

pytestmark = [
    pytest.mark.external,
    pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning"),
]

LIBRARIES = ("software.amazon.event.ruler:event-ruler:2.0.1", "org.apache.activemq:activemq-client:6.1.7")
DRIVERS = {"eventbridge": "Ruler.java", "sql": "Selector.java"}
GROUPS, FILTERS, EVENTS = 20, 125, 40


def reference_answers(dialect, cases):
    """For each (filter, events), whether the library matches each event."""
    class_path = ":".join(f"{jars(each)}/*" for each in LIBRARIES)
    driver = Path(__file__).parent / "references" / DRIVERS[dialect]
    lines = "".join("\t".join([text, *map(json.dumps, events)]) + "\n" for text, events in cases)
    command = ["java", "-XX:TieredStopAtLevel=1", "-cp", class_path, driver]
    done = subprocess.run(command, input=lines, capture_output=True, encoding="utf-8", timeout=600)
    assert done.returncode == 0, done.stderr
    return [[digit == "1" for digit in line] for line in done.stdout.split()]


def our_answers(dialect, filters, events):
    engine = Engine()
    ids = [engine.subscribe(text, dialect=dialect)["id"] for text in filters]
    engine.rebuild()
    matches = engine.publish(events, ids=True, strict=True)
    matched = [set(matches.ids_of(at)) for at in range(len(events))]
    return [[name in each for each in matched] for name in ids]


def random_differences(dialect, draw_filter, draw_event):
    """The (filter, event, our answer) on which the library disagrees."""
    rng, cases, ours = Random(1), [], []
    for _ in range(GROUPS):
        filters, events = [draw_filter(rng) for _ in range(FILTERS)], [draw_event(rng) for _ in range(EVENTS)]
        cases += [(text, events) for text in filters]
        ours += our_answers(dialect, filters, events)
    assert 0.15 < sum(map(sum, ours)) / (GROUPS * FILTERS * EVENTS) < 0.85
    return [
        (text, event, mine)
        for (text, events), *answers in zip(cases, ours, reference_answers(dialect, cases), strict=True)
        for event, mine, theirs in zip(events, *answers, strict=True)
        if mine != theirs
    ]


def split_at_wildcards(node):
    """Patterns that together equal `node`, in which a wildcard is alone in its list."""
    if isinstance(node, list):
        return [[each] for each in node] if "wildcard" in str(node) else [node]
    options = [
        list(product(*map(split_at_wildcards, value))) if key == "$or" else split_at_wildcards(value)
        for key, value in node.items()
    ]
    return [dict(zip(node, values, strict=True)) for values in product(*options)]


def test_patterns_agree_with_event_ruler():
    # event-ruler can match a list of a wildcard and an equals-ignore-case although neither matches alone.
    differences = random_differences("eventbridge", random_pattern, random_document)
    assert [(text, event) for text, event, ours in differences if ours] == []
    parts = [
        (json.dumps(part), [event])
        for text, event, _ in differences
        for part in split_at_wildcards(json.loads(text))
    ]
    assert [True] not in reference_answers("eventbridge", parts), differences[:3]


def test_selectors_agree_with_activemq():
    assert random_differences("sql", random_selector, random_properties) == []


def test_documented_differences_from_activemq():
    cases = [
        ("a = b", [{}]),
        ("1 <> b", [{}]),
        ("a / 0 > 1", [{"a": 1}]),
        ("a + 1 < 0", [{"a": 2**31 - 1}]),
        ("a * -1 < 0", [{"a": 0.0}]),
        ("a + b = c", [{"a": "x", "b": "y", "c": "xy"}]),
    ]
    assert reference_answers("sql", cases) == [[True]] * len(cases)
    assert [our_answers("sql", [text], events) for text, events in cases] == [[[False]]] * len(cases)
