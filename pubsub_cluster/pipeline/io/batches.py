"""Splits and joins the Arrow batches of a Python worker."""

import itertools
import math
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from pubsub_cluster.pipeline.io.bad_files import plain_path
from pubsub_cluster.pipeline.io.positions import FILE, HELPER_PREFIX


def by_file(batches: Iterable[pa.RecordBatch]) -> Iterator[tuple[str | None, pa.RecordBatch]]:
    """Split batches where the file changes; the file is None if they do not say."""
    for batch in batches:
        if FILE not in batch.schema.names:
            yield None, batch
            continue
        runs = pc.run_end_encode(batch.column(FILE))
        bounds = itertools.pairwise([0, *runs.run_ends.to_pylist()])
        for uri, (start, stop) in zip(runs.values.to_pylist(), bounds, strict=True):
            yield plain_path(uri), batch.slice(start, stop - start)


def partition_values(lines: pa.RecordBatch) -> dict[str, Any]:
    """Return the partition columns of one text file's lines, without nulls."""
    names = [name for name in lines.schema.names if not name.startswith(HELPER_PREFIX)]
    values = {name: lines.column(name)[0].as_py() for name in names}
    return {
        name: value.astimezone(UTC) if isinstance(value, datetime) else value
        for name, value in values.items()
        if value is not None
    }


def coalesced(
    batches: Iterable[pa.RecordBatch], rows_min: int, size_bytes_min: float = math.inf
) -> Iterator[pa.RecordBatch]:
    """Join batches until they have so many rows or bytes, because each batch has a fixed cost."""
    held, rows, size_bytes = list[pa.RecordBatch](), 0, 0
    for batch in filter(len, batches):
        held.append(batch)
        rows, size_bytes = rows + len(batch), size_bytes + batch.get_total_buffer_size()
        if rows >= rows_min or size_bytes >= size_bytes_min:
            yield from pa.Table.from_batches(held).combine_chunks().to_batches()
            held, rows, size_bytes = [], 0, 0
    yield from pa.Table.from_batches(held).combine_chunks().to_batches() if held else ()
