"""A short run of `soak`, and its checks."""

import subprocess
import sys
from collections import Counter

import pytest
import soak


@pytest.mark.cluster
def test_neither_tenant_loses_a_notification(monkeypatch):
    monkeypatch.setattr("loud_tenant.REFRESHES", 2)
    outcome, samples = soak.run(seed=1, seconds=8, alert_count=100)
    assert not outcome.violations
    assert all(outcome.counts[name] for name in ("received", "large batches", "refreshes", "backups"))
    assert all(sum(soak.by_third(samples, max), Counter())[name] for name in ("memory", "/dev/shm", "disk"))


def test_steady_growth_is_found_and_a_spike_is_not():
    samples = [[Counter(disk=100 * third, memory=500)] * 3 for third in (1, 2, 3)]
    samples[2].append(Counter(disk=300, memory=900))
    assert soak.growth(samples) == ["disk grew from 200 to 300 MiB"]


def test_a_restart_excuses_only_its_own_time():
    assert soak.longest_wait_s([(0, 1), (10, 40)], [(5, 25), (50, 60)]) == 15


def test_memory_that_a_fork_shares_counts_once(tmp_path):
    worker = (
        "import os, sys; held = b'x' * (100 << 20); pid = os.fork(); print(flush=True); sys.stdin.read(); "
        "pid and os.wait()"
    )
    command = ["sh", "-c", '"$@"; true', "sh", sys.executable, "-c", worker]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as parent:
        assert parent.stdout.read(2) == b"\n\n"
        assert 100 < soak.sizes_mib(parent.pid, "no such cluster", tmp_path)["memory"] < 150
