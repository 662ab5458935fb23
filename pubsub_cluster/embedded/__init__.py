"""`Engine`: the cluster's catalogue, layouts and kernels in one process, without sockets.

It serves programs that want to match events without running a cluster. It reuses the cluster's code to
validate changes, build layouts and match, so that both accept the same rules and find the same matches.

Start with `engine`, which puts one lock around the subscriptions (`table`) and the `matcher`. `shared`
matches in the caller's process too, but against the subscriptions of a running cluster.
"""

from pubsub_cluster.calls.explanation import Explanation
from pubsub_cluster.embedded.engine import Engine
from pubsub_cluster.embedded.results import Subscribed

__all__ = ["Engine", "Explanation", "Subscribed"]
