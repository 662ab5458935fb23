"""Adding a rule never takes a match from another rule, whatever the columns hold. No JVM is started."""

import json
import math
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import pyarrow as pa
import pytest

pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster import Attribute, Engine, Schema
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.pipeline.matching.documents import without_members
from pubsub_cluster.pipeline.matching.events import documents_of, json_payload, table_events
from pubsub_cluster.pipeline.matching.footers import _described
from pubsub_cluster.pipeline.matching.job import needs_of
from pubsub_cluster.pipeline.matching.result_rows import ResultRows
from pubsub_cluster.pipeline.matching.task import MatchOptions, match_batches
from pubsub_cluster.pipeline.storage.shipping import Selection
from pubsub_cluster.protocol.batch import events_as_json, payload_from_dicts
from tests.pipeline.folders import write_folder

ROWS = ResultRows(
    pa.schema({"event_id": "int64", "handle": "int64", "id": "string", "reject": "string"}), ("handle", "id")
)
EVENTS, COLUMNS, RULES = 12, 4, 6
LONG = "x" * (DEFAULT_LIMITS.string_size_bytes_max + 1)
MOMENT = datetime(2026, 1, 2, tzinfo=UTC)
PAIR = pa.struct({"a": pa.string(), "b": pa.float64()})
# A type, its valid values, and values for which an engine refuses the event.
KINDS: list[tuple[pa.DataType, list[Any], list[Any]]] = [
    (pa.int64(), [1, 7], []),
    (pa.bool_(), [True, False], []),
    (pa.decimal128(30, 2), [Decimal(7), Decimal(2**70)], []),
    (pa.float64(), [1.5, 7.0, math.inf, math.nan], []),
    (pa.string(), ["sofa", "a bike"], [LONG, b"\xff"]),
    (pa.binary(), [], [b"\xff\x00"]),
    (pa.date32(), [date(2026, 1, 2)], []),
    (pa.timestamp("ms", "UTC"), [int(MOMENT.timestamp()) * 1_000], [2**63 - 1]),
    (pa.list_(pa.float64()), [[1.0, 7.0], [], [7.0, math.nan]], []),
    (PAIR, [{"a": "sofa", "b": 7.0}, {"a": "sofa", "b": math.nan}], [{"a": LONG, "b": 7.0}]),
    (pa.list_(PAIR), [[{"a": "sofa", "b": 1.0}]], [[{"a": LONG, "b": 1.0}, {"a": "sofa"}]]),
    (pa.map_(pa.string(), pa.string()), [[("a", "sofa")]], [[("a", "bike"), ("k" * 2_000, "x")]]),
]
ON_A_COLUMN = [
    "{0} > 5", "NOT {0} > 5", "{0} EXISTS", "NOT {0} EXISTS", "{0} CONTAINS 'sofa'", "{0}.a = 'sofa'",
    "{0} = `{1}`", "{0} + {1} > 2", "{0} > 5 OR {1} EXISTS", "{0} IS PRESENT", "{0}[1] = 7",
    "ANY {0} (a = 'sofa' AND b > 0)", "ALL {0} (@ > 0)", "{0} EXISTS AND ANY ATTRIBUTE CONTAINS 'sofa'",
    "{0} >= STRING '2026-'",
]  # fmt: skip
ON_ANY: list[Any] = [
    "ANY ATTRIBUTE CONTAINS '2026'",
    *({"dialect": "search", "filter": text} for text in ("sofa", "-bike", "sofa OR bike")),
]


class Outcome(NamedTuple):
    matches: set[tuple[int, str]]
    rejected_count: int


def run(root: Path, rules: dict[str, Any], table: pa.Table, schema: Schema = EMPTY_SCHEMA) -> Outcome:
    """Do what a job does with a table: choose the columns on the driver, and match them in a task."""
    items = [{"id": name, "expr": expr} for name, expr in rules.items()]
    generation = write_folder(root, items, schema, parts=min(2, len(items)))
    needs, columns = needs_of(generation, None), list(map(_described, table.schema))
    chosen = {one.name: table[one.name].combine_chunks() for one in columns if needs.keeps(one)}

    def read(_: Any, rejects: Any) -> Any:
        return table_events(chosen, pa.array(range(len(table))), None, 0, rejects)

    selection = Selection(str(root), generation.generation, 0, tuple(range(len(generation.parts))))
    options = MatchOptions(0, ROWS, optional=needs.optional(columns))
    rows = [row for batch in match_batches(iter(()), read, selection, options) for row in batch.to_pylist()]
    matches = [(row["event_id"], row["id"]) for row in rows if not row["reject"]]
    assert len(set(matches)) == len(matches)
    return Outcome(set(matches), sum(json.loads(row["reject"])["rows"] for row in rows if row["reject"]))


