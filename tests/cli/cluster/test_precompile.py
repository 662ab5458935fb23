"""After ``precompile`` nothing else compiles, even when the cache has been moved and is read-only."""

import json
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from pubsub_cluster.system.compilers import free_cores
from pubsub_cluster.system.compiling import PREFIX, PROGRESS_VARIABLE
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE, KernelStore
from tests.support.clusters import wait_until

ROOT = Path(__file__).parents[3]
CLI = ("-m", "pubsub_cluster.cli")
USE_EVERYTHING = """
import json
import numpy as np
from pubsub_cluster import Cluster, Engine

rules = [f"a = {n} AND b < {n + 5}" for n in range(3_000)]
rules += ['t LIKE "*x*y*"', 't CONTAINS "x" OR NOT b > 0', 'n.m IN ("p", "q")']
event = {"a": 1, "b": 2.5, "t": "x y", "n": [{"m": "p"}], "flag": True}
columns = {"a": np.ones(50, np.int32), "b": np.ones(50), "t": np.array(["x y"] * 50)}

def check(matcher):
    for size in (1, 500):
        assert matcher.publish([event] * size, ids=True).counts.tolist() == [4] * size
    assert matcher.publish(columns).counts.tolist() == [3] * 50
    assert matcher.publish({"a": np.ones(50, int), "b": np.ones(50, int)}).counts.tolist() == [1] * 50

engine = Engine()
engine.subscribe_many([{"expr": rule} for rule in rules])
for turn in range(3):
    check(engine)
    for _ in range(50):
        assert len(engine.match(event)) == len(engine.match(json.dumps(event).encode())) == 4
    engine.rebuild()
    engine.subscribe_many([{"expr": f"a = {n + 2}"} for n in range(1 + 500 * turn)])
with Cluster(pin=False) as cluster, cluster.client(timeout_s=120) as client:
    client.subscribe_many([{"expr": rule} for rule in rules])
    check(client)
"""

pytestmark = [pytest.mark.timeout(900), pytest.mark.long]


def python(*arguments: str, cache: Path | None = None) -> subprocess.CompletedProcess[str]:
    environment = {**os.environ, PROGRESS_VARIABLE: "1", **({CACHE_VARIABLE: str(cache)} if cache else {})}
    return subprocess.run([sys.executable, *arguments], env=environment, capture_output=True, text=True)


@pytest.fixture(scope="module")
def report() -> Any:
    done = python(*CLI, "precompile", "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


@pytest.fixture
def cache(report: Any, tmp_path: Path) -> Path:
    """A cache with the files of ``precompile`` and none that other tests have compiled."""
    (tmp_path / "kernels").mkdir(mode=0o755)
    for name in report["files"]:
        shutil.copy(Path(report["folder"], name), tmp_path / "kernels")
    return tmp_path


def test_every_kernel_that_the_product_calls_is_precompiled(report: Any) -> None:
    defined, used = set(), set()
    folders = ("workers", "tuner", "shm", "coordinator", "readers", "sigma_rules", "pipeline")
    for folder in (*folders, "embedded"):
        assert (ROOT / "pubsub_cluster" / folder).is_dir()
        for path in (ROOT / "pubsub_cluster" / folder).rglob("*.py"):
            defined.update(re.findall(r"@kernel\ndef (\w+)", path.read_text()))
            if "kernels" not in path.parts and "workers.kernels" in path.read_text():
                used.update(re.findall(r"(\w+)[(),]", path.read_text()))
    assert {"match_events", "classify_lines", "probe_tables"} <= defined & used
    missing = (defined & used) - {name.partition("-")[0] for name in report["files"]}
    assert not missing, "call these in workers/precompile.py, or in a warm-up if workers use them"


def test_the_parsers_of_times_and_numbers_are_not_copied_into_each_comparison(report: Any) -> None:
    """Their copies would make a first use four times as long."""
    sizes = {name.partition("-")[0]: Path(report["folder"], name).stat().st_size for name in report["files"]}
    assert sizes["compare_events"] < sizes["match_events"]


@pytest.mark.cluster
def test_no_kernel_compiles_after_precompile(cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(cache / "fallback"))
    (cache / "kernels").chmod(0o555)
    before = set(cache.rglob("*.nbc"))
    for arguments in (("-c", USE_EVERYTHING), ("-m", "pubsub_cluster.workers.calibration.process")):
        done = python(*arguments, cache=cache)
        assert set(cache.rglob("*.nbc")) == before
        assert done.returncode == 0 and PREFIX not in done.stderr, done.stderr


@pytest.mark.cluster
def test_detached_start_shows_compilation_progress(cache: Path, tmp_data_dir: Path) -> None:
    next(cache.rglob("has_nan-*.nbc")).unlink()
    try:
        done = python(
            *CLI,
            "start",
            "--detach",
            "--json",
            "--shards=1",
            "--replicas=1",
            f"--data={tmp_data_dir}",
            cache=cache,
        )
    finally:
        python(*CLI, "stop", f"--data={tmp_data_dir}")
    assert json.loads(done.stdout)["ready"]
    assert f"{PREFIX} into {cache}" in done.stderr


def test_another_process_takes_the_parts_that_follow_a_slow_one(cache: Path) -> None:
    if not free_cores(busy_count=1):
        pytest.skip("there is only one core")
    first, last = (next(cache.rglob(f"{name}-*.nbc")) for name in ("has_nan", "pack_texts"))
    first.write_bytes(b"damaged")
    last.unlink()
    with ThreadPoolExecutor(1) as pool, KernelStore([cache]).lock(first.name):
        running = pool.submit(python, *CLI, "precompile", "--json", cache=cache)
        wait_until(last.exists, "the last kernel is compiled while the first is awaited", 80)
    assert json.loads(running.result().stdout)["compiled"] == 2


def test_unusable_folder_is_refused(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    done = python(*CLI, "precompile", cache=tmp_path / "file")
    assert done.returncode != 0 and "cannot be written" in done.stderr and CACHE_VARIABLE in done.stderr


def test_unknown_engine_is_refused() -> None:
    done = python(*CLI, "precompile", "--engine", "stree")
    assert done.returncode == 2 and "s-tree" in done.stderr
