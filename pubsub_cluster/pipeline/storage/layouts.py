"""Opens a layout folder on the driver, wherever it is, and prepares it for executors.

A folder behind a URI is copied into the driver's cache, and one of another release is upgraded there. Either
way, planning sees local files of the current format.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import threading
from collections import OrderedDict
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakKeyDictionary

import orjson

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.directory import directory_columns
from pubsub_cluster.pipeline.layers import LAYER_FACT, Layers
from pubsub_cluster.pipeline.spark.features import is_connect, is_local
from pubsub_cluster.pipeline.storage.cache import HOLD_FILE, cache_entry, fetch
from pubsub_cluster.pipeline.storage.files import Location, load_json, local_copy, locate
from pubsub_cluster.pipeline.storage.remote import RemotePath
from pubsub_cluster.pipeline.storage.shipping import Selection, Shipment, ship
from pubsub_cluster.shm.catalogue import CatalogueReader
from pubsub_cluster.storage import layout_folder
from pubsub_cluster.storage.holds import hold
from pubsub_cluster.storage.layout_folder import MANIFEST_FILE, LayoutGeneration, MappedChanges, open_folder
from pubsub_cluster.tuner.builder import build_layout

if TYPE_CHECKING:
    from pyspark.sql import SparkSession

SHARED_DISK_SETTING = "spark.pubsub_cluster.sharedDisk"
GENERATIONS_HELD = 8
"""A DataFrame may run at any time, so a driver protects the generations that it used last from pruning."""


class _Held(NamedTuple):
    descriptor: int
    shipments: WeakKeyDictionary[Any, Shipment]
    layer: str | None  # its location; a stream holds its layers until it calls `release`


_held: OrderedDict[str, _Held] = OrderedDict()
_lock = threading.RLock()


def open_layout(layout: str | Path | LayoutGeneration, spark: SparkSession | None) -> LayoutGeneration:
    """Return the active generation of a path or URI, or the given generation, as local files.

    Raises
    ------
    StoreError
        The layout is missing, damaged or cannot be reached.
    """
    if not isinstance(layout, LayoutGeneration):
        return open_generation(locate(layout, spark))
    if layout.folder.exists() and all(map(layout_folder.is_current, layout.paths)):
        return layout
    return open_generation(locate(layout.location, spark).parent, layout.generation)


def open_generation(root: Location, number: int | None = None) -> LayoutGeneration:
    """Like `open_layout`, for a generation by its number."""
    if number is None:
        number = _read(root / layout_folder.CURRENT_FILE)["generation"]
    if isinstance(root, Path):
        generation = open_folder(root, number)
        if all(map(layout_folder.is_current, generation.paths)):
            return generation
    source = root / layout_folder.generation_name(number)
    manifest = orjson.dumps(_read(source / MANIFEST_FILE))
    key = _key(source, manifest)
    with _lock, cache_entry(key, number, manifest) as folder:
        copy = open_folder(folder.parent, number)._replace(origin=str(source))
        if key not in _held or not all(map(Path.exists, copy.paths)):
            _fill(copy, source)
        _hold(copy)
    return copy


def select_parts(
    spark: SparkSession | None, generation: LayoutGeneration, bundles: Sequence[tuple[int, ...]]
) -> tuple[Selection, ...]:
    """Return what tasks need to open each bundle of parts, and keep the generation available to them.

    Without a session, the selections are for this process.
    """
    shipment = None
    with _lock:
        key = _hold(generation)
        if spark is not None and not _executors_see(spark, generation):
            shipments, scope = _held[key].shipments, spark if is_connect(spark) else spark.sparkContext
            if scope not in shipments:
                shipments[scope] = ship(spark, generation, key)
            shipment = shipments[scope]
    root, made_ns = str(generation.folder.parent), (generation.folder / MANIFEST_FILE).stat().st_mtime_ns
    return tuple(Selection(root, generation.generation, made_ns, parts, shipment) for parts in bundles)


def select_layers(
    spark: SparkSession | None, rules: Layers, bundles: Sequence[tuple[int, ...]]
) -> list[Selection]:
    """Do `select_parts` for the base. All bundles need the newer layers, but only one matches them."""
    base, *newer = rules.layouts
    wholes = [select_parts(spark, one, [tuple(range(len(one.parts)))])[0] for one in newer]
    deltas = tuple(zip(wholes, rules.handle_offsets[1:], strict=True))
    selections = enumerate(select_parts(spark, base, bundles))
    return [one._replace(deltas=deltas, matches_deltas=not at) for at, one in selections]


def stored_changes(generation: LayoutGeneration, spark: SparkSession | None) -> Iterator[MappedChanges]:
    """Yield a generation's change files, which have the rules as they were written; raises `StoreError`."""
    if generation.subscriptions and not generation.changes:
        raise StoreError(
            "the layout has no change files, which hold the rules' texts and metadata",
            seen=generation.location,
            remedy="Build it again: pubsub-cluster pipeline build",
        )
    for one in generation.changes:
        local = generation.folder / one.file  # a copy of a remote generation has only the parts
        with local_copy(local if local.exists() else locate(generation.location, spark) / one.file) as path:
            yield layout_folder.map_changes(path)


