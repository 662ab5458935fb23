"""Counts the memory that large batches hold until they are stored, against ``routing_bytes_max``."""

from collections.abc import Callable

from pubsub_cluster.base.errors import BusyError, LimitError

RETRY_AFTER_S = 0.5


class Budget:
    """The memory of one large batch. `total_bytes` returns that of all, including this one."""

    def __init__(self, bytes_max: int, total_bytes: Callable[[], int]) -> None:
        self._bytes_max, self._total_bytes = bytes_max, total_bytes
        self.size_bytes = 0

    def check(self, size_bytes: int) -> None:
        """Raise `LimitError` if so much more can never fit, or `BusyError` if other batches have the room."""
        if self.size_bytes + size_bytes > self._bytes_max:
            raise LimitError(
                "routing the batch to its queues needs too much memory",
                seen=self.size_bytes + size_bytes,
                limit=self._bytes_max,
                remedy="Publish fewer events at a time, or raise routing_bytes_max.",
                limit_name="routing_bytes_max",
            )
        if self._total_bytes() + size_bytes > self._bytes_max:
            raise BusyError(
                "other large batches are being routed to their queues",
                remedy="Retry after `retry_after_s`.",
                retry_after_s=RETRY_AFTER_S,
            )

    def take(self, size_bytes: int) -> None:
        """Count memory that is kept until the end; raises what `check` does."""
        self.check(size_bytes)
        self.size_bytes += size_bytes

    def release(self, size_bytes: int) -> None:
        """Count memory that is freed before the end."""
        self.size_bytes -= size_bytes
