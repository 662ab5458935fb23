"""A store whose commits the test controls."""

from typing import Any

from pubsub_cluster.coordinator.storage.change_log import Committed
from pubsub_cluster.storage.change_groups import Change


class StoppedStore:
    """A store whose commits finish when and how the test says."""

    def __init__(self) -> None:
        self.groups = 0
        self.reports: list[Committed] = []

    def commit(self, _changes: list[Change], _origin: Any) -> int:
        self.groups += 1
        return self.groups

    def poll(self) -> list[Committed]:
        found, self.reports = self.reports, []
        return found

    def resume(self) -> None:
        pass
