"""Lines as events and as subscriptions, without Spark: the same verdicts as the language's own."""

import json
import math
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

pa = pytest.importorskip("pyarrow", reason="the extra `spark` is not installed")
pytest.importorskip("pyspark", reason="the extra `spark` is not installed")

from pubsub_cluster.base.errors import EventError  # noqa: E402
from pubsub_cluster.base.limits import Limits  # noqa: E402
from pubsub_cluster.language.compiler.normalise import normalise  # noqa: E402
from pubsub_cluster.language.events import EventReader  # noqa: E402
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema  # noqa: E402
from pubsub_cluster.language.syntax.json_form import expression_from_json  # noqa: E402
from pubsub_cluster.language.syntax.text_form import parse_text  # noqa: E402
from pubsub_cluster.pipeline.io.frames import LINE  # noqa: E402
from pubsub_cluster.pipeline.prepare.lines import INEXACT, LineReader  # noqa: E402
from pubsub_cluster.pipeline.prepare.subscriptions import SubscriptionPreparer  # noqa: E402

SCHEMA = Schema(
    (
        Attribute("count", DomainKind.INTEGER),
        Attribute("price", DomainKind.FLOAT),
        Attribute("name", DomainKind.STRING, unique=True),
        Attribute("is_new", DomainKind.BOOLEAN),
        Attribute("seen", DomainKind.TIMESTAMP),
        Attribute("size", DomainKind.ENUMERATED, ("small", "large"), ordered=True),
        Attribute("kind", DomainKind.HIERARCHICAL, ("a/b", "c")),
    )
)
SCALARS = st.one_of(
    st.none(),
    st.booleans(),
    st.integers(-(2**64), 2**64),
    st.floats(allow_nan=False),
    st.text(max_size=8),
    st.sampled_from(
        ["small", "large", "a", "a/b", "c", "2013-01-01T00:00:00Z", "0000-02-29 23:59:60.5z", 2**53 + 1]
    ),
)
VALUES = st.one_of(SCALARS, st.lists(SCALARS, max_size=2))


def batch_of(lines: list[bytes]) -> Any:
    count = len(lines)
    return pa.RecordBatch.from_pydict(
        {
            LINE: pa.array(lines, pa.binary()),
            "line": pa.array(lines, pa.binary()),
            "__psc_file": pa.array(["/raw/a.ndjson"] * count, pa.string()),
            "__psc_block": pa.array([0] * count, pa.int64()),
            "__psc_index": pa.array(range(count), pa.int64()),
            "__psc_row": pa.array(range(1, count + 1), pa.int64()),
        }
    )


def verdict(name: str, value: Any) -> tuple[str | None, Any]:
    """Return the language's refusal reason for a value, or its canonical values."""
    try:
        flat = EventReader(SCHEMA).flatten({name: value})
    except EventError as error:
        return error.condition, None
    return None, flat.get(name, ())


@given(st.dictionaries(st.sampled_from(SCHEMA.names), VALUES))
def test_lines_are_validated_like_events(event: dict[str, Any]) -> None:
    if any(isinstance(value, float) and math.isinf(value) for value in _scalars(event)):
        return  # JSON cannot spell them
    values, problems = LineReader(SCHEMA).read(json.dumps(event).encode())
    reasons = {name: reason for name, reason, _ in problems}
    for name, value in event.items():
        reason, canonical = verdict(name, value)
        if reason is None:
            if name == "price" and any(float(one) != one for one in canonical):
                assert reasons[name].endswith(INEXACT)
            elif not problems:
                found = values.get(name)
                assert canonical == (() if found is None else verdict(name, found)[1])
            else:
                assert name not in reasons
        elif reason is not None and not isinstance(value, list):
            assert reasons[name] == reason
        else:
            assert name in reasons
    assert bool(values) <= (not problems)


def _scalars(event: dict[str, Any]) -> list[Any]:
    return [one for value in event.values() for one in (value if isinstance(value, list) else [value])]


def test_line_errors_have_a_reason_and_position() -> None:
    lines = [
        b'{"payload": {"n": 5}, "id": "x1", "other": [1, 2]}',
        b"",
        b'{"payload": {"n": "5"}, "size": "huge"}',
        b'{"name": ["a", "b"]}\r',
        b"[1]",
        b"{",
        b'{"payload": {"n": 1}, "count": 2}',
    ]
    reader = LineReader(SCHEMA, mapping={"payload.n": "count", "id": "event_id"}, id_name="event_id")
    table = reader.table(batch_of(lines)).to_pylist()
    assert [row["__psc_index"] for row in table] == [0, 2, 3, 4, 5, 6]
    assert (table[0]["count"], table[0]["event_id"], table[0]["__psc_problems"]) == ([5], ["x1"], [])
    found = [
        sorted((one["column"] or "", one["value"]) for one in row["__psc_problems"]) for row in table[1:]
    ]
    assert found[0] == [("count", "5"), ("size", "huge")]
    assert found[1] == [("name", '["a","b"]')]
    assert [len(each) for each in found[2:]] == [1, 1, 1]
    assert "not an object" in table[3]["__psc_problems"][0]["reason"]
    assert "not valid JSON" in table[4]["__psc_problems"][0]["reason"]
    assert "two fields" in table[5]["__psc_problems"][0]["reason"]
    assert all(row["count"] is None for row in table[1:])


