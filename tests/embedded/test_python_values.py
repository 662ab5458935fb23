"""The same data gives the same answer in every input form."""

import dataclasses
import enum
import io
from collections import namedtuple
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any
from uuid import UUID

import msgspec
import numpy as np
import pytest

from pubsub_cluster import (
    Attribute,
    CallerError,
    Engine,
    EventError,
    EventValueWarning,
    Limits,
    Schema,
    WindowError,
    attr,
)

pd, pl, pa, pydantic = map(pytest.importorskip, ("pandas", "polars", "pyarrow", "pydantic"))
TEN = datetime(2026, 3, 5, 10, tzinfo=UTC)
SECONDS, HOUR = int(TEN.timestamp()), timedelta(hours=1)
Colour = enum.Enum("Colour", {"RED": "red", "BLUE": "blue"})
Model = pydantic.create_model("Model", v=(Any, None))
Record, Row = dataclasses.make_dataclass("Record", ["v"]), namedtuple("Row", "v")


def forms(values: list[Any]) -> dict[str, Any]:
    events = [{"v": value} for value in values]
    frame = pd.DataFrame(events)
    found = {kind.__name__: [kind(**event) for event in events] for kind in (dict, Model, Record, Row)}
    found |= {
        "iterator": iter(events),
        "columns": {"v": values, "n": np.arange(len(values))},
        "pandas": frame,
        "tuples": frame.itertuples(),
    }
    found["with lists"] = frame.assign(tags=[["a"]] * len(values))
    if not isinstance(values[0], enum.Enum):
        found |= {"arrow": pa.table({"v": values}), "polars": pl.DataFrame({"v": values})}
        found["series"] = found["polars"].to_dict()
    if getattr(values[0], "tzinfo", None) in (None, UTC):
        found["json"] = list(map(msgspec.json.Encoder(decimal_format="number").encode, events))
    return found


def assert_first_matches(engine: Engine, values: list[Any]) -> None:
    for name, batch in forms([*values, None]).items():
        assert engine.publish(batch, strict=True).counts.tolist() == [len(engine), 0, 0], name
    for event in ({"v": values[0]}, Model(v=values[0]), pd.Series({"v": values[0], "gap": np.nan})):
        assert len(engine.match(event)) == engine.publish(event).match_count == len(engine)


@pytest.mark.parametrize(
    "values",
    [
        [120, 80],
        [TEN, TEN - HOUR],
        [TEN.replace(microsecond=500), TEN - HOUR],
        [each.astimezone(timezone(2 * HOUR)) for each in (TEN, TEN - HOUR)],
        [datetime(2026, 3, 5), datetime(2026, 3, 4)],
        [date(2026, 3, 5), date(2026, 1, 1)],
        [2 * HOUR, HOUR],
        [Decimal("19.99"), Decimal("19.98")],
        [UUID(int=2), UUID(int=1)],
        [Colour.RED, Colour.BLUE],
    ],
    ids=lambda values: str(values[0]),
)
def test_values_equal_their_constants(values: list[Any]) -> None:
    engine, v = Engine(), attr("v")
    for condition in (v == values[0], v != values[1], v >= values[0], v > values[1], v.is_in(values[:1])):
        engine.subscribe(condition.expression)  # which confirms an order on text
    assert_first_matches(engine, values)


@pytest.mark.parametrize(
    ("unit", "zone", "values"),
    [
        ("s", None, [SECONDS, SECONDS + 1]),
        ("s", None, [float(SECONDS), SECONDS + 0.25]),
        ("ms", None, [SECONDS * 1_000, SECONDS]),
        ("ns", None, [SECONDS * 10**9, 0]),
        ("s", "Europe/Berlin", [TEN, TEN + HOUR]),
        ("s", "Europe/Berlin", [datetime(2026, 3, 5, 11), datetime(2026, 3, 5, 10)]),
        (None, None, [datetime(2026, 3, 5, 10), datetime(2026, 3, 5, 11)]),
        (None, "-10:00", [date(2026, 3, 5), date(2026, 3, 6)]),
        (None, "Asia/Tokyo", ["2026-03-05T10:00:00+0000", "2026-03-05"]),
        (None, None, ["2026-03-05 12:00:00+02", "2026-03-05 12:00"]),
    ],
)
def test_timestamps_use_the_declared_unit_and_zone(
    unit: str | None, zone: str | None, values: list[Any]
) -> None:
    schema = Schema((Attribute("v", "timestamp", unit=unit, zone=zone),))
    engine = Engine(Schema.from_json(schema.to_json()))
    engine.subscribe("v = '2026-03-05T10:00:00Z'")
    engine.subscribe(attr("v") == values[0])
    assert_first_matches(engine, values)


def test_scaling_a_timestamp_cannot_overflow() -> None:
    engine = Engine(Schema((Attribute("v", "timestamp", unit="s"),)))
    for name, batch in forms([2**62, 1, -(2**62)]).items():
        assert sorted(engine.publish(batch, strict=False).refused) == [0, 2], name


