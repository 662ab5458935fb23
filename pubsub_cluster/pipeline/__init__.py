"""Spark jobs that prepare data, compute statistics, build layouts and match events.

They match tables and streams with the cluster's own engine, because a SQL join would be a second matcher with
different semantics. The functions take and return DataFrames and use the caller's session. A cluster needs
neither this package nor pyspark.

Start with `batch`, which has `match` for tables. `stream` has `match_stream`, and `source` connects Spark to
a running cluster.
"""

import importlib
from typing import TYPE_CHECKING, Any

from pubsub_cluster.system.platforms import require_cluster_support

if TYPE_CHECKING:
    from pubsub_cluster.pipeline.batch import match as match
    from pubsub_cluster.pipeline.batch import match_events as match_events
    from pubsub_cluster.pipeline.batch import match_files as match_files
    from pubsub_cluster.pipeline.building.job import build as build
    from pubsub_cluster.pipeline.checking import check_rules as check_rules
    from pubsub_cluster.pipeline.rules import RuleFiles as RuleFiles
    from pubsub_cluster.pipeline.rules import RuleTable as RuleTable
    from pubsub_cluster.pipeline.running_cluster import RunningCluster as RunningCluster
    from pubsub_cluster.pipeline.stream import arriving_files as arriving_files
    from pubsub_cluster.pipeline.stream import arriving_messages as arriving_messages
    from pubsub_cluster.pipeline.stream import match_stream as match_stream
    from pubsub_cluster.pipeline.streaming.query import stream_metrics as stream_metrics

_MODULE_OF = {
    "RuleFiles": "rules",
    "RuleTable": "rules",
    "RunningCluster": "running_cluster",
    "arriving_files": "stream",
    "arriving_messages": "stream",
    "build": "building.job",
    "check_rules": "checking",
    "match": "batch",
    "match_events": "batch",
    "match_files": "batch",
    "match_stream": "stream",
    "stream_metrics": "streaming.query",
}
# Without this, `import *` would also bind the subpackages, and one of them is called `spark`.
__all__ = list(_MODULE_OF)


if not TYPE_CHECKING:  # or a type checker would accept every misspelt name

    def __getattr__(name: str) -> Any:
        """Import on first use, because parts of this package work without pyspark."""
        if name not in _MODULE_OF:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        require_cluster_support("matching on Spark")
        return getattr(importlib.import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
