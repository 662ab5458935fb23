"""Fits the cluster's fixed buffers into the free shared memory. Used by both ``start`` and ``doctor``."""

from dataclasses import replace
from typing import Any

from pubsub_cluster.base.errors import StartError
from pubsub_cluster.coordinator.config import TASKS_PER_WORKER_MAX, ClusterConfig
from pubsub_cluster.shm.buffers.slab import CHUNK_EXTRA_BYTES

SMALLEST = {"slab_chunks": 2, "result_slot_bytes": 64 << 10, "broadcast_ring_bytes": 1 << 20}
BUFFER_SHARE_MAX = 0.6  # the rest is for subscriptions and their index
SPARE_BYTES_MIN = 2 << 20  # counters, headers and the first subscriptions


def fit_buffers(config: ClusterConfig, free_bytes: int | None) -> ClusterConfig:
    """Halve the sizes that were left at their defaults until there is room for subscriptions.

    Raises
    ------
    StartError
        Even the smallest buffers do not fit.
    """
    if free_bytes is None:
        return config
    adjustable = [name for name in SMALLEST if getattr(config, name) == getattr(ClusterConfig, name)]
    while _start_bytes(config) + config.broadcast_ring_bytes > BUFFER_SHARE_MAX * free_bytes:
        halved: dict[str, Any] = {
            name: getattr(config, name) // 2 for name in adjustable if getattr(config, name) > SMALLEST[name]
        }
        if not halved:
            break
        config = replace(config, **halved)
    if (needed_bytes := _start_bytes(config) + SPARE_BYTES_MIN) > free_bytes:
        raise StartError(
            "cannot allocate shared memory for the cluster: not enough space in /dev/shm",
            seen=f"{needed_bytes} bytes needed",
            limit=f"{free_bytes} bytes free",
            remedy="Enlarge /dev/shm (containers: --shm-size), use fewer workers, or lower slab_chunks.",
        )
    return config


def describe_buffers(config: ClusterConfig) -> str:
    """Return the adjustable sizes as text."""
    return " ".join(f"{name}={getattr(config, name)}" for name in SMALLEST)


def _start_bytes(config: ClusterConfig) -> int:
    slab_bytes = config.slab_chunks * (config.limits.batch_size_bytes_max + CHUNK_EXTRA_BYTES)
    return slab_bytes + config.workers * TASKS_PER_WORKER_MAX * config.result_slot_bytes