@pytest.mark.parametrize(
    "wrong", [{"unit": "h"}, {"zone": "Mars"}, {"zone": "../x"}, {"zone": 1}, {"unit": []}]
)
def test_a_wrong_unit_or_zone_is_named(wrong: dict[str, Any]) -> None:
    with pytest.raises(CallerError, match=f"unknown `{next(iter(wrong))}`"):
        Attribute("v", "timestamp", **wrong)


def test_unused_gaps_and_times_do_not_refuse_an_event() -> None:
    engine = Engine()
    engine.subscribe("price > 100")
    assert engine.publish(pd.read_csv(io.StringIO("price,x\n120,\n130,1"))).match_count == 2
    times = (TEN, pd.Timestamp("2026-03-05"), np.datetime64(1, "ns"), pd.Timedelta(HOUR))
    assert engine.publish([{"price": 120, "ts": ts} for ts in times]).match_count == 4


@pytest.mark.parametrize("other", [1, [1, 2], Decimal(1)])
def test_an_undeclared_time_column_is_text(other: Any) -> None:
    engine, frame = Engine(), pd.DataFrame({"ts": [TEN, TEN + HOUR, None], "a": [other] * 3})
    for constant in ("'2026-03-05T10:00:00Z'", "'2026-03-05 11:00+01:00'"):
        for text, counts in {
            f"NOT ANY ts (@ = {constant})": [0, 1, 1],
            f"ts = {constant}": [1, 0, 0],
            f"ts != {constant}": [0, 1, 0],
            f"ts > {constant} OR ts IS NULL": [0, 1, 1],
        }.items():
            engine.subscribe(text, id="x")
            assert engine.publish(frame).counts.tolist() == counts, text
            assert engine.preview(text).match_rate == sum(counts) / 3
            engine.unsubscribe("x")
    assert "declare a time column" in engine.preview("ts - 5 > 0", frame).warnings[0].message


@pytest.mark.parametrize("domain", ["integer", "timestamp"])
def test_a_declared_time_column_beside_lists_is_microseconds(domain: Any) -> None:
    engine = Engine(Schema((Attribute("ts", domain),)))
    engine.subscribe(f"ts / 1000000 = {SECONDS}")
    assert engine.publish(pd.DataFrame({"ts": [TEN], "a": [[1]]}), strict=True).match_count == 1


@pytest.mark.filterwarnings("error::pubsub_cluster.EventValueWarning")
def test_seconds_on_a_timestamp_without_a_unit_warn_once() -> None:
    schema = Schema((Attribute("v", "timestamp"),))
    for call, batch in [
        (Engine.match, {"v": SECONDS}),
        (Engine.publish, [{"v": None}, {"v": SECONDS * 1_000}]),
    ]:
        engine = Engine(schema)
        with pytest.warns(EventValueWarning, match="`v` is .* 1970"):
            call(engine, batch)
        call(engine, batch)
    for value in (SECONDS * 10**6, "1970-02-01", 0):
        Engine(schema).match({"v": value})


@pytest.mark.parametrize("limits", [Limits(events_per_batch_max=7), Limits(batch_size_bytes_max=100)])
def test_frames_and_iterators_are_split(limits: Limits) -> None:
    engine = Engine(schema=Schema((Attribute("v", "integer"),)), limits=limits)
    values = [*map(float, range(49)), 0.5]
    engine.subscribe("v >= 20", id="x")
    for batch in (pa.table({"v": values}), ({"v": value} for value in values)):
        found = engine.publish(batch, ids=True, strict=False)
        assert [found.ids_of(n) for n in range(50)] == [["x"] * (20 <= n < 49) for n in range(50)]
        assert found.refused[49].fields["event_index"] == 49
    assert len(engine.publish(iter([]))) == 0


@pytest.mark.parametrize(
    "end", [datetime(2100, 1, 1, tzinfo=UTC), date(2100, 1, 1), "2100-01-01T01:00+01:00"]
)
def test_validity_window_accepts_time_objects(end: Any) -> None:
    engine = Engine()
    engine.subscribe("v = 1", id="a", valid_until=end)
    engine.subscribe_many([{"id": "b", "expr": "v = 1", "valid_until": end}, {"id": "c", "expr": "v = 1"}])
    engine.update("c", "v = 1", valid_until=end)
    assert {engine.describe(id)["valid_until"] for id in "abc"} == {4_102_444_800 * 10**6}
    with pytest.raises(WindowError, match="no time zone"):
        engine.subscribe("v = 1", valid_until=datetime(2100, 1, 1))


def test_a_dict_is_one_event_unless_it_could_be_columns() -> None:
    engine = Engine()
    engine.subscribe("Records.v = 1 OR to = 'bob'")
    for records in ([{"v": 1}], (Record(1), Row(2)), [None, [{"v": 1}]]):
        assert engine.publish({"Records": records}).counts.tolist() == [1]
    assert engine.publish({"to": ["ann", "bob"], "cc": ["eva"]}).counts.tolist() == [1]
    for columns in ({"to": ["ann", "bob"], "at": (TEN, None)}, {"to": []}, {}):
        with pytest.raises(EventError, match="one event or columns"):
            engine.publish(columns)
