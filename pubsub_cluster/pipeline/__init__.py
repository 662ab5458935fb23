"""Spark jobs that prepare data, compute statistics, build layouts and match events.

Functions take and return DataFrames and use the caller's session. A cluster does not need this package or
pyspark. Start with `match` for tables, `match_stream` for streams and `source` for a running cluster.
"""

from __future__ import annotations

import importlib
from typing import Any

from pubsub_cluster.system.platforms import require_cluster_support

# `build` and `match` are modules, which can be called; see `pipeline.callable_module`.
_MODULE_OF = {
    "RuleFiles": "rules",
    "RuleTable": "rules",
    "RunningCluster": "running_cluster",
    "arriving_files": "stream",
    "arriving_messages": "stream",
    "match_events": "match",
    "match_files": "match",
    "match_stream": "stream",
}
# Without this, `import *` would also bind the subpackages, and one of them is called `spark`.
__all__ = ["build", "match", *_MODULE_OF]  # noqa: PLE0604


def __getattr__(name: str) -> Any:
    """Import on first use, because parts of this package work without pyspark."""
    if name in __all__:
        require_cluster_support("matching on Spark")
    if name not in _MODULE_OF:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
