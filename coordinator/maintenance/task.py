"""The message that describes a job to the storage maintenance process."""

from pathlib import Path
from typing import Any

import msgspec

from pubsub_cluster.base.limits import INT64_MAX
from pubsub_cluster.coordinator.storage.change_log import STORE_FILE

UNREADABLE_LOG = "the change log cannot be read"
"""The condition with which a job fails on a damaged log."""


class MaintenanceTask(msgspec.Struct, frozen=True):
    """A maintenance job and the cluster state at its submission.

    Attributes
    ----------
    kind : str
        ``snapshot``, ``check``, ``backup``, ``restore``, ``statistics``; ``verify`` is for
        `pubsub_cluster._verification`.
    data_dir, path : str
        `path` is the backup or statistics file.
    lineage, schema : str
        Of the change log.
    version : int
        The last applied change.
    next_handle : int
    catalogue, counts
        The catalogue's segment, and what it holds.
    layout : str or None
        Segment of the active layout; `base_counts` is its coverage and `generation` its number.
    sample : int
        Subscriptions that `verify` compares one by one.
    given_schema : str or None
        The schema that the cluster was started with; None: whatever is stored.
    credentials : bool
        Whether a backup gets accounts and webhook secrets, or a restore may take accounts.
    layout_summary : dict or None
        The tuner's summary of `layout`, if a snapshot is to cache that.
    is_after_start : bool
        A check then leaves a large alert state for later.
    descriptors : dict of str to int
        Of the segments, by name; the process inherits them.
    is_full : bool
        A backup then is a data directory.
    progress_fd : int or None
        An inherited file for `write_progress`.
    """

    kind: str
    data_dir: str
    lineage: str
    schema: str
    version: int
    next_handle: int
    catalogue: str
    counts: tuple[int, ...]
    limits: dict[str, int]
    path: str = ""
    layout: str | None = None
    base_counts: tuple[int, ...] = ()
    generation: int = 0
    sample: int = 0
    given_schema: str | None = None
    clock_us: int = 0
    credentials: bool = True
    queues_max: int = INT64_MAX
    layout_summary: dict[str, Any] | None = None
    is_after_start: bool = False
    descriptors: dict[str, int] = {}
    is_full: bool = False
    progress_fd: int | None = None

    @property
    def store_path(self) -> Path:
        """The change log."""
        return Path(self.data_dir) / STORE_FILE
