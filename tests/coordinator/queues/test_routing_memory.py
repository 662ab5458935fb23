"""The default memory for large batches follows the host, so that it refuses nothing that fits."""

from types import SimpleNamespace

import psutil
import pytest

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.queues.backlog.quotas import OutboxQuotas
from pubsub_cluster.system import memory_limit


@pytest.mark.parametrize("total", [1 << 29, 1 << 36])
def test_the_default_is_half_of_the_memory(tmp_path, monkeypatch, total):
    stored = ClusterConfig(tmp_path).to_json()  # perhaps on another host
    monkeypatch.setattr(psutil, "virtual_memory", lambda: SimpleNamespace(total=total))
    monkeypatch.setattr(memory_limit, "control_groups", lambda _: [])
    assert OutboxQuotas.of(ClusterConfig.from_json(stored)).routing_bytes_max == total // 2
