"""Previews, the sample behind them, and the same findings as hints in `explain`."""

from __future__ import annotations

import json

import numpy as np
import pytest

from pubsub_cluster import Attribute, Engine, Schema
from pubsub_cluster.protocol.batch import payload_from_dicts, recent

pytestmark = pytest.mark.usefixtures("interpreted")
EVENT = {
    "price": 120, "zip": "10115", "active": True, "user": {"age": 30}, "city": "Ko\u0308ln",
    "fee": float(np.float32(19.99)), "ip": "::ffff:10.0.0.1", "when": 1772704800,
}  # fmt: skip


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("pirce > 100", "Did you mean `price`"),
        ("age = 30", "Did you mean `user.age`"),
        ("price > STRING '100'", "holds the number 120"),
        ("zip = 10115", "holds the string"),
        ("active = 'true'", "holds the boolean"),
        ("ANY user (age = '30')", "`user.age` holds the number"),
        ("EXISTS user", "is an object"),
        ("city = 'K\u00f6ln'", "normalisation"),
        ("fee = 19.99", "32-bit"),
        ("when > '2026-01-01'", "Declare its unit"),
    ],
)
def test_the_cause_of_a_miss_is_named(text: str, hint: str) -> None:
    engine = Engine(Schema((Attribute("when", "timestamp"),)))
    preview = engine.preview(text, EVENT)
    assert preview.match_rate == 0 and hint in preview.warnings[-1].message
    assert hint in str(engine.explain(engine.subscribe(text).id, EVENT))


@pytest.mark.parametrize(
    "text",
    [
        "user IS PRESENT AND price > 0",
        "price * 2 > 200",
        "ip IN_NETWORK '::ffff:10.0.0.0/104'",
        "TRUE",
        "ANY ATTRIBUTE LIKE '1*'",
    ],
)
def test_sound_expressions_have_no_warnings(text: str) -> None:
    preview = Engine().preview(text, EVENT)
    assert (preview.examples, preview.warnings) == ([EVENT], ())


def test_report_summarises_the_preview() -> None:
    engine, events = Engine(), [*({"a": n, "b": n % 2} for n in range(9)), {"a": "9"}, {"a": np.nan}]
    report = json.loads(json.dumps(engine.preview("a > 2 AND b = 1", events, examples=1).to_json()))
    assert (report["match_rate"], report["refused_count"], report["examples"]) == (0.3, 1, [events[3]])
    assert report["conditions"] == [{"text": "a > 2", "match_count": 6}, {"text": "b = 1", "match_count": 4}]
    assert report["attributes"]["a"] == {"number": 9, "string": 1}
    assert [each["code"] for each in report["warnings"]] == ["mixed_types", "refused_events"]
    assert len(engine) == 0 and engine.preview("FALSE").match_rate is None


def test_an_unindexable_expression_costs_more() -> None:
    events = {"a": np.arange(200), "b": np.arange(200)}
    narrow, wide = (Engine().preview(text, events).cost_ns for text in ("a = 1", "NOT a = 1 OR NOT b = 1"))
    assert 0 < narrow < wide


def test_the_time_limit_is_reported() -> None:
    costly = " OR ".join(f"a > {n} AND b{n} = 1" for n in range(100))
    assert not Engine().preview("a = 1", iter(dict, None), time_limit_s=0).complete
    assert not Engine().preview(costly, [{"a": [1] * 90_000}]).complete


@pytest.mark.parametrize("as_columns", [False, True])
def test_the_sample_covers_sorted_and_periodic_batches(as_columns: bool) -> None:
    engine, columns = Engine(), {"n": np.arange(4_000), "s": ["x", None] * 2_000}
    engine.publish(columns if as_columns else [{"n": n, "s": s} for n, s in enumerate(columns["s"])])
    preview = engine.preview("n >= 2000 AND s = 'x'")
    assert preview.event_count == 1_000 and 0.2 < preview.match_rate < 0.3


def test_the_sample_is_bounded_and_recent() -> None:
    sample = recent.RecentEvents()
    for letter in "abcdez":
        sample.add(*payload_from_dicts([{"s": letter * 100_000}] * 20)[:2])
    kept = sample.encoded()
    assert len(kept) < recent.SAMPLE_BYTES_MAX and b"zzzz" in kept and b"aaaa" not in kept
