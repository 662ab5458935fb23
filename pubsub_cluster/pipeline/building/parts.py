"""What executors do in each stage of a build; `pipeline.building.workspace` runs these functions.

Fragments are ordered by id. A part is a run of consecutive fragments, merged column by column and indexed.
Each fragment also yields one file of changes.
"""

import time
import uuid
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from pubsub_cluster.base.arrays import U8
from pubsub_cluster.base.limits import DEFAULT_LIMITS
from pubsub_cluster.language.schema import Schema
from pubsub_cluster.pipeline.building.fragments import (
    FragmentWriter,
    WrittenFile,
    changes_of,
    handles_of,
    map_fragment,
)
from pubsub_cluster.pipeline.building.workspace import Batches, Report, partition_id
from pubsub_cluster.pipeline.directory import directory_columns
from pubsub_cluster.protocol.batch import decode_payload
from pubsub_cluster.protocol.batch.payload import payload_from_columns
from pubsub_cluster.shm.catalogue import CatalogueReader, CatalogueWriter
from pubsub_cluster.shm.catalogue.merge import append_packed
from pubsub_cluster.shm.catalogue.packed import PackedCatalogue, pack_catalogue
from pubsub_cluster.shm.index.layout import is_worth_preparing
from pubsub_cluster.storage.change_groups import Change
from pubsub_cluster.storage.layout_folder import ChangesInfo, PartInfo, write_changes, write_part
from pubsub_cluster.tuner.builder import build_layout
from pubsub_cluster.tuner.model.constants import CostConstants
from pubsub_cluster.tuner.report import summarise
from pubsub_cluster.tuner.statistics.frequencies_file import from_bytes
from pubsub_cluster.tuner.statistics.selectivity import (
    BATCHES_HELD_MAX,
    SAMPLE_EVENTS_MAX,
    EventSample,
    EventStatistics,
)

MERGED_ROWS_MAX = 1 << 24
"""Minimum row capacity reserved for a merge; untouched pages cost no memory."""
FIRST_GENERATION = 1
"""Generation number of a stored layout: it is the first one of a cluster that starts from it."""


class PlacedFragment(NamedTuple):
    """A fragment and its offset in the catalogue.

    So many subscriptions precede it; its handles and versions start at ``first + 1``.
    """

    file: str
    first: int


def place(fragments: Sequence[WrittenFile], part_count: int) -> list[list[PlacedFragment]]:
    """Split fragments, in id order, into non-empty parts of similar size.

    There are at most `part_count`.
    """
    total = sum(fragment.size_bytes for fragment in fragments) or 1
    parts: dict[int, list[PlacedFragment]] = {}
    rows = size_bytes = 0
    for fragment in fragments:
        middle = size_bytes + fragment.size_bytes / 2
        part = min(int(part_count * middle / total), part_count - 1)
        parts.setdefault(part, []).append(PlacedFragment(fragment.file, rows))
        rows += fragment.rows
        size_bytes += fragment.size_bytes
    return [parts[number] for number in sorted(parts)] or [[]]


def merge(catalogues: Sequence[tuple[PackedCatalogue, U8 | None]]) -> PackedCatalogue:
    """Merge catalogues, each with the handles that replace its own, into one that is sorted by handle."""
    if len(catalogues) == 1:
        [(only, handles)] = catalogues
        if handles is not None and (handles[:-1] < handles[1:]).all():
            return only._replace(columns={**only.columns, "handle": handles})
    rows = sum(packed.counts.rows for packed, _ in catalogues)
    writer = CatalogueWriter.in_memory(max(rows, MERGED_ROWS_MAX))
    for packed, handles in catalogues:
        append_packed(writer, packed, handles)
    return pack_catalogue(CatalogueReader.of(writer).columns, writer.counts(), 0)


def make_part(
    work: Path, placed: Sequence[PlacedFragment], path: Path, version: int, **options: Any
) -> tuple[PartInfo, dict[str, Any]]:
    """Merge fragments in `work`, and do `index_part`. A damaged fragment raises `StoreError`."""
    fragments = [(map_fragment(work / one.file), one.first) for one in placed]
    packed = merge([(one.catalogue, handles_of(one, first + 1)) for one, first in fragments])
    groups = (
        group for one, first in fragments for group in changes_of(one, handles_of(one, first + 1), first + 1)
    )
    return index_part(packed, groups, path, version, **options)


