"""The shortened compiler pipeline computes what Numba's own does, and its results are cached correctly."""

import gc
import os
import subprocess
import sys
from collections import namedtuple
from pathlib import Path
from typing import Any

import numba
import numpy as np
import pytest

from pubsub_cluster.system.compiling import INTERVAL_S, PREFIX, PROGRESS_VARIABLE
from pubsub_cluster.workers.compilation.progress import CompileProgress
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore
from pubsub_cluster.workers.kernels import _cache, _compiler
from pubsub_cluster.workers.kernels._jit import kernel, leaf

pytestmark = pytest.mark.skipif(numba.config.DISABLE_JIT, reason="nothing is compiled")


@pytest.fixture(autouse=True)
def store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KernelStore:
    empty = KernelStore([tmp_path])
    monkeypatch.setattr(_cache, "STORE", empty)
    monkeypatch.setattr(_compiler, "KERNELS", [])
    monkeypatch.setattr(_compiler, "_PROGRESS", CompileProgress(empty))
    monkeypatch.delenv(PROGRESS_VARIABLE, raising=False)
    return empty


@leaf
def item(values: Any, index: Any) -> Any:
    return values[index]


def first_two(values: Any) -> Any:
    return item(values, 0) + item(values, 1)


def test_a_helper_is_compiled_once_for_all_constants() -> None:
    gc.enable()  # an earlier test may have interrupted a pause of the collector
    assert kernel(first_two)(np.array([3, 4])) == 7
    assert gc.isenabled()
    assert len(item.signatures) == 1
    with pytest.raises(TypeError, match="only kernels"):
        item(np.array([3, 4]), 0)


def test_bounds_are_checked_on_request(monkeypatch: pytest.MonkeyPatch) -> None:
    values = np.array([3, 4])
    assert kernel(first_two)(values) == 7  # this unchecked code must not be loaded below
    monkeypatch.setattr(numba.config, "BOUNDSCHECK", 1)
    monkeypatch.setitem(globals(), "item", leaf(item.py_func))
    assert kernel(first_two)(values) == 7
    with pytest.raises(IndexError):
        kernel(first_two)(values[:1])


PROGRAM = """
import sys
import numpy as np
from pubsub_cluster.workers.kernels import _compiler

def second(values):
    return {result}

second = _compiler.Kernel(second, dict(nopython=True, _nrt={allocates}))
print(second(np.array([3, 4])), len(second.stats.cache_hits), "numba.np.linalg" in sys.modules)
"""


@pytest.mark.long
@pytest.mark.parametrize("allocates", [False, True])
def test_a_new_process_loads_numbas_registries_only_if_needed(allocates, tmp_path):
    program = tmp_path / "program.py"
    result = "values.copy()[1]" if allocates else "values[1]"
    program.write_text(PROGRAM.format(result=result, allocates=allocates))
    environment = os.environ | {CACHE_VARIABLE: str(tmp_path / "cache")}
    runs = [subprocess.check_output([sys.executable, program], env=environment, text=True) for _ in range(2)]
    assert runs == ["4 0 True\n", f"4 1 {allocates}\n"]


def test_reordered_tuple_fields_are_another_signature() -> None:
    def left_of(pair: Any) -> Any:
        return pair.left

    for fields in ("left right", "right left"):
        pair = namedtuple("Pair", fields)(left=1, right=2)
        assert kernel(left_of).compile((numba.typeof(pair),))(pair) == 1


def test_only_a_cache_miss_is_reported(
    store: KernelStore, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    for expected in (f"{PREFIX} into {store.writable} (first use only)\n", ""):
        monkeypatch.setattr(_compiler, "_PROGRESS", CompileProgress(store))
        assert kernel(first_two)(np.array([3, 4])) == 7
        assert capsys.readouterr() == ("", expected)


def test_progress_is_spaced_and_can_be_switched_off(
    store: KernelStore, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = 0.0
    progress = CompileProgress(store, lambda: now_s)
    for name in "abc":
        progress.compiling(name)
        now_s += INTERVAL_S / 2
    monkeypatch.setenv(PROGRESS_VARIABLE, "0")
    CompileProgress(store).missing()
    assert capsys.readouterr().err == f"{PREFIX}: a ...\n{PREFIX}: c ...\n"