def column(kind: pa.DataType, values: list[Any]) -> pa.Array:
    if kind == pa.string():  # invalid UTF-8 cannot be given as text
        return pa.array(values, pa.binary()).view(kind)
    return pa.array(values, kind)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(12))
def test_a_rule_has_the_same_matches_alone_and_among_others(seed: int, tmp_path: Path) -> None:
    random = Random(seed)
    cells, invalid = {}, {}
    for name in (f"c{number}" for number in range(COLUMNS)):
        kind, good, bad = random.choice(KINDS)
        invalid[name] = {at for at in range(EVENTS) if bad and random.random() < 0.25}
        values = [random.choice(bad if at in invalid[name] else [*good, None]) for at in range(EVENTS)]
        cells[name] = column(kind, values)
    table, rules, named = pa.table(cells), {"any": random.choice(ON_ANY)}, {"any": []}
    for name in (f"r{number}" for number in range(RULES)):
        form, names = random.choice(ON_A_COLUMN), random.sample(list(cells), 2)
        rules[name], named[name] = form.format(*names), names[: 1 + ("{1}" in form)]

    together = run(tmp_path, rules, table)
    unreadable = {name: set().union(*(invalid[one] for one in named[name])) for name in rules}
    assert together.rejected_count == len(set().union(*unreadable.values()))
    for name, expr in rules.items():
        alone = run(tmp_path, {name: expr}, table)
        assert alone == ({one for one in together.matches if one[1] == name}, len(unreadable[name])), expr
        assert unreadable[name].isdisjoint(at for at, _ in alone.matches)

    engine = Engine()
    handles = {engine.subscribe(expr)["handle"]: name for name, expr in rules.items()}
    valid = sorted(set(range(EVENTS)).difference(*invalid.values()))
    found = zip(valid, engine.publish(table.take(pa.array(valid, pa.int64()))), strict=True)
    expected = {(at, handles[handle]) for at, some in found for handle in some}
    assert {one for one in together.matches if one[0] in valid} == expected


def test_a_search_finds_the_text_beside_an_invalid_value(tmp_path: Path) -> None:
    sellers = [{"a": "sofa", "b": math.nan}, {"a": LONG, "b": 1.0}]
    table = pa.table({"seller": pa.array(sellers, PAIR), "title": ["x", "sofa"], "digest": [b"\xff"] * 2})
    rules = {"sofa": {"dialect": "search", "filter": "sofa"}}
    assert run(tmp_path, rules, table) == ({(0, "sofa"), (1, "sofa")}, 0)


def test_a_search_with_fields_names_each_of_them(tmp_path: Path) -> None:
    table = pa.table({"text": ["x", "x", "x"], "title": ["sofa" + LONG, "sofa", "bed"]})
    rules = {"other": {"dialect": "search", "filter": {"text": "-sofa", "fields": ["text", "title"]}}}
    assert run(tmp_path, rules, table) == ({(2, "other")}, 1)


@pytest.mark.parametrize("closed", [False, True])
def test_an_invalid_value_in_a_declared_column_rejects_the_event_for_all(
    tmp_path: Path, closed: bool
) -> None:
    schema = Schema((Attribute("price", "integer"), Attribute("rating", "integer")), closed=closed)
    table = pa.table({"price": [80, 80], "rating": [4.0, 4.5]})
    assert run(tmp_path, {"cheap": "price < 100"}, table, schema) == ({(0, "cheap")}, 1)


@pytest.mark.parametrize("form", ["json", "msgpack"])
def test_dropping_removes_a_path_however_it_is_nested(form: str) -> None:
    events = [
        {"email": "x", "seller": {"email": "x", "name": "ann"}, "price": 0.1},
        {"seller.email": ["x"], "seller": [[{"email": {"a": "x"}}], None, 3], "other": {"email": "kept"}},
        {"seller": "ann", "n": 2**70},
    ]
    texts = pa.array(map(json.dumps, events))
    payload = json_payload(texts) if form == "json" else payload_from_dicts(events)
    header, buffers, _ = without_members(payload, {"email", "seller.email"})
    assert list(map(json.loads, events_as_json(header, buffers, range(3)))) == [
        {"seller": {"name": "ann"}, "price": 0.1},
        {"seller": [[{}], None, 3], "other": {"email": "kept"}},
        events[2],
    ]


def test_dropping_leaves_malformed_json_to_be_rejected() -> None:
    lines = ['{"email": 1', "", "7", '{"em\\u0061il": "x", "\\ud800": 1}']
    found = documents_of(without_members(json_payload(pa.array(lines)), {"email"}))
    assert found[:3] == [line.encode() for line in lines[:3]] and json.loads(found[3]) == {"\ufffd": 1}
