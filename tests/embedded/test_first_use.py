"""A small engine answers without the compiler, and exactly as the kernels would."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pubsub_cluster import Engine
from pubsub_cluster.embedded import interpreter
from pubsub_cluster.workers.kernels import _cache
from pubsub_cluster.workers.precompile import run_matching_kernels
from tests.support import strategies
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


def run(code: str, cache: Path) -> str:
    environment = {**os.environ, "PUBSUB_CLUSTER_CACHE": str(cache)}
    return subprocess.check_output([sys.executable, "-c", START + code], env=environment, text=True)


def test_a_short_script_does_not_import_the_compiler(tmp_path: Path) -> None:
    assert run("print('numba' in sys.modules)", tmp_path) == "False\n"


@needs_jit
def test_child_process_compiles_missing_kernels(tmp_path: Path) -> None:
    run_matching_kernels()
    left_out = shutil.ignore_patterns("keep_visible-*", "*.tmp")
    for folder in _cache.STORE.folders:
        shutil.copytree(folder, tmp_path / "kernels", ignore=left_out, dirs_exist_ok=True)
    assert "compiling kernels in process" in run(SWITCH, tmp_path)
    assert run(SWITCH, tmp_path) == ""


@needs_jit
def test_the_child_ends_with_its_parent(tmp_path: Path) -> None:
    output = run("matcher.INTERPRETED_S_MAX = 0; engine.match({}); assert not engine.generation", tmp_path)
    assert not Path("/proc", output.split("process ")[1].split(";")[0]).exists()


@pytest.mark.usefixtures("interpreted")
@pytest.mark.parametrize("bound", ["INTERPRETED_SUBSCRIPTIONS_MAX", "BATCH_SIZE_BYTES_MAX", "CALL_S_MAX"])
def test_expensive_matching_switches_to_the_kernels(bound: str, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = Engine()
    engine.subscribe("a = 1", id="s")
    assert (engine.match({"a": 1}), engine.generation) == (["s"], 0)
    monkeypatch.setattr(interpreter, bound, -1)
    assert (engine.match({"a": 1}), engine.generation) == (["s"], 1)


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