def index_part(
    packed: PackedCatalogue,
    groups: Iterable[list[Change]],
    path: Path,
    version: int,
    sample: EventStatistics | None = None,
    constants: CostConstants | None = None,
    max_bytes: int | None = None,
) -> tuple[PartInfo, dict[str, Any]]:
    """Build the layout of a catalogue, and write the part; also return its figures (`tuner.report`).

    `groups` has the changes that make the catalogue, and `version` is that of the whole catalogue's last one.
    Without a `sample`, all constants of an attribute are equally likely. `max_bytes` limits the tables and
    clause clusters. Raises `LimitError` or `SegmentError` if the catalogue does not fit.
    """
    begin_s, cpu_begin_s = time.perf_counter(), time.process_time()
    reader = CatalogueReader.over(packed).remembering()
    layout = build_layout(
        reader, packed.counts, version, sample, FIRST_GENERATION, constants=constants, max_bytes=max_bytes
    )
    if is_worth_preparing(layout, reader):
        # Imported only now, because it loads Numba.
        from pubsub_cluster.workers.matching.prepared import with_prepared

        layout = with_prepared(reader, layout)
    summary = summarise(layout, reader.attribute_name) | {
        "build_ms": round((time.perf_counter() - begin_s) * 1_000),
        "build_cpu_ms": round((time.process_time() - cpu_begin_s) * 1_000),
    }
    return write_part(path, packed, layout, directory_columns(groups, packed)), summary


def make_changes(work: Path, placed: PlacedFragment, path: Path) -> ChangesInfo:
    """Write the changes that make a fragment's subscriptions; raises `StoreError`."""
    fragment = map_fragment(work / placed.file)
    handles = handles_of(fragment, placed.first + 1)
    groups = changes_of(fragment, handles, placed.first + 1)
    return write_changes(path, groups, handles, fragment.details)


def read_sample(paths: Iterable[Path], schema: Schema) -> EventSample | None:
    """Return sampled events as statistics; None without any. Events that the schema refuses are left out."""
    tables = [pq.read_table(path) for path in paths]
    if not tables:
        return None
    events = pa.concat_tables(tables, promote_options="permissive")
    step = max(1, -(-events.num_rows // SAMPLE_EVENTS_MAX))
    events = events.take(pa.array(np.arange(0, events.num_rows, step)))
    sample = EventSample()
    size = max(1, -(-events.num_rows // BATCHES_HELD_MAX))
    for first in range(0, events.num_rows, size):
        payload = payload_from_columns(events.slice(first, size))
        sample.add(decode_payload(payload.header, payload.buffers, schema, DEFAULT_LIMITS))
    return sample


def pick_events(
    batches: Iterable[pa.RecordBatch], seed: int, count: int = SAMPLE_EVENTS_MAX
) -> pa.Table | None:
    """Return a random sample of events, `count` at most; None where there are none."""
    random = np.random.default_rng(seed)
    kept: pa.Table | None = None
    keys = np.zeros(0)
    for batch in batches:
        if not batch.num_rows:
            continue
        table = pa.Table.from_batches([batch])
        kept = table if kept is None else pa.concat_tables([kept, table])
        keys = np.append(keys, random.random(batch.num_rows))
        if len(keys) > count:
            least = np.sort(np.argpartition(keys, count)[:count])
            kept, keys = kept.take(pa.array(least)), keys[least]
    return kept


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
    picked = pick_events(batches, partition_id())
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


def part_task(folder: Path, placed: Sequence[PlacedFragment], inputs: LayoutInputs) -> Iterator[Report]:
    """Merge fragments and index them."""
    sample = (
        read_sample([folder / name for name in inputs.samples], inputs.schema)
        if inputs.frequencies is None
        else from_bytes(inputs.frequencies)
    )
    info, summary = make_part(
        folder,
        placed,
        _new_file(folder),
        inputs.version,
        sample=sample,
        constants=inputs.constants,
        max_bytes=inputs.max_bytes,
    )
    yield {
        **info._asdict(),
        "summary": summary,
        "sampled_events": 0 if sample is None else sample.event_count,
    }


def changes_task(folder: Path, placed: PlacedFragment) -> Iterator[Report]:
    """Write the change file of a fragment."""
    yield make_changes(folder, placed, _new_file(folder))._asdict()


def _new_file(folder: Path) -> Path:
    return folder / f"{uuid.uuid4().hex}.packed"
