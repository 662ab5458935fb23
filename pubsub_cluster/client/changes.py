"""The released import path of `api.changes`."""

from pubsub_cluster.api.changes import *  # noqa: F403
