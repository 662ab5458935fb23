"""Saves batches that crash workers to the data directory, for diagnosis."""

from __future__ import annotations

import contextlib
import logging
from pathlib import Path

import orjson

from pubsub_cluster.coordinator.events.batches import BatchService, OpenBatch
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.system.fault_points import fault_point

POISON_DIR = "poison"
POISON_FORMAT = 1
POISON_FILES_MAX = 16
log = logging.getLogger("pubsub_cluster.coordinator")


@fault_point("poison.write")
def save_poison_batch(resources: Resources, batches: BatchService, batch_no: int) -> None:
    """Keep a batch that killed its worker twice, for diagnosis; at most `POISON_FILES_MAX` of them.

    Best effort: a full disk is not an error.
    """
    folder = resources.data_dir / POISON_DIR
    path = folder / f"{resources.life}-{batch_no:09d}.batch"
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        kept = sorted(folder.glob("*.batch"), key=lambda found: found.stat().st_mtime)
        for old in kept[: len(kept) - POISON_FILES_MAX + 1]:
            old.unlink()
        _write_batch(path, batches, batches.open[batch_no])
    except OSError as error:
        log.warning("could not save poison batch %d: %s", batch_no, error)
        with contextlib.suppress(OSError):
            path.unlink(missing_ok=True)


def _write_batch(path: Path, batches: BatchService, batch: OpenBatch) -> None:
    header, buffers = batches.payload(batch)
    (publication,) = batch.group  # a group is divided, never refused
    _, publisher, batch_id = publication.key
    facts = {"format": POISON_FORMAT, "publisher": publisher, "batch_id": batch_id, "batch": header}
    with path.open("wb") as file:
        file.write(orjson.dumps({**facts, "buffer_sizes": [memoryview(buffer).nbytes for buffer in buffers]}))
        file.write(b"\n")
        for buffer in buffers:
            file.write(memoryview(buffer).cast("B") if memoryview(buffer).nbytes else b"")