def release(layer: LayoutGeneration) -> None:
    """Stop keeping a layer available to tasks."""
    with _lock:
        for key in [key for key, held in _held.items() if held.layer == layer.location]:
            os.close(_held.pop(key).descriptor)


def _executors_see(spark: SparkSession, generation: LayoutGeneration) -> bool:
    if is_local(spark):
        return True
    # Spark Connect never releases artifacts, so it sends plain folders only on request.
    is_shared = spark.conf.get(SHARED_DISK_SETTING, str(is_connect(spark))) or ""
    return generation.origin is None and is_shared.lower() == "true"


def _read(path: Location) -> dict[str, Any]:
    return layout_folder.checked_json(str(path), partial(load_json, path))


def _key(folder: Location, manifest: bytes) -> str:
    """Name a generation's content. The manifest has a random id for each build."""
    made_ns = (folder / MANIFEST_FILE).stat().st_mtime_ns if isinstance(folder, Path) else 0
    identity = str(folder), made_ns, manifest, layout_folder.part_versions()
    return hashlib.sha256(repr(identity).encode()).hexdigest()[:32]


def _hold(generation: LayoutGeneration) -> str:
    """Protect a generation from pruning, or its copy from eviction, and return its key."""
    folder = generation.folder
    if generation.origin is None:
        file = folder / MANIFEST_FILE
        key = _key(folder, file.read_bytes())
    else:
        file, key = folder.parent / HOLD_FILE, folder.parent.name
    if key not in _held:
        layer = generation.location if LAYER_FACT in generation.facts else None
        _held[key] = _Held(hold(file), WeakKeyDictionary(), layer)
    _held.move_to_end(key)
    for old in [one for one, held in _held.items() if held.layer is None][:-GENERATIONS_HELD]:
        os.close(_held.pop(old).descriptor)
    return key


def _fill(copy: LayoutGeneration, source: Location) -> None:
    """Copy the parts into a cache entry, and upgrade those of another release."""
    for path in copy.paths:
        fetch(path, layout_folder.PART_KIND, partial(_copy, source / path.name))
        if layout_folder.is_current(path):
            continue
        changes = layout_folder.changes_of_part(copy, path)
        for file in changes:
            fetch(file, layout_folder.CHANGES_KIND, partial(_copy, source / file.name))
        packed = layout_folder.recompile_part(copy, path)
        layout = build_layout(CatalogueReader.over(packed), packed.counts, copy.facts["version"], None, 1)
        groups = (group for file in changes for _, group in layout_folder.map_changes(file).groups)
        layout_folder.write_part(path, packed, layout, directory_columns(groups, packed))
        for file in changes:
            file.unlink()


def _copy(source: Location, target: Path) -> None:
    try:
        if isinstance(source, RemotePath):
            source.download(target)
        else:
            shutil.copyfile(source, target)
    except FileNotFoundError:
        raise StoreError(
            "a file of the layout is missing",
            seen=str(source),
            remedy="Copy the whole folder, or build it again: pubsub-cluster pipeline build",
        ) from None
