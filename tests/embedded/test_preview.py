"""Previews, the sample behind them, and the same findings as hints in `explain`."""

import itertools
import json
import math
import random
from types import SimpleNamespace

import numpy as np
import pytest

from pubsub_cluster import Attribute, Engine, Schema
from pubsub_cluster.base import deadline
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.expression import Expression
from pubsub_cluster.language.form_set import EVENTS_AT_ONCE
from pubsub_cluster.language.reference.naive import compile_expression
from pubsub_cluster.preview import effects
from pubsub_cluster.preview.run import Candidate, preview_all
from pubsub_cluster.protocol.batch import payload_from_dicts, recent
from pubsub_cluster.protocol.batch.decode import flat_events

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
    engine, events = Engine(), [*({"a": n, "b": n % 2} for n in range(9)), {"a": "9 m"}, {"k" * 2_000: 1}]
    report = json.loads(json.dumps(engine.preview("a > 2 AND b = 1", events, examples=1).to_json()))
    assert (report["match_rate"], report["refused_count"], report["examples"]) == (0.3, 1, [events[3]])
    assert report["conditions"] == [{"text": "a > 2", "match_count": 6}, {"text": "b = 1", "match_count": 4}]
    assert report["attributes"]["a"] == {"number": 9, "string": 1}
    assert [each["code"] for each in report["warnings"]] == ["unread_text", "refused_events"]
    assert len(engine) == 0 and engine.preview("FALSE").match_rate is None


def test_an_unindexable_expression_costs_more() -> None:
    events = {"a": np.arange(200), "b": np.arange(200)}
    narrow, wide = (Engine().preview(text, events).cost_ns for text in ("a = 1", "NOT a = 1 OR NOT b = 1"))
    assert 0 < narrow < wide


def test_the_time_limit_is_reported() -> None:
    costly = " OR ".join(f"a > {n} AND b{n} = 1" for n in range(100))
    assert not Engine().preview("a = 1", iter(dict, None), time_limit_s=0).complete
    assert not Engine().preview(costly, [{"a": [1] * 90_000}]).complete


def test_a_group_of_events_that_runs_out_of_time_is_not_counted(monkeypatch: pytest.MonkeyPatch) -> None:
    steps = itertools.count()
    monkeypatch.setattr(
        deadline, "time", SimpleNamespace(monotonic=lambda: math.inf if next(steps) > 200 else 0)
    )
    preview = Engine().preview("a + 1 > 0 AND b = 1", [{"a": 1, "b": 1}] * 1_000)
    assert not preview.complete and 0 < preview.event_count == preview.match_count < 200
    assert {one["match_count"] for one in preview.conditions} == {preview.event_count}


def test_many_rules_get_the_counts_and_examples_of_the_naive_matcher() -> None:
    rng = random.Random(1)
    values = [0, 1, 1.5, True, False, "1", "x y", [1, 2], None]
    events = [{"n": n, "a": rng.choice(values), "b": rng.choice(values)} for n in range(150)]
    tests = ["= 1", "= TRUE", "= STRING '1'", "> 0", "!= 1", "IN (0, 2)", "CONTAINS WORDS 'y'", "+ n > 70"]
    joints = [" AND ", " OR ", " AND NOT "]
    texts = [f"a {rng.choice(tests)}{rng.choice(joints)}b {rng.choice(tests)}" for _ in range(60)]
    candidates = [Candidate(json.dumps(one).encode(), Schema(), Limits()) for one in texts]
    payloads = [payload_from_dicts(events[first : first + 7]) for first in range(0, len(events), 7)]
    flat = [event for one in payloads for event in flat_events(one, Schema(), Limits())]

    def matching(tree: Expression) -> set[int]:
        holds = compile_expression(tree)
        return {n for n, event in enumerate(flat) if holds(event)}

    for one, preview in zip(
        candidates, preview_all(candidates, payloads, Schema(), Limits(), 3, 60), strict=True
    ):
        assert preview.match_count == len(matching(one.tree))
        assert [event["n"] for event in preview.examples] == sorted(matching(one.tree))[:3]
        assert [each["match_count"] for each in preview.conditions] == [
            len(matching(x)) for x in one.operands
        ]
    versions = {str(n): ({"expr": texts[n]}, {"expr": texts[n + 1]}) for n in range(len(texts) - 1)}
    found, event_count = effects.effects(versions, payloads * 14, Schema(), Limits())
    assert event_count > EVENTS_AT_ONCE
    for n, (before, after) in enumerate(itertools.pairwise(matching(one.tree) for one in candidates)):
        assert found[str(n)] == {"gained": 14 * len(after - before), "lost": 14 * len(before - after)}


def test_equal_constants_of_different_types_get_their_own_findings() -> None:
    [warning] = Engine().preview("a = 1 OR a = TRUE", [{"a": 1}]).warnings
    assert "compared with the boolean" in str(warning)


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
