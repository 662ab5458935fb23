"""The released import path of `api.matches`."""

from pubsub_cluster.api.matches import *  # noqa: F403
