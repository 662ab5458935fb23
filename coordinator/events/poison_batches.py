"""Saves batches that crash workers to the data directory, for diagnosis."""

import logging

import orjson

from pubsub_cluster.coordinator.events.publish_queue import Publication, joined
from pubsub_cluster.coordinator.resources import Resources
from pubsub_cluster.coordinator.storage.poison_file import POISON_DIR, POISON_PATTERN, write_poison_file
from pubsub_cluster.system.fault_points import fault_point

POISON_FILES_MAX = 16
log = logging.getLogger("pubsub_cluster.coordinator")


@fault_point("poison.write")
def save_poison_batch(resources: Resources, batch_no: int, publication: Publication) -> None:
    """Keep a batch that killed its worker twice, for diagnosis; at most `POISON_FILES_MAX` of them.

    Best effort: a full disk is not an error.
    """
    folder = resources.data_dir / POISON_DIR
    path = folder / f"{resources.run_id}-{batch_no:09d}.batch"
    header, buffers = joined([publication])
    _, publisher, batch_id = publication.key
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        kept = sorted(folder.glob(POISON_PATTERN), key=lambda found: found.stat().st_mtime)
        for old in kept[: 1 - POISON_FILES_MAX]:
            old.unlink()
        write_poison_file(
            path, {"publisher": publisher, "batch_id": batch_id, "batch": orjson.loads(header)}, buffers
        )
    except OSError as error:
        log.warning("could not save poison batch %d: %s", batch_no, error)
