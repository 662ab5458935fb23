"""The actions of ``pubsub-cluster tune``."""

from dataclasses import dataclass
from typing import Any

from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.maintenance.jobs import MaintenanceService
from pubsub_cluster.coordinator.scheduling.scheduler import Scheduler
from pubsub_cluster.coordinator.subscriptions.engine_support import needs_layout_engine
from pubsub_cluster.coordinator.tuning.layout_reports import LayoutReports
from pubsub_cluster.coordinator.tuning.settings import RuntimeSettings
from pubsub_cluster.coordinator.tuning.tuner_state import TunerState


@dataclass(kw_only=True, eq=False, repr=False)
class TuneHandler:
    """Reports the tuner's state and changes its settings."""

    config: ClusterConfig
    scheduler: Scheduler
    tuner: TunerState
    runtime_settings: RuntimeSettings
    maintenance: MaintenanceService
    layouts: LayoutReports

    def answer(self, request: str, action: str, name: object, value: object, path: object) -> dict[str, Any]:
        """Carry out ``pubsub-cluster tune ACTION``; return what it prints, or the job that it is."""
        if action not in ("show", "set"):
            needs_layout_engine(self.config, "does not support tuning")
        match action:
            case "show":
                return self._tuning()
            case "now":
                self.tuner.policy.asked = True
                # Callers wait for a later generation. One that has begun may lack their changes.
                begun = self.tuner.building.generation if self.tuner.building else self.scheduler.pending
                return {"asked": True, "generation": begun or self.scheduler.current}
            case "set":
                self.runtime_settings.set(name, value)
            case "freeze" | "thaw":
                self.runtime_settings.freeze(action == "freeze")
            case "import_statistics":
                return {"job": self.maintenance.submit("statistics", request, path).number}
            case "clear_statistics":
                self.runtime_settings.take_statistics(None)
            case _:
                raise NotImplementedError(action)
        return {"settings": self.runtime_settings.status()}

    def _tuning(self) -> dict[str, Any]:
        scheduler, policy = self.scheduler, self.tuner.policy
        current = scheduler.generations[scheduler.current]
        shard_cost: dict[int, int] = {}
        for shard_idx in current.shard_of_partition(scheduler.pool_manager.pool.shards):
            shard_cost[shard_idx] = shard_cost.get(shard_idx, 0) + 1
        return {
            "generation": scheduler.current,
            "pending": scheduler.pending,
            "in_use": {str(number): found.bound_batches for number, found in scheduler.generations.items()},
            "base_rows": policy.base_rows,
            "delta_rows": policy.rows - policy.base_rows,
            "kernel_us_per_task": round(policy.base_us, 1),
            "delta_us_per_task": round(policy.delta_us, 1),
            "sampled_events": policy.sample_count,
            "settings": self.runtime_settings.status(),
            "unused_settings": self.runtime_settings.unused(),
            "statistics": self.runtime_settings.statistics(),
            "constants": self.tuner.constants,
            "partitions_per_shard": {str(shard): count for shard, count in sorted(shard_cost.items())},
            "layout": self.layouts.priced(self.tuner.summary),
            "history": self.tuner.history,
        }
