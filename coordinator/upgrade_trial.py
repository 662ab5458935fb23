"""Loads the rules of an earlier release's data directory on trial, before anything in it is converted.

Opening the change log and the outbox converts them, after which that release refuses them. So what can refuse
a start is tried first, read-only. The result becomes a snapshot, and the real recovery
need not compile the rules again.
"""

import logging
import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, cast

import numpy as np
import orjson

from pubsub_cluster.base.errors import PubSubError, StartError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.maintenance.layout_import import check_same_folder
from pubsub_cluster.coordinator.queues.store import outbox_migration
from pubsub_cluster.coordinator.queues.store.outbox_store import check_outbox
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage import change_log_format
from pubsub_cluster.coordinator.storage.change_log import ChangeLog, check_change_log
from pubsub_cluster.coordinator.storage.schema_store import with_stored_schema
from pubsub_cluster.coordinator.subscriptions.engine_support import check_stored, limits_of, reader_of
from pubsub_cluster.coordinator.transport.sockets import check_bindable
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.snapshots import Snapshot, SnapshotInfo, newest_snapshot, write_snapshot
from pubsub_cluster.shm.catalogue import CatalogueWriter
from pubsub_cluster.shm.catalogue.packed import pack_catalogue
from pubsub_cluster.shm.catalogue.rows import live_rows
from pubsub_cluster.storage.change_groups import Change, decode_changes
from pubsub_cluster.system.shared_memory import SHM_PLACE

log = logging.getLogger("pubsub_cluster.coordinator")


class _Log(NamedTuple):
    """A change log that is not converted yet, with the methods that `with_stored_schema` needs."""

    connection: sqlite3.Connection
    path: Path
    state: change_log_format.LogState
    version: int

    def stored_schema(self) -> str | None:
        return self.state.schema

    def is_empty(self) -> bool:
        return not self.version

    def keep_schema(self, schema_json: str) -> None:
        """Leave it to the real start."""

    def changes(self, after: int) -> Iterator[Change]:
        for body in change_log_format.unprepared_bodies(self.connection, after):
            yield from [one for one in decode_changes(body, self.path) if one.version > after]


def try_upgrade(resources: Resources) -> Snapshot | None:
    """Load the stored rules if the start will convert files; return them unless a snapshot had them.

    Raises
    ------
    StartError, StoreError
        The start would be refused. No file has changed.
    """
    config, data_dir = resources.config, resources.data_dir
    file = check_change_log(data_dir, config.durability)
    with check_outbox(data_dir, config.durability).peeking() as connection:
        converts = outbox_migration.is_of_earlier_format(connection)
    with file.peeking() as connection:
        if not (converts or change_log_format.is_of_earlier_format(connection)):
            return None
        if config.listen is not None:  # the HTTP port is bound already
            check_bindable(config.listen)
        if not (version := change_log_format.stored_end(connection)[0]):
            return None
        stored = _Log(connection, file.path, change_log_format.unprepared_state(connection), version)
        check_same_folder(config, stored.state.layout_folder)
        config = with_stored_schema(config, cast(ChangeLog, stored))
        # In shared memory, because a lack of it refuses a start too.
        catalogue = resources.spare_catalogue()
        try:
            return _loaded(stored, config, data_dir, catalogue)
        finally:
            catalogue.unlink()


def _loaded(
    stored: _Log, config: ClusterConfig, data_dir: Path, catalogue: CatalogueWriter
) -> Snapshot | None:
    """Do what `MaintenanceService.recover` does."""
    registry = Registry(catalogue, config.schema, limits_of(config), reader_of(config))
    state, after = stored.state, 0
    with newest_snapshot(data_dir, state.lineage, state.schema or "null", stored.version) as snapshot:
        if snapshot is not None:
            _take_over(registry, snapshot)
            after = snapshot.facts.version
    registry.replay(lambda: stored.changes(after))
    check_stored(config, registry)
    if after:
        registry.check_conditions(lambda: True)
        return None
    counts, schema = catalogue.counts(), orjson.dumps(config.schema.to_json()).decode()
    rows = live_rows(catalogue.columns, counts.rows, stored.version)
    return Snapshot(
        SnapshotInfo(state.lineage, stored.version, max(registry.next_handle, state.handle + 1), schema),
        pack_catalogue(catalogue.columns, counts, stored.version),
        registry.row_versions.versions_of(rows).astype(np.int64),
        registry.details,
    )


def _take_over(registry: Registry, snapshot: Snapshot) -> None:
    try:
        registry.take_over(snapshot)
    except PubSubError as error:
        raise StartError(
            f"the stored subscriptions do not fit: {error.condition}",
            seen=error.seen,
            limit=error.limit,
            remedy=f"Start with as large a `subscriptions_max` and {SHM_PLACE} as they were created with.",
        ) from error


def keep_trial(loaded: Snapshot, data_dir: Path, store: ChangeLog) -> None:
    """Store the result of `try_upgrade` for the converted log. Without room, recovery compiles it again."""
    try:
        write_snapshot(data_dir, loaded.facts._replace(lineage=store.lineage), *loaded[1:])
    except (OSError, PubSubError) as error:
        log.warning(
            "the upgraded rules are compiled once more, because no snapshot can be written: %s", error
        )