def prepared(lines: list[bytes], **options: Any) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = SubscriptionPreparer(SCHEMA, **options).lines(batch_of(lines)).to_pylist()
    return found


def test_every_line_format_becomes_a_row_with_a_json_expression() -> None:
    atom = {"attr": "count", "op": "=", "value": 5}
    found = prepared(
        [
            b'{"id": "a", "expr": "count = 5", "owner": "ann", "metadata": {"x": [1]}, "valid_until": 9}',
            json.dumps(atom).encode(),
            b"\n",
            b'"count = 5"',
            b"count = 5\r\n",
        ],
        owner="bob",
    )
    assert [row["code"] for row in found] == [None] * 4
    assert [json.loads(row["expr"]) for row in found] == [atom] * 4
    assert [row["id"] for row in found] == ["a", "a.ndjson:2", "a.ndjson:4", "a.ndjson:5"]
    assert [row["owner"] for row in found] == ["ann", "bob", "bob", "bob"]
    assert (found[0]["valid_from"], found[0]["valid_until"], found[0]["metadata"]) == (None, 9, '{"x":[1]}')


@pytest.mark.parametrize(
    ("line", "code"),
    [
        (b'{"expr": ', "bad_expression"),
        (b"count = ", "bad_text"),
        (b"count = 'x'", "bad_domain"),
        (b'{"expr": "count = 5", "valid_from": 9, "valid_until": 9}', "bad_window"),
        (b'{"expr": "count = 5", "valid_from": "soon"}', "bad_window"),
        (b'{"expr": "count = 5", "metadata": 3}', "bad_expression"),
        (b'{"expr": "count = 5", "id": ""}', "bad_expression"),
        (b"name = 'aaaaaaaaa'", "limit"),
        (b"\xff", "bad_expression"),
    ],
)
def test_invalid_line_is_kept_with_its_error(line: bytes, code: str) -> None:
    good, bad = prepared([b"count = 5", line], limits=Limits(string_size_bytes_max=8))
    assert good["code"] is None
    assert (bad["code"], bad["__psc_row"], bad["__psc_file"]) == (code, 2, "/raw/a.ndjson")
    assert bad["error"] and bad["line"] == line.decode(errors="replace")
    assert bad["id"] is bad["expr"] is None


@given(st.integers(-5, 5), st.sampled_from(["=", "<", ">="]), st.booleans())
def test_normalised_expression_is_equivalent_to_its_text(number: int, operator: str, negated: bool) -> None:
    text = f"{'NOT ' if negated else ''}(count {operator} {number} OR name IN ['a', 'b'])"
    (row,) = prepared([text.encode()])
    again = expression_from_json(json.loads(row["expr"]))
    assert normalise(again, SCHEMA) == normalise(parse_text(text), SCHEMA)
    (twice,) = prepared([row["expr"].encode()])
    assert twice["expr"] == row["expr"]


def test_rows_of_a_table_are_read_like_lines() -> None:
    table = pa.RecordBatch.from_pylist(
        [
            {"expr": "count = 5", "id": "a", "valid_from": 1_000_000, "metadata": '{"x": 1}'},
            {"expr": '{"attr": "count", "op": "=", "value": 5}', "id": None},
            {"expr": None, "id": "c"},
            {"expr": '{"expr": "count = 5", "id": "d"}', "id": "d"},
            {"expr": "count = 5", "id": "e", "metadata": "{"},
            {"expr": '{"search cell":5}', "id": "f"},
        ],
        schema=pa.schema(
            [
                ("expr", pa.string()), ("id", pa.string()), ("valid_from", pa.int64()),
                ("metadata", pa.string()),
            ]
        ),
    )  # fmt: skip
    table = table.append_column("__psc_file", pa.array(["/raw/s.parquet"] * 6))
    table = table.append_column("__psc_row", pa.array(range(1, 7), pa.int64()))
    found = SubscriptionPreparer(SCHEMA).rows(table).to_pylist()
    assert [row["id"] for row in found] == ["a", "s.parquet:2", *[None] * 4]
    assert [row["code"] for row in found] == [None, None, *["bad_expression"] * 4]
    assert found[0]["valid_from"] == 1_000_000
    assert found[0]["metadata"] == '{"x":1}'


def test_a_line_needs_a_format_for_other_dates() -> None:
    line = json.dumps({"expr": "count = 5", "valid_until": "05.03.2031"}).encode()
    [row] = prepared([line], date_format="%d.%m.%Y")
    assert row["valid_until"] == datetime(2031, 3, 5, tzinfo=UTC).timestamp() * 10**6
    assert prepared([line])[0]["code"] == "bad_window"
