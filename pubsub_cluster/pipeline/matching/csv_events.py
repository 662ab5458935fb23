"""Reads whole CSV files as events in a Python worker."""

import dataclasses
from collections.abc import Collection, Iterable, Iterator, Mapping

import numpy as np
import pyarrow as pa

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.language.cells import Further, RowLine
from pubsub_cluster.pipeline.io.csv_files import CsvFile, csv_files
from pubsub_cluster.pipeline.io.rejects import Rejects
from pubsub_cluster.pipeline.matching.documents import (
    NdjsonReader,
    members_as_text,
    with_members,
    without_members,
)
from pubsub_cluster.pipeline.matching.events import FILE_SHIFT, Events, table_events
from pubsub_cluster.protocol.batch.from_arrow import column_keys
from pubsub_cluster.protocol.batch.payload import payload_from_dicts
from pubsub_cluster.protocol.batch.python_values import fields_of
from pubsub_cluster.readers.blocks import BadLine, Block, parse_line
from pubsub_cluster.readers.formats.csv_rows import read_csv
from pubsub_cluster.readers.options import ReadOptions


@dataclasses.dataclass(frozen=True)
class CsvReader:
    """Turns the lines of `csv_files.whole_files` into events.

    Attributes
    ----------
    unused, keep : collection of str
        The columns that are not attributes, and those for the result.
    file_numbers : mapping of str to int
        Without an id column, events are numbered by file and line.
    """

    options: ReadOptions
    event_id: str | None
    unused: Collection[str]
    keep: Collection[str]
    file_numbers: Mapping[str, int]

    def __call__(self, batches: Iterable[pa.RecordBatch], rejects: Rejects) -> Iterator[Events]:
        """Yield events, and add bad rows and files to `rejects`."""

        def reject(bad: BadLine) -> None:
            rejects.add(bad.path, _reason(bad.error), 1, f"line {bad.line}", bad.error.seen)

        for file in csv_files(batches):
            try:
                for block in read_csv(file.source(self.options, reject)):
                    yield from self._events(file, block, rejects)
            except EventError as error:
                rejects.add(file.path, _reason(error), 0, None, error.seen)

    def _events(self, file: CsvFile, block: Block, rejects: Rejects) -> Iterator[Events]:
        ids = pa.array(np.array(block.numbers) - 1 + (self.file_numbers.get(file.path, 0) << FILE_SHIFT))
        if block.table is None:
            lines = with_members(block.lines, file.partition)
            events = NdjsonReader(self.event_id).events(lines, ids, file.path)
            payload = events.payload
            if RowLine in map(type, block.lines):
                payload = payload_from_dicts(
                    [(fields_of(parse_line(line)) or {}) | file.partition for line in block.lines]
                )
            payload = without_members(payload, self.unused)
            yield events._replace(payload=payload, kept=members_as_text(lines, self.keep))
            return
        arrays = (one.combine_chunks() for one in block.table.columns)
        columns = dict(zip(column_keys(block.table.schema), arrays, strict=True))
        columns |= {name: pa.repeat(value, len(ids)) for name, value in file.partition.items()}
        if self.event_id is not None:
            ids = columns.get(self.event_id, pa.nulls(len(ids))).cast(pa.string())
        attributes = {
            key: one
            for key, one in columns.items()
            if (key.name if type(key) is Further else key) not in self.unused
        }
        kept = {name: columns[name] for name in self.keep if name in columns}
        for events in table_events(attributes, ids, file.path, None, rejects):
            yield events._replace(kept=kept)


def _reason(error: PubSubError) -> str:
    return f"{error.condition}. {error.remedy}" if error.remedy else error.condition
