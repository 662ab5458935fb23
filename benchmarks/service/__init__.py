"""A whole service under load. `phases` has the course of a run."""

from pathlib import Path

import pubsub_cluster.benchmarks

# The measured package may be that of an older checkout, which must get the same searches and the same clock.
_OURS = str(Path(__file__).resolve().parents[2] / "pubsub_cluster" / "benchmarks")
if _OURS not in pubsub_cluster.benchmarks.__path__:
    pubsub_cluster.benchmarks.__path__.insert(0, _OURS)
