"""A new engine answers without the compiler, and exactly as the kernels would."""

import json
import math
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pubsub_cluster import Engine, LimitError
from pubsub_cluster.base.limits import Limits
from pubsub_cluster.embedded import matcher
from pubsub_cluster.system.compiling import WAIT_VARIABLE
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore
from pubsub_cluster.workers.matching import plain
from tests.support import kernel_caches, strategies, whole_language
from tests.support.clusters import wait_until
from tests.support.scale import scaled

pytestmark = pytest.mark.long

START = """
import logging, sys, time
from pubsub_cluster import Engine
from pubsub_cluster.embedded import matcher
logging.basicConfig(level="INFO", stream=sys.stdout)
engine = Engine()
engine.subscribe("a > 1", id="s")
assert engine.match({"a": 2}) == engine.publish([{"a": 1}, {"a": 2}], ids=True).ids == ["s"]
"""
SWITCH = """
matcher.INTERPRETED_S_MAX = 0
while not engine.generation:
    assert engine.match(b'{"a": 2}') == ["s"]
    time.sleep(0.02)
engine.subscribe('t LIKE "*a*b*"', id="t")
assert engine.match({"t": "ab"}) == engine.publish([{"t": "ab"}, {}], ids=True).ids == ["t"]
from pubsub_cluster.workers.kernels._compiler import KERNELS
assert not (compiled := [kernel for kernel in KERNELS if kernel.stats.cache_misses]), compiled
"""
needs_jit = pytest.mark.skipif(os.environ.get("NUMBA_DISABLE_JIT") == "1", reason="nothing is compiled")


LARGE = """
engine.subscribe_many([{"expr": f"b = {n}"} for n in range(3_000)])
assert engine.rebuild() == 1
assert engine.publish([{"a": 1, "b": 7, "c": "x" * 1_000}] * 3_000).counts.tolist() == [1] * 3_000
assert len(engine.match({"b": list(range(2_000))})) == 2_000
"""
WORTH_KERNELS = "matcher.INTERPRETED_S_MAX = 0; engine.match({}); assert not engine.generation"


def run(code: str, cache: Path, waits: str = "0") -> str:
    environment = {**os.environ, CACHE_VARIABLE: str(cache), WAIT_VARIABLE: waits}
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", START + code]
    return subprocess.check_output(command, env=environment, text=True, stderr=subprocess.STDOUT)


def test_a_short_script_does_not_import_the_compiler(tmp_path: Path) -> None:
    assert run("print('numba' in sys.modules)", tmp_path) == "False\n"


@needs_jit
def test_child_process_compiles_missing_kernels(tmp_path: Path) -> None:
    kernel_caches.copy_all_but("keep_visible", store := KernelStore([tmp_path]))
    assert "compiling kernels in process" in run(SWITCH, tmp_path)
    kernel_caches.wait_for_background_compilers(store)
    assert run(SWITCH, tmp_path) == ""


@needs_jit
def test_one_compiler_outlasts_short_scripts_and_fills_the_cache(tmp_path: Path) -> None:
    [missing] = kernel_caches.copy_all_but("keep_visible", store := KernelStore([tmp_path]))
    with store.lock(name := os.path.basename(missing)):  # holds the compiler up
        assert run(WORTH_KERNELS, tmp_path).count("\n") == 1
        wait_until((tmp_path / "kernels" / "background.lock").exists, "the compiler's start")
        assert run(WORTH_KERNELS, tmp_path) == ""
        assert len(kernel_caches.background_compilers(store)) == 1
    kernel_caches.wait_for_background_compilers(store)
    assert store.read(name) is not None


@needs_jit
def test_large_work_does_not_wait_and_the_compiler_ends_with_its_folder(tmp_path: Path) -> None:
    store = KernelStore([tmp_path])
    output = run(LARGE + "assert 'pubsub_cluster.embedded.index' not in sys.modules", tmp_path)
    assert "compiling kernels in process" in output
    (tmp_path / "kernels").rename(tmp_path / "gone")
    kernel_caches.wait_for_background_compilers(store)
    assert len(list(tmp_path.rglob("*.nbc"))) < len(kernel_caches.precompiled()) // 2


@needs_jit
def test_the_variable_makes_an_engine_compile_for_itself(tmp_path: Path) -> None:
    kernel_caches.copy_all_but("keep_visible", KernelStore([tmp_path]))
    assert (
        run("matcher.INTERPRETED_S_MAX = 0; engine.match({}); print(engine.generation)", tmp_path, "1")
        == "1\n"
    )


