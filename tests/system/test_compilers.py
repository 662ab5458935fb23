"""Compiler processes fit the machine, and one that cannot start costs only time."""

import os
import subprocess
import sys

import pytest

from pubsub_cluster.system import compilers
from pubsub_cluster.workers.compilation.store import CACHE_VARIABLE


@pytest.mark.parametrize(
    ("cpu_count", "memory_gib", "busy_count", "expected"),
    [(1, 8, 1, 0), (2, 8, 1, 1), (2, 8, 4, 0), (64, 64, 1, 4), (64, 1, 1, 0), (64, 2, 1, 1)],
)
def test_cores_and_memory_limit_their_number(monkeypatch, cpu_count, memory_gib, busy_count, expected):
    monkeypatch.setattr(compilers, "usable_cpu_count", lambda: cpu_count)
    monkeypatch.setattr(compilers, "usable_memory_bytes", lambda: memory_gib << 30)
    assert compilers.free_cores(busy_count) == expected


def test_cores_are_counted_without_an_affinity_mask(monkeypatch):
    monkeypatch.delattr(os, "sched_getaffinity", raising=False)  # as on macOS
    monkeypatch.setattr(os, "cpu_count", lambda: 1)
    assert compilers.free_cores(busy_count=0) == 1


def test_a_failed_start_is_only_a_warning(monkeypatch, tmp_path, caplog):
    monkeypatch.setattr(sys, "executable", str(tmp_path / "python"))
    assert compilers.Compilers(2).running() == []
    assert "cannot compile kernels in the background" in caplog.text


@pytest.mark.parametrize(("memory_gib", "starts"), [(1, False), (2, True)])
def test_the_background_compiler_needs_memory_but_no_free_core(monkeypatch, memory_gib, starts):
    started = []
    monkeypatch.setattr(compilers, "usable_cpu_count", lambda: 1)
    monkeypatch.setattr(compilers, "usable_memory_bytes", lambda: memory_gib << 30)
    monkeypatch.setattr(compilers, "_start", lambda *arguments: started.append(arguments))
    compilers.compile_in_background("folder")
    assert bool(started) == starts


@pytest.mark.long
def test_a_compiler_ends_at_its_first_failed_write(tmp_path):
    resource = pytest.importorskip("resource")
    (tmp_path / "kernels").mkdir(0o755)

    def limit():  # the size stands for a full disk
        resource.setrlimit(resource.RLIMIT_FSIZE, (512, 512))
        resource.setrlimit(resource.RLIMIT_CPU, (25, 25))

    command = [sys.executable, "-B", "-m", compilers.COMPILER_MODULE, "--background", tmp_path / "kernels"]
    env = os.environ | {CACHE_VARIABLE: str(tmp_path)}
    done = subprocess.run(command, env=env, preexec_fn=limit, capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (1, b"")
