"""The default number of workers fits the host, and `doctor` warns of a chosen one that does not."""

import os
from types import SimpleNamespace

import psutil
import pytest

from pubsub_cluster.cli.cluster.doctor_checks import check_cpus
from pubsub_cluster.cli.config_file import cluster_config
from pubsub_cluster.shm.segments import lease
from pubsub_cluster.system import cpus
from tests.support.systems import needs_linux


@pytest.fixture
def configure(tmp_path, monkeypatch):
    """Return the configuration that `start` makes in a container on a large host."""

    def configure(cpu_count=32, limit_mib=65_536, shm_mib=4_096, abandoned_mib=0, **settings):
        (tmp_path / "cgroup").write_text("0::/\n")
        (tmp_path / "memory.max").write_text(str(limit_mib << 20))
        monkeypatch.setattr(cpus, "CGROUP_ROOT", tmp_path)
        monkeypatch.setattr(cpus, "CGROUP_MEMBERSHIP", tmp_path / "cgroup")
        monkeypatch.setattr(psutil, "virtual_memory", lambda: SimpleNamespace(total=1 << 40))
        monkeypatch.setattr(os, "sched_getaffinity", lambda _: set(range(cpu_count)))
        room = SimpleNamespace(f_frsize=1 << 20, f_blocks=4_096, f_bavail=shm_mib)
        monkeypatch.setattr(os, "statvfs", lambda _: room)
        monkeypatch.setattr(lease, "abandoned_bytes", lambda: abandoned_mib << 20)
        return cluster_config({"data_dir": tmp_path, **settings})

    return configure


@pytest.mark.parametrize(
    ("given", "shape"),
    [
        ({"cpu_count": 1}, (1, 1)),
        ({"cpu_count": 2}, (1, 2)),
        ({"cpu_count": 5}, (1, 5)),
        ({"cpu_count": 8}, (1, 8)),
        ({"cpu_count": 384}, (1, 8)),
        ({"limit_mib": 2_048}, (1, 4)),
        ({"limit_mib": 1_024}, (1, 2)),
        ({"limit_mib": 256}, (1, 1)),
        ({"slab_chunks": 3}, (1, 3)),
        ({"shm_mib": 64}, (1, 2)),
        ({"shm_mib": 64, "abandoned_mib": 1_024}, (1, 8)),
        ({"shm_mib": 1}, (1, 1)),
    ],
    ids=str,
)
@needs_linux("a container's limits")
def test_the_default_fits_the_host(configure, given, shape):
    config = configure(**given)
    assert (config.shards, config.replicas) == shape
    assert check_cpus(config).state == ("warning" if given == {"cpu_count": 1} else "ok")


@pytest.mark.parametrize(
    ("given", "shape", "warning"),
    [
        ({"workers": 32, "limit_mib": 2_048}, (1, 32), "of memory"),
        ({"shards": 16, "limit_mib": 1_024}, (16, 1), "of memory"),
        ({"workers": 16}, (1, 16), "only 8 can match at once"),
        ({"workers": 32, "shards": 2}, (2, 16), "only 16 can match at once"),
        ({"replicas": 8, "shm_mib": 64}, (1, 8), "only 2 can match at once"),
        ({"workers": 16, "slab_chunks": 16}, (1, 16), ""),
    ],
    ids=str,
)
@needs_linux("a container's limits")
def test_a_chosen_number_is_kept_and_checked(configure, given, shape, warning):
    config = configure(**given)
    assert (config.shards, config.replicas) == shape
    finding = check_cpus(config)
    assert finding.state == ("warning" if warning else "ok") and warning in finding.detail
