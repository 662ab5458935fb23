"""Compiler processes fit the machine, and one that cannot start costs only time."""

import os
import sys

import pytest

from pubsub_cluster.system import compilers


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
