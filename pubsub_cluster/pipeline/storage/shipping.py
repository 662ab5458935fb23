"""Sends a layout to executors that have no disk in common with the driver.

Python workers have neither Spark's file systems nor its credentials. So the parts travel as broadcast
variables, which a worker reads only if its host's cache lacks the part. Unlike files from ``addFile``, they
are released when no job refers to them, which a stream with many generations needs. Spark Connect has no
broadcasts and sends artifacts instead.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.pipeline.spark.features import is_connect
from pubsub_cluster.pipeline.storage.cache import cache_entry, fetch
from pubsub_cluster.pipeline.storage.files import scratch_folder
from pubsub_cluster.storage.layout_folder import (
    MANIFEST_FILE,
    PART_KIND,
    LayoutGeneration,
    generation_name,
    open_folder,
)

if TYPE_CHECKING:
    from pyspark import Broadcast
    from pyspark.sql import SparkSession

CHUNK_BYTES = 32 << 20
"""Size of one broadcast variable, which each process that relays it holds in memory."""


@dataclass(frozen=True)
class Shipment:
    """A generation in transit. Each part is a list of broadcasts, or the name of an artifact."""

    key: str
    manifest: bytes = field(compare=False, repr=False)
    parts: list[list[Broadcast[bytes]] | str] = field(compare=False, repr=False)


class Selection(NamedTuple):
    """A small, picklable reference to some parts of a layout.

    Attributes
    ----------
    root : str
        The layout folder on the driver.
    made_ns : int
        Modification time of the manifest, to distinguish a folder that was deleted and rebuilt.
    shipment : Shipment or None
        None if workers read `root` themselves.
    deltas : tuple of (Selection, int)
        Newer layers (`pipeline.layers`), each with the offset of its handles.
    matches_deltas : bool
        If not, they only hide the rules that they replace.
    """

    root: str
    generation: int
    made_ns: int
    parts: tuple[int, ...]
    shipment: Shipment | None = None
    deltas: tuple[tuple[Selection, int], ...] = ()
    matches_deltas: bool = True


def ship(spark: SparkSession, generation: LayoutGeneration, key: str) -> Shipment:
    """Hand the parts of a local generation to Spark."""
    manifest = (generation.folder / MANIFEST_FILE).read_bytes()
    if is_connect(spark):
        return Shipment(key, manifest, [_as_artifact(spark, path, key) for path in generation.paths])
    return Shipment(key, manifest, [_as_broadcasts(spark, path) for path in generation.paths])


def _as_broadcasts(spark: SparkSession, path: Path) -> list[Broadcast[bytes]]:
    with path.open("rb") as file:
        return [spark.sparkContext.broadcast(chunk) for chunk in iter(partial(file.read, CHUNK_BYTES), b"")]


def _as_artifact(spark: SparkSession, path: Path, key: str) -> str:
    name = f"{key}-{path.name}"  # a session's artifacts share one folder
    with scratch_folder() as scratch:
        (scratch / name).symlink_to(path)
        spark.addArtifacts(str(scratch / name), file=True)
    return name


@contextlib.contextmanager
def received(selection: Selection) -> Iterator[LayoutGeneration]:
    """Yield the generation in a worker. The selected parts are local files until the block ends."""
    shipment = selection.shipment
    if shipment is None:
        folder = Path(selection.root, generation_name(selection.generation))
        if not folder.is_dir():
            raise StoreError(
                "an executor cannot see the layout folder, or the generation no longer exists",
                seen=str(folder),
                remedy="Mount the folder at this path on every host, or give the layout as a URI.",
            )
        yield open_folder(folder.parent, selection.generation)
        return
    with cache_entry(shipment.key, selection.generation, shipment.manifest) as folder:
        generation = open_folder(folder.parent, selection.generation)
        for idx in selection.parts:
            fetch(generation.paths[idx], PART_KIND, partial(_unpack, shipment.parts[idx]))
        yield generation


def _unpack(source: list[Broadcast[bytes]] | str, target: Path) -> None:
    from pyspark import SparkFiles

    if isinstance(source, str):
        shutil.copyfile(SparkFiles.get(source), target)
        return
    with target.open("wb") as file:
        for chunk in source:
            file.write(chunk.value)
            if chunk._path is not None:  # it can be read again; Spark would keep it in the worker's memory
                del chunk._value
