"""The released import path of `base.user_warnings`."""

from pubsub_cluster.base.user_warnings import *  # noqa: F403
