"""Initialises an empty data directory from a layout folder built by the pipeline.

The folder's catalogue becomes a snapshot, and its changes enter the change log in one transaction. Normal
recovery follows, and the folder is no longer required. If it has a single part and no subscription has
changed, its layout serves as the first generation.

The data directory records its source folder, so restarting with the same settings is idempotent.
"""

import contextlib
import logging
import os
import uuid
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import numpy as np
import orjson

from pubsub_cluster.base.errors import PubSubError, StartError, StoreError
from pubsub_cluster.coordinator.config import ClusterConfig
from pubsub_cluster.coordinator.maintenance.backup import replace_changes
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage.change_log import ChangeLog
from pubsub_cluster.language.schema import EMPTY_SCHEMA
from pubsub_cluster.registry.registry import Registry
from pubsub_cluster.registry.snapshots import SnapshotInfo, write_snapshot
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.merge import append_packed
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_catalogue
from pubsub_cluster.shm.index.layout import layout_lengths, move_layout
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.storage.details import Details
from pubsub_cluster.storage.layout_folder import (
    LayoutGeneration,
    is_current,
    map_changes,
    map_part,
    open_folder,
)
from pubsub_cluster.tuner import messages as wire

FIRST_GENERATION = 1
log = logging.getLogger("pubsub_cluster.coordinator")


def open_store(config: ClusterConfig, data_dir: Path) -> ChangeLog:
    """Open the change log of a data directory, filled from the layout folder if one is given.

    Raises
    ------
    StoreError
        The log or the folder is unusable; the log is unchanged.
    StartError
        The data directory is not empty, or the folder conflicts with the settings.
    """
    store = ChangeLog(data_dir, config.durability)
    if config.layout is None:
        return store
    folder = os.path.realpath(config.layout)
    with contextlib.closing(store):
        is_new, known = store.is_empty(), store.state().layout_folder
    if is_new:
        _take(open_folder(Path(folder)), folder, config, data_dir)
    else:
        check_same_folder(config, known)
    return ChangeLog(data_dir, config.durability)


def check_same_folder(config: ClusterConfig, known: str | None) -> None:
    """Raise `StartError` if another layout folder is given than the one that filled a change log."""
    if config.layout is not None and os.path.realpath(config.layout) != known:
        raise StartError(
            "cannot import a layout folder: the data directory already contains subscriptions",
            seen=str(config.data_dir),
            remedy="Start without --layout to keep them, or choose a new directory with --data.",
        )


def _take(found: LayoutGeneration, folder: str, config: ClusterConfig, data_dir: Path) -> None:
    """Fill an empty change log from a layout folder and write its snapshot."""
    _check(found, config)
    catalogue = _catalogue(found)
    changes = [map_changes(found.folder / one.file) for one in found.changes]
    handle = np.concatenate([np.zeros(0, np.uint64), *(one.handle for one in changes)])
    order = np.argsort(handle, kind="stable")
    if not np.array_equal(handle[order], catalogue.columns["handle"]):
        raise StoreError(
            "the layout folder's parts and change files do not hold the same subscriptions",
            seen=len(handle),
            limit=catalogue.counts.rows,
            remedy="Build it again: pubsub-cluster pipeline build",
        )
    details = Details()
    for one in changes:
        details.add(one.details)
    schema, lineage = orjson.dumps(found.schema.to_json()).decode(), uuid.uuid4().hex
    version, next_handle = found.facts["version"], found.facts["next_handle"]
    facts = SnapshotInfo(lineage, version, next_handle, schema)
    write_snapshot(data_dir, facts, catalogue, order.astype(np.int64) + 1, details)

    def groups() -> Iterator[tuple[bytes, list[Change]]]:
        for one in changes:
            yield from one.groups

    replace_changes(
        data_dir,
        groups(),
        version,
        lineage=lineage,
        schema=schema,
        handle=next_handle - 1,
        layout_folder=folder,
        layout_build=found.facts["build"],
    )


def _check(found: LayoutGeneration, config: ClusterConfig) -> None:
    if config.schema not in (EMPTY_SCHEMA, found.schema):
        raise StartError(
            "the layout folder was built with a different schema",
            seen=sorted(found.schema.names),
            limit=sorted(config.schema.names),
            remedy="Start without a schema, or build the folder with this one.",
        )
    if found.subscriptions > config.limits.subscriptions_max:
        raise StartError(
            "the layout folder exceeds the cluster's subscription limit",
            seen=found.subscriptions,
            limit=config.limits.subscriptions_max,
            remedy="Start with a larger `subscriptions_max` limit.",
        )
    if sum(one.subscriptions for one in found.changes) != found.subscriptions:
        raise StoreError(
            "the layout folder has no change files, so it supports matching only",
            seen=sum(one.subscriptions for one in found.changes),
            limit=found.subscriptions,
            remedy="Build it with: pubsub-cluster pipeline build",
        )


def _catalogue(found: LayoutGeneration) -> PackedCatalogue:
    """Return the rows of all parts, by handle."""
    parts = []
    for path in found.paths:
        reader = map_part(path).catalogue
        columns = reader.columns._asdict()
        del columns["removed_version"]
        parts.append(PackedCatalogue(reader.capacity, columns))
    if len(parts) == 1:
        return parts[0]
    writer = CatalogueWriter.in_memory(max(1, found.subscriptions))
    for part in parts:
        append_packed(writer, part)
    return pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 0)


def prebuilt_layout(resources: Resources, store: ChangeLog, registry: Registry) -> wire.Built | None:
    """Load the layout folder's index as the first generation; None unless it covers the current catalogue."""
    config = resources.config
    if config.layout is None:
        return None
    try:
        found = open_folder(config.layout)
        is_same = store.state().layout_build == found.facts["build"]
        if not is_same or len(found.parts) != 1 or registry.version != found.facts["version"]:
            return None
        return _as_built(resources, registry, found)
    except PubSubError as error:
        log.warning("cannot use the layout folder's index; building a new one: %s", error)
        return None


def _as_built(resources: Resources, registry: Registry, found: LayoutGeneration) -> wire.Built | None:
    """Copy the single part's layout into a segment and return a tuner-style build message."""
    layout = map_part(found.paths[0]).layout if is_current(found.paths[0]) else None
    if layout is None:
        return None
    counts = tuple(registry.catalogue.counts())
    if tuple(layout.counts) != counts or len(layout.partition_cost) != resources.config.partitions:
        return None
    cost: list[float] = layout.partition_cost.tolist()
    columns: list[Any] = list(layout)
    segment = move_layout(columns, layout_lengths(layout), FIRST_GENERATION, resources.owner)
    name = segment.name
    segment.close()
    summary = {**found.facts["layouts"][0], "sampled_events": found.facts["sampled_events"]}
    return wire.Built(FIRST_GENERATION, name, counts, registry.version, cost, summary)
