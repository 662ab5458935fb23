"""The released import path of `protocol.paths`."""

from pubsub_cluster.protocol.paths import (
    client_endpoint,
    default_data_dir,
    ensure_private_dir,
    socket_path,
)

__all__ = ["client_endpoint", "default_data_dir", "ensure_private_dir", "socket_path"]
