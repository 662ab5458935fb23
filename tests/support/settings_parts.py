"""Stand-ins for the parts that settings act on."""

from pathlib import Path
from types import SimpleNamespace
from typing import Any

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.tuning.settings import RuntimeSettings
from pubsub_cluster.tuner.messages import Tune


class Parts:
    """The parts of a coordinator that settings act on."""

    def __init__(self, data_dir: Path, **settings: Any) -> None:
        self.sent: list[Tune] = []
        self.config = ClusterConfig(data_dir=data_dir, **settings)
        self.tuner = SimpleNamespace(policy=SimpleNamespace(retune_interval_s=0.0, asked=False), summary={})
        self.self_check = SimpleNamespace(row_count=0)
        self.multicast = SimpleNamespace(threshold=None)
        self.groups = SimpleNamespace(group_count=0)
        self.backend = SimpleNamespace(send_tuner=self.sent.append)
        self.settings = RuntimeSettings(
            config=self.config,
            backend=self.backend,
            tuner=self.tuner,
            self_check=self.self_check,
            multicast=self.multicast,
            groups=self.groups,
            data_dir=data_dir,
        )


def failing(*_: Any) -> None:
    raise StoreError("the settings could not be saved")
