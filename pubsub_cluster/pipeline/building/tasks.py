"""What executors do in each stage of a build; `pipeline.building.workspace` runs these functions."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from pubsub_cluster.base.limits import Limits
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.building import parts
from pubsub_cluster.pipeline.building.fragments import FragmentWriter, WrittenFile
from pubsub_cluster.pipeline.building.workspace import Batches, Report, partition_id
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.statistics.frequencies_file import from_bytes


class LayoutInputs(NamedTuple):
    """What the layouts of all parts are built from. `frequencies`, if given, replaces the `samples` files."""

    version: int
    schema: dict[str, Any]
    samples: list[str]
    frequencies: bytes | None
    constants: CostConstants | None
    max_bytes: int | None


def sample_events(folder: Path, batches: Batches) -> Iterator[Report]:
    """Write a sample of a partition's events."""
    picked = parts.pick_events(batches, partition_id())
    if picked is not None:
        name = f"{uuid.uuid4().hex}.parquet"
        parts.write_sample(folder / name, picked)
        yield {"file": name}


def write_fragments(
    folder: Path,
    batches: Batches,
    schema: dict[str, Any],
    limits: Limits,
    has_handles: bool,
    is_delta: bool,
    is_stored: bool,
    columns: Sequence[str],
) -> Iterator[Report]:
    """Validate and pack a partition's subscriptions."""
    writer = FragmentWriter(
        folder,
        Schema.from_json(schema),
        limits,
        has_handles,
        is_delta=is_delta,
        is_stored=is_stored,
        columns=columns,
    )
    for batch in batches:
        yield from map(WrittenFile._asdict, writer.add(batch))
    yield from map(WrittenFile._asdict, writer.finish())


def write_part(
    folder: Path, placed: Sequence[parts.PlacedFragment], inputs: LayoutInputs
) -> Iterator[Report]:
    """Merge fragments and index them."""
    sample = (
        parts.read_sample([folder / name for name in inputs.samples], Schema.from_json(inputs.schema))
        if inputs.frequencies is None
        else from_bytes(inputs.frequencies)
    )
    info, summary = parts.make_part(
        folder, placed, _new_file(folder), inputs.version, sample, inputs.constants, inputs.max_bytes
    )
    yield {
        **info._asdict(),
        "summary": summary,
        "sampled_events": 0 if sample is None else sample.event_count,
    }


def write_changes(folder: Path, placed: parts.PlacedFragment) -> Iterator[Report]:
    """Write the change file of a fragment."""
    yield parts.make_changes(folder, placed, _new_file(folder))._asdict()


def _new_file(folder: Path) -> Path:
    return folder / f"{uuid.uuid4().hex}.packed"
