"""Cells with several readings: every matcher and form of batch agrees with the naive matcher."""

import random

import orjson
import pyarrow as pa
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.cells import MARK_OF, MARKS, NUMBER_MARK, TEXT_MARK, Row
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.written import confirm
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.protocol.batch.inputs import payload_of

NINE, TEN = {"a": "09", NUMBER_MARK + "a": 9}, {"b": 10, TEXT_MARK + "b": "10"}
CELLS = [(9, "09"), (9, "9"), (10, "10"), (1.1, "1.10"), (1, "1", True), ("f", False), ("true", True), ("x",)]
RULES = [
    *(f"a {sign} {other}" for sign in ("=", "!=", "<", ">=") for other in (9, "b", "b + 0", "NUMBER(b)")),
    *("a = '09'", "a != '09'", "a NOT IN (9, 10)", "a NOT IN ('09', 'x')", "a IN (10, 'x')", "a PREFIX '1'"),
    *("a = TRUE", "a != TRUE", "NOT a = 9", "a * 2 > 18", "NUMBER(a) * 2 = 18", "a MATCHES '^0'", "a[0] = 9"),
    *("a[1] = '09'", "ALL a (@ >= 9)", "ANY a (NOT @ = '09')", "ANY a (@ = '09' AND @ > 5)", "a[0] = b"),
    *(
        "a = '9' OR b - a = 1",
        "a = b IGNORE CASE",
        "ANY ATTRIBUTE SUFFIX '10'",
        "c.d = '09' AND c.d + 1 = 10",
    ),
    *("POINT(a, b) WITHIN 1 km OF (9, 10)", "a = 9 AND b = '10'", "a = b IGNORE ACCENTS", "EXISTS a"),
]


def holds(rule, event):
    naive = NaiveMatcher()
    naive.subscribe("s", expression_from_any(rule))
    return bool(naive.match(event))


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ("a >= 9 AND a = '09' AND b = '10' AND b PREFIX '1'", True),
        ("a != 9 OR a != '09' OR a NOT IN (9, 8) OR a NOT IN ('09') OR a = '9'", False),
        ("a + 1 = b AND NUMBER(a) * 2 = 18 AND ALL a (@ > 5)", True),
        ("a < b", True),
        ("a > b OR a[1] = 9 OR a[1] = '09' OR ANY a (NOT @ = 9)", False),
    ],
)
def test_a_cell_is_one_value_with_several_readings(rule, expected):
    assert holds(rule, NINE | TEN) is expected


def members(name, cell, mark):
    """Return a cell that shows its reading of one kind, or else its text."""
    value = next(one for each in (mark, TEXT_MARK) for one in cell if MARK_OF[type(one)] == each)
    return {name: value} | {MARK_OF[type(one)] + name: one for one in cell if one is not value}


def batches(chance):
    """Yield rows in any order of members, and columns, with the events that they hold."""
    names = ("a", "b", "c.d")
    for _ in range(12):
        marks = dict(zip(names, chance.choices(MARKS, k=3), strict=True))
        events = [{} for _ in range(12)]
        for name, mark in marks.items():
            fitting = [cell for cell in CELLS if any(MARK_OF[type(one)] == mark for one in cell)]
            for event in chance.sample(events, 11):
                event |= members(name, chance.choice(fitting), mark)
        columns = dict.fromkeys(name for event in events for name in event)
        yield events, pa.table({name: [event.get(name) for event in events] for name in columns})
        yield events, events
        yield events, b"\n".join(map(orjson.dumps, events))
        yield events, [dict(chance.sample(list(event.items()), len(event))) for event in events]
        yield events[:1], events[:1]


@pytest.mark.parametrize("is_indexed", [False, True])
def test_the_kernels_agree_with_the_naive_matcher(is_indexed):
    engine, naive = Engine(), NaiveMatcher()
    for rule in RULES:
        engine.subscribe(confirm(expression_to_json(expression_from_any(rule)), False), id=rule)
        naive.subscribe(rule, expression_from_any(rule))
    if is_indexed:
        engine.rebuild()
    for events, batch in batches(random.Random(67)):
        found = engine.publish(batch, ids=True)
        for at, event in enumerate(events):
            assert found.ids_of(at) == naive.match(event), (type(batch), event)


def test_an_event_shows_one_value():
    event = NINE | TEN
    for batch in ([event], orjson.dumps(event), pa.Table.from_pylist([event])):
        header, buffers, _ = payload_of(batch)
        assert events_as_json(header, buffers, [0]) == [b'{"a":"09","b":10}']


def test_a_changed_value_of_a_row_loses_its_readings():
    row = Row.of(NINE | TEN)
    row["a"] = "x"
    assert row == {"a": "x", "b": 10} and row.with_readings() == {"a": "x"} | TEN
