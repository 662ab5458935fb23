"""Hands CSV files, read by Spark as lines of bytes, to the CSV reader that all commands share.

Spark's own parser needs one dialect and column order for all files and cannot skip title rows. A file is
parsed by one task, because only its start tells whether a line end is inside quotes.
"""

import codecs
import contextlib
import itertools
import posixpath
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

import msgspec
import pyarrow as pa
from pyspark.sql import DataFrame
from pyspark.sql import functions as F

from pubsub_cluster.base.errors import EventError
from pubsub_cluster.pipeline.io.bad_files import BadFile
from pubsub_cluster.pipeline.io.batches import by_file, partition_values
from pubsub_cluster.pipeline.io.frames import LINE
from pubsub_cluster.pipeline.io.positions import BLOCK, FILE, INDEX
from pubsub_cluster.readers.blocks import Note, OnBad, OnNote
from pubsub_cluster.readers.columns import column_names
from pubsub_cluster.readers.containers import Place
from pubsub_cluster.readers.formats.csv_rows import checked_dialect, read_csv
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import Source
from pubsub_cluster.readers.streams import Stream

NOTES_MAX = 20
_TASKS_MAX = 2_000


class CsvFile(NamedTuple):
    """A file's path, the values of its partition columns, and its content, which can be read once."""

    path: str
    partition: dict[str, Any]
    chunks: Iterable[bytes]

    def source(
        self, options: ReadOptions, on_bad: OnBad = lambda _: None, on_note: OnNote = lambda _: None
    ) -> Source:
        """Return the content, decoded, for `readers`."""
        place = Place(self.path, posixpath.basename(self.path), is_named=True)
        source = Source(place, Stream(self.chunks), options, False, on_bad, on_note)
        source.decode()
        return source


class CsvSurvey(NamedTuple):
    """What the first rows of some files show: their column names, notes for the user, and unusable files."""

    columns: list[str]
    notes: list[str]
    bad: list[BadFile]


def survey_csv(frames: Iterable[DataFrame], options: ReadOptions) -> CsvSurvey:
    """Run a job over the start of each file."""
    total = CsvSurvey([], [], [])
    for lines in frames:
        for row in (
            lines.where(F.col(BLOCK) == 0).mapInArrow(partial(_survey, options), "one binary").collect()
        ):
            for known, found in zip(total, msgspec.json.decode(row[0], type=CsvSurvey), strict=True):
                known.extend(found)  # type: ignore[attr-defined]  # every field is a list
    return CsvSurvey(list(dict.fromkeys(total.columns)), total.notes[:NOTES_MAX], total.bad)


def whole_files(lines: DataFrame, file_count: int) -> DataFrame:
    """Bring each file's lines to one task, in order."""
    tasks = max(1, min(file_count, _TASKS_MAX))
    return lines.repartition(tasks, FILE).sortWithinPartitions(FILE, BLOCK, INDEX).drop(BLOCK, INDEX)


def csv_files(batches: Iterable[pa.RecordBatch]) -> Iterator[CsvFile]:
    """Yield the files in a task's share of `whole_files`."""
    for path, group in itertools.groupby(by_file(batches), key=lambda pair: pair[0]):
        rest = (batch for _, batch in group)
        first = next(rest)
        yield CsvFile(str(path), partition_values(first), _content(itertools.chain([first], rest)))


def _content(batches: Iterable[pa.RecordBatch]) -> Iterator[bytes]:
    size_bytes, is_big_endian = 0, False
    for number, batch in enumerate(batches):
        chunk = (b"\n" if number else b"") + b"\n".join(batch.column(LINE).to_pylist())
        is_big_endian |= number == 0 and chunk.startswith((codecs.BOM_UTF16_BE, b"\0"))
        size_bytes += len(chunk)
        yield chunk
    if is_big_endian and size_bytes % 2:
        yield b"\n"  # Spark drops the last line feed, which here is half a character


def _survey(options: ReadOptions, batches: Iterable[pa.RecordBatch]) -> Iterator[pa.RecordBatch]:
    columns: dict[str, None] = {}
    notes: list[Note] = []
    bad = []
    for file in csv_files(batches):
        try:
            source = file.source(options, on_note=notes.append)
            if not source.head.strip():
                continue
            dialect = checked_dialect(source)
        except EventError as error:
            bad.append(BadFile(file.path, str(error)))
            continue
        names = column_names(dialect.columns, options.lower_names)
        columns |= dict.fromkeys([*filter(None, names), *file.partition])
        with contextlib.suppress(EventError):  # the job itself reports bad rows
            list(itertools.islice(read_csv(source), 2))  # the second step reaches the end of a small file
        if unused := source.dates.unused_note():
            source.note(f"at the start of the file, {unused}")
    found = CsvSurvey(list(columns), list(map(str, notes[:NOTES_MAX])), bad)
    yield pa.RecordBatch.from_pydict({"one": [msgspec.json.encode(found)]})
