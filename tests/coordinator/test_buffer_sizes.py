"""Buffers in a small /dev/shm."""

import pytest

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator import resources
from pubsub_cluster.coordinator.buffer_sizes import fit_buffers
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.handlers.status import _segment_sizes


@pytest.mark.parametrize("workers", [1, 4, 64])
def test_defaults_leave_room_in_64_mb(workers, tmp_data_dir, monkeypatch):
    monkeypatch.setattr(resources, "free_shared_bytes", lambda: 64 << 20)
    taken = resources.Resources(ClusterConfig(tmp_data_dir, replicas=workers))
    try:
        assert sum(_segment_sizes(taken).values()) + taken.config.broadcast_ring_bytes < 40 << 20
    finally:
        taken.close()


def test_chosen_sizes_are_kept_or_refused(tmp_path):
    config = ClusterConfig(tmp_path, slab_chunks=10)
    assert fit_buffers(config, 1 << 30) == fit_buffers(config, None) == config
    assert fit_buffers(config, 64 << 20).slab_chunks == 10
    with pytest.raises(StartError, match="shm-size"):
        fit_buffers(config, 32 << 20)
