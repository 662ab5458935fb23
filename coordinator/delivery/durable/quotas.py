"""Storage quotas for durable receivers."""

from __future__ import annotations

from typing import NamedTuple

from pubsub_cluster.coordinator.config import ClusterConfig


class OutboxQuotas(NamedTuple):
    """Limits on the size of the outbox.

    Attributes
    ----------
    receivers_max : int
    notifications_max, size_bytes_max : int
        Per receiver; the oldest are dropped first. One publication is kept regardless of size.
    shares_max, all_size_bytes_max : int
        Across all receivers; the oldest record is dropped first.
    """

    receivers_max: int = 1_000
    notifications_max: int = 100_000
    size_bytes_max: int = 256 << 20
    shares_max: int = 1_000_000
    all_size_bytes_max: int = 4 << 30

    @classmethod
    def of(cls, config: ClusterConfig) -> OutboxQuotas:
        """Return the configured quotas."""
        return cls(
            config.durable_receivers_max,
            config.durable_notifications_max,
            config.durable_bytes_max,
            all_size_bytes_max=config.durable_all_bytes_max,
        )
