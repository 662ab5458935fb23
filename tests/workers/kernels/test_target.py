"""A target that the processor cannot run is not used."""

import os
import subprocess
import sys

import pytest

from pubsub_cluster.workers.kernels import _target

ON_ARM = """
import numba, os, platform
platform.machine = lambda: "aarch64"
{}
from pubsub_cluster.workers.kernels import _compiler, _jit
print(_compiler.target_cpu())
assert os.environ["NUMBA_CPU_NAME"] == "x86-64-v3", "changed"
"""


@pytest.mark.parametrize(
    ("machine", "name", "features", "runs"),
    [
        ("x86_64", "x86-64-v2", "", True),
        ("x86_64", "x86-64-v3", "", False),
        ("x86_64", "x86-64-v4", "", False),
        ("x86_64", "generic", "+avx,-avx2", True),
        ("x86_64", "generic", "+avx,+avx2", False),
        ("arm64", "x86-64-v2", "", False),
        ("aarch64", "neoverse-n1", "", True),
    ],
)
def test_targets_of_a_processor_without_avx2(monkeypatch, machine, name, features, runs):
    monkeypatch.setattr(_target.platform, "machine", lambda: machine)
    monkeypatch.setattr(_target.llvm, "get_host_cpu_features", lambda: {"avx": True, "avx2": False})
    assert _target.can_run(name, features) == runs


@pytest.mark.long
@pytest.mark.parametrize(("before", "target"), [("", "generic\n"), ("numba.njit(lambda: 0)", "")])
def test_the_target_is_replaced_or_refused_if_numba_has_it_already(before, target):
    env = os.environ | {"NUMBA_CPU_NAME": "x86-64-v3", "NUMBA_DISABLE_JIT": "0"}
    command = [sys.executable, "-c", ON_ARM.format(before)]
    done = subprocess.run(command, env=env, capture_output=True, text=True, timeout=100)
    assert done.stdout == target and "cannot run code for x86-64-v3" in done.stderr
    assert "AssertionError" not in done.stderr
