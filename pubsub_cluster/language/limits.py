"""The released import path of `base.limits`."""

from pubsub_cluster.base.limits import *  # noqa: F403
