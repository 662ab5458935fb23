"""Columns of pandas give the payload that lists with None give."""

import datetime
import importlib.util
from typing import Any

import numpy as np
import pytest

from pubsub_cluster.base.errors import CallerError, EventError
from pubsub_cluster.calls.encoding import payload_of
from pubsub_cluster.language.schema import Attribute, DomainKind, Schema
from pubsub_cluster.protocol.batch import decode_payload, event_values
from tests.support.batch_values import events_of

if importlib.util.find_spec("pandas") is None:
    pytest.skip("pandas is not needed, and not installed", allow_module_level=True)
import pandas as pd

HAS_ARROW = importlib.util.find_spec("pyarrow") is not None
WIDE = 2**62 + 1  # not exact as a double
EPOCH = pd.Timestamp("1970-01-01")


@pytest.mark.parametrize(
    ("values", "dtype"),
    [
        ([WIDE, None, -WIDE], "Int64"),
        ([7, None, 255], "UInt8"),
        ([2**63 - 1, None, 0], "UInt64"),
        ([1.5, None, np.inf], "Float64"),
        ([True, None, False], "boolean"),
        (["a", None, "é"], "string"),
        (["a", None, ""], "category"),
        (["a", None, "b"], "object"),
        ([1, None, "b"], "object"),
        ([None, None], "object"),
        ([None, None], "category"),
        ([None, None], "Int64"),
        ([], "Int64"),
        *[([WIDE, None], "int64[pyarrow]"), (["a", None], "string[pyarrow]")] * HAS_ARROW,
    ],
)
def test_gaps_are_missing_and_numbers_stay_exact(values: list[Any], dtype: str) -> None:
    series: Any = pd.Series(values, dtype=dtype)
    expected = events_of({"x": np.array(values, object)})
    assert not expected[1]
    for column in (series, series.array, series[::-1][::-1], pd.Index(series)):
        assert events_of({"x": column}) == expected
    assert events_of({"x": series.astype("category")})[:2] == expected[:2]


@pytest.mark.parametrize("missing", [pd.NA, pd.NaT, None])
def test_missing_markers_are_accepted_in_any_column(missing: Any) -> None:
    found = [{"x": ("a",)}, {}]
    objects = np.array(["a", missing], dtype=object)
    for column in (objects, pd.Series(["a", missing], dtype="object")):
        assert events_of({"x": column})[:2] == (found, set())
    assert events_of([{"x": "a"}, {"x": missing}])[:2] == (found, set())
    assert events_of([{"x": ["a", missing]}])[:2] == (found[:1], set())
    refused = payload_of([{"x": missing, "foreign": object()}]).refused[0]
    assert refused.fields["attribute"] == "foreign"


def test_nan_is_missing() -> None:
    objects: Any = pd.Series(["a", np.nan], dtype="object")
    assert events_of({"x": objects})[:2] == ([{"x": ("a",)}, {}], set())
    for column in (np.array([1.0, np.nan]), pd.Series([1.0, np.nan])):
        assert events_of({"x": column})[:2] == ([{"x": (1,)}, {}], set())


def test_undeclared_time_columns_are_text() -> None:
    second = EPOCH + datetime.timedelta(seconds=1)
    for zone in (None, "UTC", "Asia/Tokyo"):
        moment = second if zone is None else second.tz_localize("UTC").tz_convert(zone)
        for series in (pd.Series([moment, pd.NaT]), pd.Series([moment, pd.NaT]).astype("category")):
            text = "1970-01-01T00:00:01" + ("Z" if zone else "")
            assert events_of({"t": series}) == ([{"t": (text,)}, {}], set(), "columns")
    rows = payload_of([{"t": second.tz_localize("UTC")}, {"t": second}])
    raw = decode_payload(rows.header, rows.buffers, Schema((Attribute("t", DomainKind.TIMESTAMP),)))
    assert event_values(raw, 0) == event_values(raw, 1) == {"t": (1_000_000,)}


def test_dataframe_is_encoded_like_its_columns() -> None:
    columns = {"n": pd.Series([WIDE, None], dtype="Int64"), "s": pd.Series(["a", None], dtype="object")}
    frame = pd.DataFrame(columns).set_axis([7, 8])
    plain = {"n": [WIDE, None], "s": np.array(["a", None], object)}
    assert events_of(frame) == events_of(columns) == events_of(plain)
    assert events_of(frame[:0])[0] == events_of(pd.DataFrame())[0] == []
    for names in (["a", 1], [("a", "b"), "c"]):
        with pytest.raises(CallerError, match="not a string"):
            events_of(pd.DataFrame([[1, 2]], columns=pd.Index(names, dtype="object")))
    with pytest.raises(CallerError, match="have the same name"):
        events_of(pd.DataFrame([[1, 2]], columns=["a", "a"]))
    for other in (frame["n"], frame.index, pd.NA):
        with pytest.raises(EventError, match="unsupported batch type"):
            events_of(other)
    with pytest.raises(CallerError, match="not one-dimensional"):
        events_of({"a": frame})
    for value in (pd.NA, EPOCH, pd.NaT):
        assert not events_of({"a": value})[1]
    assert 0 in payload_of([{"many": [pd.NaT, EPOCH, pd.NA], "foreign": object()}]).refused


def test_named_index_levels_are_attributes() -> None:
    times = pd.date_range("2026-03-05", periods=3, tz="Asia/Tokyo")
    rows = pd.DataFrame({"n": [1, 2, 3], "shop": ["é", None, "b"], "at": times, "level": [9, 8, 7]})
    rows = rows.assign(kind=rows["shop"].astype("category"), gap=pd.array([WIDE, None, 0], "Int64"))
    for names in (*rows.columns, ["shop", "at", "gap"], list(rows.columns)):
        for part in (slice(None), slice(1, None), slice(None, None, -2), slice(0)):
            assert events_of(rows.set_index(names)[part])[:2] == events_of(rows[part])[:2]
    assert events_of(rows.set_index("shop", append=True)) == events_of(rows)


def test_a_column_hides_an_index_of_its_name() -> None:
    frame = pd.DataFrame({"n": [5]}, pd.MultiIndex.from_tuples([(1, 2, 3, 4)], names=["n", "m", "m", 0]))
    assert events_of(frame)[0] == [{"n": (5,), "m": (2,), "0": (4,)}]


def test_a_subclass_is_a_frame() -> None:
    class Readings(pd.DataFrame):
        pass

    assert events_of(Readings({"n": [1, 2]})) == ([{"n": (1,)}, {"n": (2,)}], set(), "columns")


@pytest.mark.skipif(not HAS_ARROW, reason="pandas then keeps Python strings")
def test_text_is_sent_from_its_arrow_buffers(monkeypatch: pytest.MonkeyPatch) -> None:
    texts = pd.Series(["a", None, "é"], dtype=pd.StringDtype("pyarrow", np.nan))
    frame = pd.DataFrame({"s": pd.concat([texts, texts])})[1:4]
    monkeypatch.setattr(type(texts.array), "to_numpy", None)
    assert events_of(frame) == ([{}, {"s": ("é",)}, {"s": ("a",)}], set(), "columns")
