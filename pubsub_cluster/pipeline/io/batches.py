"""Takes apart the Arrow batches that a Python worker receives from `frames`."""

from __future__ import annotations

import itertools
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