@needs_jit
def test_a_long_log_is_searched_while_the_kernels_compile(tmp_path: Path) -> None:
    pytest.importorskip("sigma")
    rule = "title: A\nlogsource: {product: cisco, service: aaa}\ndetection: {s: {n: [7, 5999]}, condition: s}"
    (tmp_path / "rule.yml").write_text(rule)
    (tmp_path / "log.ndjson").write_text("".join(f'{{"n": {n}}}\n' for n in range(6_000)))
    [missing] = kernel_caches.copy_all_but("project_lines", store := KernelStore([tmp_path]))
    words = "-m pubsub_cluster.cli match --json --rules rule.yml --logsource cisco/aaa log.ndjson"
    command = [sys.executable, *words.split()]
    environment = {**os.environ, CACHE_VARIABLE: str(tmp_path), WAIT_VARIABLE: "0"}
    with kernel_caches.as_background_compiler(store):
        output = subprocess.check_output(command, env=environment, cwd=tmp_path)
    assert [json.loads(line)["line"] for line in output.splitlines()] == [8, 6_000]
    assert store.read(os.path.basename(missing)) is None


@pytest.mark.parametrize("cost", ["ROW_S", "EVENT_S", "BYTE_S"])
def test_work_that_is_estimated_to_be_long_goes_to_the_kernels(
    cost: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(matcher, "time_limits", lambda _: [1_000.0])
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    assert (engine.match({"a": 1}), engine.generation) == (["s"], 0)
    monkeypatch.setattr(plain, cost, 1_001.0)
    engine.subscribe("a = 2")
    assert (engine.match({"a": 1}), engine.generation) == (["s"], 1)


@pytest.mark.usefixtures("interpreted")
def test_too_many_matches_are_refused_and_the_next_batch_is_matched() -> None:
    engine = Engine(limits=Limits(matches_per_batch_max=100))
    engine.subscribe_many([{"expr": "a = 1"}] * 10)
    with pytest.raises(LimitError, match="too many"):
        engine.publish([{"a": 1}] * 11)
    assert (engine.publish([{"a": 1}] * 10).counts.tolist(), engine.generation) == ([10] * 10, 0)


@pytest.mark.filterwarnings("ignore::pubsub_cluster.SubscriptionWarning")
@pytest.mark.parametrize("seed", range(scaled(2)))
def test_the_whole_language_matches_as_in_the_naive_matcher_across_the_switch(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(plain, "EVENTS_AT_ONCE", 19)
    monkeypatch.setattr(plain, "ROWS_AT_ONCE", 50)
    case, engine = whole_language.case(seed), Engine()
    engine.subscribe_many(case.items)
    for generation, limits in enumerate([[math.inf], []]):
        monkeypatch.setattr(matcher, "time_limits", lambda _, limits=limits: limits)
        case.check(engine.publish)
        assert engine.generation == generation


def outcome(engine: Engine, batch: Any) -> tuple[object, ...]:
    found = engine.publish(batch, ids=True, strict=False)
    refused = {event_idx: error.to_dict() for event_idx, error in found.refused.items()}
    return found.ids, found.offsets.tolist(), found.handles.tolist(), refused


@pytest.mark.usefixtures("interpreted")
@settings(max_examples=scaled(60), deadline=None, suppress_health_check=list(HealthCheck))
@given(case=strategies.cases(), data=st.data())
def test_interpreter_and_kernels_give_the_same_answers_and_refusals(
    case: strategies.Case, data: st.DataObject
) -> None:
    engine = Engine(case.schema)
    for expression in case.expressions:
        engine.subscribe(expression)
    events = [*case.events, *data.draw(st.lists(strategies.events(case.schema, refusable=True), max_size=4))]
    columns = {name: [event.get(name) for event in events] for name in strategies.NAMES}
    columns["position"] = np.arange(len(events))  # an array makes the lists columns
    lines = b'{"a":9223372036854775809,"b":"\\ud800","":1}\n{"a":\n3\n{"d":{"e":1},"d.e":2}\n{"a":1,"a":2}'
    plain = [outcome(engine, batch) for batch in (events, columns, lines)]
    assert engine.rebuild() == 1
    assert [outcome(engine, batch) for batch in (events, columns, lines)] == plain
