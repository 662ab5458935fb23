"""An engine indexes and compacts itself, and its answers stay right meanwhile, also between threads."""

import random
import signal
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest

from pubsub_cluster import Engine, PubSubError
from pubsub_cluster.base.errors import LimitError
from pubsub_cluster.embedded import index, table
from pubsub_cluster.language.reference.naive import NaiveMatcher
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.shm.catalogue import store
from pubsub_cluster.tuner import policy


def random_rule(rng: random.Random) -> str:
    a, b = rng.randrange(5), rng.randrange(5)
    return rng.choice([f"a = {a} AND n.b{b} = {b}", f"a > {a} OR NOT n.b1 = {b}", f't CONTAINS "{a}{b}"'])


@pytest.mark.long
@pytest.mark.parametrize("background", [False, True])
@pytest.mark.parametrize("kernels", [True, False])
def test_churn_gives_the_answers_of_the_naive_matcher(
    kernels: bool, background: bool, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not kernels:
        request.getfixturevalue("interpreted")
    if background:
        request.getfixturevalue("in_background")
    monkeypatch.setattr(table, "DEAD_ROWS_MIN", 100)
    monkeypatch.setattr(policy, "CHANGES_MIN", 70)
    rng, engine, naive = random.Random(1), Engine(injected_clock=True), NaiveMatcher()
    listed: dict[str, tuple[str, int, str]] = {}
    for step in range(700):
        name, rule, until = f"r{rng.randrange(40)}", random_rule(rng), step + rng.randint(1, 80)
        if name not in listed:
            listed[name] = name, engine.subscribe(rule, id=name, valid_until=until).handle, rule
            naive.subscribe(name, parse_text(rule), valid_until=until)
        elif rng.random() < 0.5:
            engine.update(name, rule, valid_until=until)
            naive.update(name, parse_text(rule), valid_until=until)
            listed[name] = *listed[name][:2], rule
        else:
            engine.unsubscribe(name)
            naive.unsubscribe(name)
            del listed[name]
        event = {"a": step % 5, "n": {f"b{b}": rng.randrange(5) for b in range(5)}, "t": str(rng.random())}
        expected = naive.match(event, step)
        assert engine.match(event, at=step) == expected
        if step % 5 == 0:
            assert engine.publish([{}, event], ids=True).ids_of(1) == expected
            assert list(engine.subscriptions()) == list(listed.values())
    assert engine.generation >= (1 if background else 8) if kernels else engine.generation == 0


@pytest.mark.long
def test_full_engine_accepts_unlimited_replacements() -> None:
    engine = Engine(rows_max=500)
    engine.subscribe_many({"id": f"r{n}", "expr": "a = -1", "metadata": {"n": n}} for n in range(500))
    made = engine.update_many({"id": f"r{n % 500}", "expr": f"a = {n}"} for n in range(12_000))
    assert not any(isinstance(result, PubSubError) for result in made)
    assert engine.match({"a": 11_507}) == ["r7"]
    assert engine.describe("r7")["metadata"] == {"n": 7}
    assert [listed.expression for listed in engine.subscriptions()] == [
        f"a = {n}" for n in range(11_500, 12_000)
    ]
    with pytest.raises(LimitError, match="rows_max"):
        engine.subscribe("a = 1")
    engine.unsubscribe("r7")
    fits, refused = engine.subscribe_many([{"expr": "a = 1"}] * 2, strict=False)
    assert engine.match({"a": 1}) == [fits.id] and "rows_max" in str(refused)


def test_a_few_large_dead_rows_do_not_fill_the_catalogue(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(store, "CAPACITY_MIN", store.CAPACITY_MIN._replace(heap=1))
    engine, text = Engine(rows_max=50), "x" * 50_000
    engine.subscribe("a = 1", id="s")
    made = engine.update_many({"id": "s", "expr": f'a = "{n}{text}"'} for n in range(30))
    assert [result.id for result in made] == ["s"] * 30
    made = engine.subscribe_many(
        ({"id": f"r{n}", "expr": f'b = "{n}{text}"'} for n in range(20)), strict=False
    )
    assert isinstance(made[-1], LimitError)
    assert list(engine)[1:] == [result.id for result in made if not isinstance(result, PubSubError)]
    assert engine.match({"a": f"29{text}", "b": f"3{text}"}) == ["s", "r3"]


@pytest.mark.parametrize("sampling", [True, False])
def test_the_index_is_built_by_the_next_match(sampling: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    built = policy.BuildPolicy.built
    monkeypatch.setattr(policy, "BUILD_S_MIN", 0.0)  # builds cost nothing
    monkeypatch.setattr(policy, "SAMPLE_EVENTS_MIN", policy.INFORMED_EVENTS)
    monkeypatch.setattr(policy.BuildPolicy, "built", lambda *arguments: built(*arguments[:-1], 0.0))
    engine = Engine(sampling=sampling)
    for generation in (1, 2):
        engine.subscribe_many({"expr": f"a = {n}"} for n in range(1_100))
        assert engine.generation == generation - 1
        assert len(engine.match({"a": 7})) == engine.generation == generation
    for number in range(1_100):
        assert len(engine.match({"a": number})) == 2
    assert engine.generation == 2 + sampling
    monkeypatch.setattr(policy, "BUILD_S_MIN", 1e3)
    generation = engine.rebuild()
    engine.subscribe("a = 7")
    assert len(engine.match({"a": 7})) == 3
    assert engine.generation == generation


def test_a_failed_build_costs_only_speed(caplog: pytest.LogCaptureFixture) -> None:
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    with mock.patch.object(index, "build_layout", side_effect=MemoryError) as build:
        assert engine.match({"a": 1}) == engine.match({"a": 1}) == ["s"]
    assert build.call_count == 1 and "not rebuilt" in caplog.text


@pytest.mark.parametrize("bulk", [True, False])
def test_ctrl_c_does_not_shift_ids(bulk: bool) -> None:
    engine, record = Engine(), table.SubscriptionTable._record

    def interrupted(subscriptions: table.SubscriptionTable, changes: list[Any]) -> None:
        if patched.call_count == 1:  # the rows are in the catalogue, and their ids are not recorded yet
            signal.raise_signal(signal.SIGINT)
        record(subscriptions, changes)

    patch = mock.patch.object(table.SubscriptionTable, "_record", autospec=True, side_effect=interrupted)
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        with patch as patched, pytest.raises(KeyboardInterrupt):
            engine.subscribe_many([{"expr": "a = 1"}] * 2) if bulk else engine.subscribe("a = 1")
    finally:
        signal.signal(signal.SIGINT, previous)
    engine.subscribe("a = 2", id="later")
    assert engine.match({"a": 1}) == (["s1", "s2"] if bulk else ["s1"])
    assert engine.match({"a": 2}) == ["later"]


@pytest.mark.long
@pytest.mark.parametrize("background", [False, True])
def test_threads_get_their_own_answers(background, request, monkeypatch) -> None:
    if background:
        request.getfixturevalue("in_background")
    monkeypatch.setattr(table, "DEAD_ROWS_MIN", 50)
    engine = Engine()

    def work(user: int) -> None:
        for turn in range(40):
            name = engine.subscribe(f"user = {user}", id=f"{user}-{turn}").id
            for _ in range(5):
                assert engine.match({"user": user}) == [name]
                assert engine.publish([{"user": user}] * 2, ids=True).ids == [name] * 2
            engine.unsubscribe(name)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(work, range(4)))
    assert engine.generation >= (1 if background else 3)
