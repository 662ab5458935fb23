"""The released import path of `base.errors`."""

from pubsub_cluster.base.errors import *  # noqa: F403
