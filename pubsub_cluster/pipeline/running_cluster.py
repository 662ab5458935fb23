"""Names a running cluster, so that a Spark job can follow its rules or publish to it."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pubsub_cluster.protocol.paths import with_environment

if TYPE_CHECKING:
    from pubsub_cluster.client import Client


@dataclass(frozen=True)
class RunningCluster:
    """How to reach a cluster. It holds no connection and no secret, so Spark can send it to other processes.

    Attributes
    ----------
    data_dir, endpoint, timeout_s, tenant
        As for `Client`.
    credentials : path, optional
        A credentials file, which must exist on each host that connects.

    Notes
    -----
    ``$PUBSUB_CLUSTER_ENDPOINT`` and ``$PUBSUB_CLUSTER_CREDENTIALS`` apply as for `Client`. They are read when
    the object is made, so executors need not have them.
    """

    data_dir: str | Path | None = None
    endpoint: str | None = None
    credentials: str | Path | None = None
    timeout_s: float = 60.0
    tenant: str | None = None

    def __post_init__(self) -> None:
        """Fill in what the environment names."""
        endpoint, credentials = with_environment(
            self.data_dir, self.endpoint, self.credentials, None, self.tenant
        )
        vars(self).update(endpoint=endpoint, credentials=credentials)

    def client(self, **options: Any) -> Client:
        """Return a new client, which the caller closes; `options` are further arguments of `Client`."""
        from pubsub_cluster.client import Client

        return Client(**(vars(self) | options))
