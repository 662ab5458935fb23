"""Reads byte ranges of local NDJSON files in a Python worker."""

from __future__ import annotations

import codecs
import dataclasses
import posixpath
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import pyarrow as pa

from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.documents import NdjsonReader, with_members
from pubsub_cluster.pipeline.matching.events import Events
from pubsub_cluster.pipeline.matching.plan import FileSlice
from pubsub_cluster.pipeline.matching.slices import slices_of

CHUNK_BYTES = 4 << 20


@dataclasses.dataclass(frozen=True)
class LineSliceReader:
    """As `SliceReader`, for uncompressed NDJSON with an id member."""

    tasks: Sequence[bytes]
    lines: NdjsonReader
    partitions: Mapping[str, Mapping[str, Any]]

    def __call__(self, numbers: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
        """Yield events. The engine reports malformed lines."""
        for one in slices_of(self.tasks, numbers):
            values = self.partitions.get(posixpath.dirname(one.path), {})
            members = {name: value for name, value in values.items() if value is not None}
            for lines in read_lines(one):
                yield self.lines.events(with_members(lines, members), None, one.path)


def read_lines(one: FileSlice) -> Iterator[list[bytes]]:
    """Yield the lines that start within a slice, without blank ones."""
    with open(one.path, "rb", buffering=1 << 16) as file:
        if one.start:
            file.seek(one.start - 1)
            file.readline()
        while (at := file.tell()) < one.stop and (lines := file.readlines(min(CHUNK_BYTES, one.stop - at))):
            if file.tell() - len(lines[-1]) >= one.stop:
                lines.pop()
            if at == 0:
                lines[0] = lines[0].removeprefix(codecs.BOM_UTF8)
            if kept := [line for line in lines if line and not line.isspace()]:
                yield kept
