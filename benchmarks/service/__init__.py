"""A whole service under load. `phases` has the course of a run."""

from importlib.util import find_spec
from pathlib import Path

import pubsub_cluster

# The measured package may be that of the last release, which gets today's clock and runner.
if find_spec("pubsub_cluster.papers") is None:
    pubsub_cluster.__path__.append(str(Path(__file__).resolve().parents[2] / "pubsub_cluster"))
