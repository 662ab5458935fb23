"""An engine stays correct wherever a call is interrupted."""

import itertools
import math
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

from pubsub_cluster import Engine
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.workers.events import names
from pubsub_cluster.workers.kernels.parsing.names import FLAGS
from pubsub_cluster.workers.kernels.parsing.scan import WANTED
from tests.support.scale import SCALE

# Their `with` and `finally` lines can be traced at points where no signal handler runs.
UNTRACED = (
    "pubsub_cluster.embedded.engine",
    "pubsub_cluster.embedded.interrupts",
    "pubsub_cluster.workers.kernels",
)


def is_interrupted(call: Callable[[], object], line: int) -> bool:
    """Raise `KeyboardInterrupt` at the n-th line of project code; False if the call ends before."""
    lines = itertools.count()

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        module = frame.f_globals.get("__name__", "")
        if not module.startswith("pubsub_cluster.") or module.startswith(UNTRACED):
            return None
        if event == "line" and next(lines) == line:
            raise KeyboardInterrupt
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        # An interrupt in an `except` block can leave its exception set; a generator discards that state.
        next(call() for _ in range(1))
    except KeyboardInterrupt:
        return True
    finally:
        sys.settrace(previous)
    return False


CHANGES: dict[str, Callable[[Engine], object]] = {
    "subscribe": lambda engine: engine.subscribe("b = 2", id="new", owner="ops", valid_from=5),
    "subscribe paused": lambda engine: engine.subscribe("a = 1", id="new", metadata={"n": 2}, enabled=False),
    "update": lambda engine: engine.update("x", "b = 2", metadata={"n": 2}),
    "update_many": lambda engine: engine.update_many([{"id": "x", "expr": "b = 2"}]),
    "unsubscribe": lambda engine: engine.unsubscribe("x"),
}


def small_engine() -> Engine:
    engine = Engine(rows_max=10)
    for name in "wxy":
        engine.subscribe("a = 1", id=name, metadata={"n": 1}, valid_from=3)
    engine.unsubscribe("w")
    return engine


def matched_engine() -> Engine:
    engine = small_engine()
    assert engine.match({"a": 1}) == ["x", "y"]
    return engine


def outcome(engine: Engine) -> list[Any]:
    """Return what an engine holds, and what it answers during further changes."""
    seen: list[Any] = [len(engine), engine.describe_many(engine, expressions=True)]
    engine.subscribe("a = 1 OR b = 2", id="later")
    for name in engine:
        seen += [engine.match({"a": 1}), engine.match({"b": 2})]
        engine.unsubscribe(name)
    return seen


@pytest.mark.long
@pytest.mark.parametrize("kernels", [False, True])
@pytest.mark.parametrize("kind", CHANGES)
def test_a_change_applies_fully_or_not_at_all(
    kind: str, kernels: bool, request: pytest.FixtureRequest
) -> None:
    if not kernels:
        request.getfixturevalue("interpreted")
    CHANGES[kind](changed := small_engine())
    expected, seen = [outcome(small_engine()), outcome(changed)], set()
    for line in itertools.count(0, math.ceil(11 / SCALE) if kernels else 5):
        engine = matched_engine()
        if not is_interrupted(partial(CHANGES[kind], engine), line):
            break
        seen.add(expected.index(outcome(engine)))
    # The steps may have passed over the few lines after the change has become final.
    while not is_interrupted(partial(CHANGES[kind], engine := matched_engine()), line):
        line -= 1
    seen.add(expected.index(outcome(engine)))
    assert seen == {0, 1}


@pytest.mark.long
@pytest.mark.parametrize("batch", [False, True])
def test_an_interrupted_match_leaves_no_misses(batch: bool) -> None:
    def prepared() -> Callable[[], Any]:
        engine, event = small_engine(), {"a": 1, "b": 2}
        engine.match({})
        engine.subscribe("b = 2", id="new")
        return lambda: engine.publish([{}, event], ids=True).ids if batch else engine.match(event)

    assert prepared()() == ["x", "y", "new"]  # loads the kernels
    line = 0
    while is_interrupted(match := prepared(), line):
        assert match() == ["x", "y", "new"], line
        line += 7
    assert line > 50


# Python reports and drops an interrupt within a finalizer.
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_an_interrupted_save_leaves_no_other_file(tmp_path: Path) -> None:
    engine, path = small_engine(), tmp_path / "rules"
    engine.save(path)
    line = 0
    while is_interrupted(partial(engine.save, path), line):
        assert list(tmp_path.iterdir()) == [path], line
        line += 1
    assert line > 50 and list(Engine.load(path)) == ["x", "y"]


def test_interrupted_name_registration_can_be_repeated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(names, "_NODES_MIN", 4)
    for line in itertools.count():
        table = names.NameTable(EMPTY_SCHEMA, DEFAULT_LIMITS)
        table.want(["a"])
        interrupted = is_interrupted(partial(table.want, list("bcdef")), line)
        table.want(list("bcdef"))
        numbers = table.numbers_of(list("abcdef"))
        assert (table.trie.node[numbers, FLAGS] & WANTED).all(), line
        if not interrupted:
            break
