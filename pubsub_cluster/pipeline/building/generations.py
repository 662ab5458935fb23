"""Adds a generation to a layout folder, local or remote.

Nothing is renamed on a remote file system. The files are uploaded under their final names, then the manifest,
and last ``current.json``; until then readers do not know of them.
"""

import dataclasses
import uuid
from pathlib import Path
from typing import Any

from pubsub_cluster.base.errors import StoreError
from pubsub_cluster.base.limits import DEFAULT_LIMITS, Limits
from pubsub_cluster.pipeline.storage.files import Location, create, names_in, remove, store_json
from pubsub_cluster.storage import layout_folder
from pubsub_cluster.storage.layout_folder import LayoutGeneration, generation_name, generation_numbers

WORK_DIR = "work"


def begin(root: Location) -> tuple[int, Location]:
    """Reserve the next generation; return its number and folder."""
    try:
        if isinstance(root, Path):
            return layout_folder.begin_generation(root)
        number = max(generation_numbers(names_in(root)), default=0) + 1
        create(root / generation_name(number) / WORK_DIR / "reserved", b"")
    except OSError as error:
        raise StoreError(
            "the layout folder cannot be written",
            seen=f"{error.strerror or 'another build has begun'} ({root})",
            remedy="Choose a writable folder, and run one build at a time.",
        ) from error
    return number, root / generation_name(number)


def facts_of(count: int, next_handle: int, limits: Limits, layouts: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the manifest's facts for `count` valid rules, indexed without events; builds override some."""
    facts = {
        "build": uuid.uuid4().hex,
        "version": count,
        "next_handle": next_handle,
        "refused": {},
        "parts_by": "ranges of ids",
        "layouts": layouts,
        "sampled_events": 0,
        "untuned": True,  # workers may fit the layout to their events
    }
    # A keyed stream compiles each `clear_when` again, and needs the limits for that.
    return facts if limits == DEFAULT_LIMITS else facts | {"limits": dataclasses.asdict(limits)}


def publish(root: Location, made: LayoutGeneration) -> None:
    """Activate a generation whose files are complete, and delete all but the last few."""
    if isinstance(root, Path):
        layout_folder.publish_generation(root, made)
        return
    for name, body in layout_folder.commit_files(made).items():
        store_json(root / name, body)
    for name in layout_folder.outdated_generations(names_in(root), made.generation):
        remove(root / name)
