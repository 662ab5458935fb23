"""Measures a whole service under load, with a publisher, an editor of rules and a consumer at once.

It uses only the public API, and `oracle` works out the right answers without any code of the product. Start
with `phases`, which has the course of a run. `sites` lists the measured services.
"""

from importlib.util import find_spec
from pathlib import Path

import pubsub_cluster

# The measured package may be that of the last release, which gets today's clock and runner.
if find_spec("pubsub_cluster.papers") is None:
    pubsub_cluster.__path__.append(str(Path(__file__).resolve().parents[2] / "pubsub_cluster"))
