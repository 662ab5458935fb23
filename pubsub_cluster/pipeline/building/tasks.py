"""What executors do in each stage of a build; `pipeline.building.workspace` runs these functions."""

from __future__ import annotations

import uuid
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import pyarrow.parquet as pq

from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.building import parts
from pubsub_cluster.pipeline.building.fragments import FragmentWriter, WrittenFile
from pubsub_cluster.pipeline.building.workspace import Batches, Report, partition_id
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.statistics.frequencies_file import from_bytes


class LayoutInputs(NamedTuple):
    """What the layouts of all parts are built from. `frequencies`, if given, replaces the `samples` files."""

    version: int
    schema: Schema
    samples: Sequence[str] = ()
    frequencies: bytes | None = None
    constants: CostConstants | None = None
    max_bytes: int | None = None


def sample_events(folder: Path, batches: Batches) -> Iterator[Report]:
    """Write a sample of a partition's events."""
    picked = parts.pick_events(batches, partition_id())
    if picked is not None:
        name = f"{uuid.uuid4().hex}.parquet"
        pq.write_table(picked, folder / name)
        yield {"file": name}


def write_fragments(folder: Path, batches: Batches, **options: Any) -> Iterator[Report]:
    """Validate and pack a partition's subscriptions; `options` are those of `FragmentWriter`."""
    writer = FragmentWriter(folder, **options)
    for batch in batches:
        yield from map(WrittenFile._asdict, writer.add(batch))
    yield from map(WrittenFile._asdict, writer.finish())


def write_part(
    folder: Path, placed: Sequence[parts.PlacedFragment], inputs: LayoutInputs
) -> Iterator[Report]:
    """Merge fragments and index them."""
    sample = (
        parts.read_sample([folder / name for name in inputs.samples], inputs.schema)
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
