"""Cells with several readings: every matcher and form of batch agrees with the naive matcher."""

import io
import random

import msgspec
import orjson
import pyarrow as pa
import pytest

from pubsub_cluster import Engine
from pubsub_cluster.language.cells import CELL_EXTENSION, KIND_OF, KINDS, NUMBER, TEXT, Further, Row, line_of
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.json_form import expression_from_any, expression_to_json
from pubsub_cluster.language.syntax.written import confirm
from pubsub_cluster.protocol.batch import events_as_json
from pubsub_cluster.protocol.batch.from_arrow import arrow_table
from pubsub_cluster.protocol.batch.inputs import payload_of
from pubsub_cluster.readers import read_batches, read_events

NINE, TEN = {"a": "09", Further("a", NUMBER): 9}, {"b": 10, Further("b", TEXT): "10"}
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
    assert holds(rule, Row.of(NINE | TEN)) is expected


def members(name, cell, kind):
    """Return a cell that shows its reading of one kind, or else its text."""
    value = next(one for each in (kind, TEXT) for one in cell if KIND_OF[type(one)] == each)
    return {name: value} | {Further(name, KIND_OF[type(one)]): one for one in cell if one is not value}


def batches(chance):
    """Yield rows, lines and columns, with the events that they hold."""
    names = ("a", "b", "c.d")
    for _ in range(12):
        kinds = dict(zip(names, chance.choices(KINDS, k=3), strict=True))
        events = [{} for _ in range(12)]
        for name, kind in kinds.items():
            fitting = [cell for cell in CELLS if any(KIND_OF[type(one)] == kind for one in cell)]
            for event in chance.sample(events, 11):
                event |= members(name, chance.choice(fitting), kind)
        columns = dict.fromkeys(name for event in events for name in event)
        rows = list(map(Row.of, events))
        yield rows, arrow_table({name: pa.array([event.get(name) for event in events]) for name in columns})
        yield rows, rows
        yield rows, list(map(line_of, rows))
        yield (
            rows,
            {name: [event.get(name) for event in events] for name in columns}
            | {"nested": pa.array([[1]] * len(events))},
        )
        yield rows[:1], rows[:1]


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
    table = arrow_table({name: pa.array([value]) for name, value in (NINE | TEN).items()})
    for batch in ([Row.of(NINE | TEN)], [line_of(Row.of(NINE | TEN))], table):
        header, buffers, _ = payload_of(batch)
        assert events_as_json(header, buffers, [0]) == [b'{"a":"09","b":10}']


def test_copies_of_a_row_keep_the_readings_of_the_values_that_stay():
    row, rule = Row.of(NINE | TEN), "a = 9 AND b = '10'"
    for copy in (row.copy(), row | {"feed": "a"}, {"feed": "a"} | row, Row.of(NINE) | Row.of(TEN)):
        assert holds(rule, copy) and copy.items() >= {"a": "09", "b": 10}.items()
    assert not holds("a = 9", row | {"a": "x"}) and holds("b = '10'", row | {"a": "x"})


def test_a_cell_may_be_a_wide_integer():
    engine = Engine()
    engine.subscribe("a > 1e22 AND a PREFIX '100'", id="wide")
    assert engine.match(Row.of({"a": 10**23, Further("a", TEXT): str(10**23)})) == ["wide"]


@pytest.mark.parametrize(
    "content",
    [
        [],
        [3, 1, "1", None],
        [1, 1, None, None],
        [0, "1", "1", None],
        [0, 1, 1, None],
        [1, float("nan"), "1", None],
        7,
    ],
)
def test_a_malformed_cell_is_refused(content):
    engine = Engine()
    engine.subscribe("a = 1")
    cell = msgspec.msgpack.Ext(CELL_EXTENSION, msgspec.msgpack.encode(content))
    assert list(engine.publish([{"a": cell}, {"a": 1}, {"b": cell}], strict=False).refused) == [0, 2]


@pytest.mark.parametrize("name", ["\ufdd0price", "\ufdd1price", "\ufdd2price", "price (as number)"])
@pytest.mark.parametrize("row_count", [1, 20_000])
def test_no_name_stands_for_a_reading(name, row_count):
    engine, event = Engine(), {"price": "on request", name: 1}
    engine.subscribe("price < 10 OR price = TRUE OR price = '1'", id="forged")
    engine.subscribe({"attr": name, "op": "=", "value": 1}, id="own")
    text = (f"price,{name}\n" + "on request,1\n" * row_count + "07,2\n").encode()
    rows, tables = (read(io.BytesIO(text), format="csv") for read in (read_events, read_batches))
    for batch in ([event], orjson.dumps(event), pa.Table.from_pylist([event]), [next(rows)], next(tables)):
        assert engine.publish(batch, ids=True).ids_of(0) == ["own"]
        header, buffers, _ = payload_of(batch)
        assert orjson.loads(events_as_json(header, buffers, [0])[0]) == event
