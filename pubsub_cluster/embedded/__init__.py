"""`Engine`: the cluster's catalogue, layouts and kernels in one process, without sockets."""

from __future__ import annotations

from pubsub_cluster.calls.explanation import Explanation
from pubsub_cluster.embedded.engine import Engine
from pubsub_cluster.embedded.results import Subscribed

__all__ = ["Engine", "Explanation", "Subscribed"]
