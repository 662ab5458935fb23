"""The single-event path against the naive matcher: layout, delta, removals, windows and order."""

import random
from typing import Any

import msgspec
import orjson
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pubsub_cluster import Engine
from pubsub_cluster.base.errors import EventError, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.workers.delta import pairs
from pubsub_cluster.workers.kernels.matching.visible import ORDERED_MAX
from pubsub_cluster.workers.matching import layout_index
from tests.support import computed
from tests.support.scale import scaled
from tests.support.strategies import cases


@settings(max_examples=scaled(40))
@given(case=cases(), indexed=st.integers(0, 7))
def test_single_event_path_agrees_with_the_naive_matcher(case: Any, indexed: int) -> None:
    engine, naive = Engine(case.schema), NaiveMatcher(case.schema)
    for number, expression in enumerate(case.expressions):
        if number == indexed % len(case.expressions):
            engine.rebuild()
        engine.subscribe(expression, id=str(number))
        naive.subscribe(str(number), expression)
    assert list(map(engine.match, case.events)) == list(map(naive.match, case.events))


@pytest.mark.long
@pytest.mark.parametrize("third", ["b < {}", 't CONTAINS "{}"'])
def test_changes_between_events_and_batches_are_seen(third: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Every buffer has to grow, and updates make the order of handles differ from that of rows."""
    monkeypatch.setattr(layout_index, "ROWS_MIN", 2)
    monkeypatch.setattr(pairs, "PAIRS_MIN", 16)
    rng, engine, naive = random.Random(3), Engine(injected_clock=True), NaiveMatcher()
    live, sizes = [], set()
    for now in range(240):
        if now % 100 == 0:
            engine.rebuild()
        rule = rng.choice(["a = {}", "a = {0} OR b = {0}", third, "NOT (a = {})"]).format(rng.randrange(4))
        if now % 7 == 6:
            name = live.pop(rng.randrange(len(live)))
            engine.unsubscribe(name)
            naive.unsubscribe(name)
        elif now % 7 == 3:
            engine.update(name := rng.choice(live), rule)
            naive.update(name, parse_text(rule))
        else:
            window = {"valid_from": now + 2, "valid_until": now + 9} if now % 5 == 0 else {}
            live.append(name := str(now))
            engine.subscribe(rule, id=name, **window)
            naive.subscribe(name, parse_text(rule), **window)
        event = {"a": rng.choice([0, 1, 2, [1, 3], list(range(2 * now))]), "b": now % 4, "t": str(now)}
        expected = naive.match(event, now)
        assert engine.match(orjson.dumps(event) if now % 2 else event, at=now) == expected
        if now % 11 == 0:
            assert engine.publish([{}, event], at=now, ids=True).ids_of(1) == expected
        sizes.add(len(expected))
    assert min(sizes) < ORDERED_MAX < max(sizes)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_checks_of_single_events_agree_with_the_naive_matcher(seed: int) -> None:
    """New shapes and attributes arrive between the events."""
    rng, engine, naive = random.Random(seed), Engine(), NaiveMatcher()
    for number in range(80):
        rule = computed.expression(rng)
        engine.subscribe(parse_text(rule), id=str(number))
        naive.subscribe(str(number), parse_text(rule))
        if number % 50 == 0:
            engine.rebuild()
        event = computed.event(rng, is_odd=number % 2)
        assert engine.match(msgspec.json.encode(event)) == naive.match(event)


def test_texts_of_single_events_agree_with_the_naive_matcher() -> None:
    """Some events have more texts, and set more bits, than the reused buffers hold."""
    rng, engine, naive = random.Random(6), Engine(), NaiveMatcher()
    forms = ['t CONTAINS "w{}"', 't LIKE "*{}*w*"', 'u CONTAINS WORDS "w{}"', 't MATCHES "{}$"']
    rules = [forms[number % 4].format(number // 4) for number in range(480)]
    for number, rule in enumerate([*rules, 'ANY ATTRIBUTE SUFFIX "7"']):
        engine.subscribe(rule, id=str(number))
        naive.subscribe(str(number), parse_text(rule))
    engine.rebuild()
    for count in [1, 0, 2, 100, 1, 70, 0, 3]:
        texts = [f"w{rng.randrange(120)} w{rng.randrange(120)}" for _ in range(count)]
        event = {"t": texts, "u": texts[:2], f"new{count}": "7" if count % 2 else 7}
        assert engine.match(event) == naive.match(event)


def test_no_state_leaks_from_one_event_to_the_next() -> None:
    engine = Engine()
    engine.subscribe('t CONTAINS "x"', id="text")
    engine.subscribe("a < b", id="less")
    engine.rebuild()
    assert engine.match({"t": "x"}) == ["text"]
    assert engine.match({"a": 1, "b": 2, "t": "xy"}) == ["text", "less"]
    assert engine.match({"a": 2, "b": 1, "new": 1}) == []
    engine.subscribe("new > 0", id="new")
    assert engine.match({"new": 1}) == engine.match(b'{"new": 18446744073709551617}') == ["new"]
    assert engine.match({}) == []


def test_errors_leave_the_engine_usable() -> None:
    engine = Engine(limits=Limits(matches_per_batch_max=2, batch_size_bytes_max=1_000))
    engine.subscribe("a > 0", id="low")
    engine.subscribe("a > 1", id="middle")
    engine.rebuild()
    engine.subscribe("a > 2", id="high")
    for event, error in (({"a": 3}, LimitError), (b'{"a": 2', EventError), ({"t": "x" * 1_000}, LimitError)):
        with pytest.raises(error):
            engine.match(event)
        assert engine.match({"a": 2}) == ["low", "middle"]
    engine.unsubscribe("low")
    assert engine.match({"a": 3}) == ["middle", "high"]
