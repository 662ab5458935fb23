"""CPU quotas, and CPUs shared between clusters."""

import os

import pytest

from pubsub_cluster.coordinator.config import shards_and_replicas
from pubsub_cluster.system import cpus
from tests.support.systems import needs_linux

V1 = {"cpu/cpu.cfs_quota_us": "400000\n", "cpu/cpu.cfs_period_us": "100000\n"}


@pytest.mark.parametrize(
    ("membership", "files", "quota", "workers"),
    [
        ("0::/", {"cpu.max": "50000 100000\n"}, 0.5, (1, 1)),
        ("0::/a/b", {"a/cpu.max": "150000 100000", "a/b/cpu.max": "800000 100000"}, 1.5, (1, 2)),
        ("0::/a", {"a/cpu.max": "max 100000", "b/cpu.max": "100000 100000"}, None, (1, 8)),
        ("3:cpuset:/\n2:cpu,cpuacct:/docker/1", V1, 4, (1, 4)),
        ("1:cpu:/", {**V1, "cpu/cpu.cfs_quota_us": "-1"}, None, (1, 8)),
    ],
)
@needs_linux("a container's limits")
def test_defaults_follow_the_quota(membership, files, quota, workers, tmp_path, monkeypatch):
    for name, text in {**files, "membership": membership}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    monkeypatch.setattr(cpus, "CGROUP_ROOT", tmp_path)
    monkeypatch.setattr(cpus, "CGROUP_MEMBERSHIP", tmp_path / "membership")
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(64)))
    monkeypatch.setattr("pubsub_cluster.coordinator.config.usable_memory_bytes", lambda: 1 << 40)
    assert cpus.cpu_quota() == quota
    assert shards_and_replicas(None, None, None) == workers
    assert len(cpus.pinnable_cpus()) == (0 if quota else 64)


@needs_linux("pinning")
def test_two_clusters_take_different_cpus(monkeypatch):
    monkeypatch.setattr(cpus, "CLAIM_PREFIX", f"test-{os.getpid()}")
    first, second = cpus.CpuClaims([4, 7]), cpus.CpuClaims([4, 7])
    assert [first.claim(0), second.claim(0), second.claim(1), first.claim(0)] == [4, 7, None, 4]
    first.keep_only(set())
    assert second.claim(1) == 4
    second.keep_only(set())
