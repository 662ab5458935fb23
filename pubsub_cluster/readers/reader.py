"""Reads the events of files, folders, archives and pipes, for every command that takes files.

`Reader` unpacks each input (`containers`), chooses its format (`formats.registry`), opens any envelopes and
yields blocks of records. It streams, so its memory does not grow with the input. Bad records and guesses go
to callbacks, so the caller decides whether one bad line ends the run.
"""

import contextlib
import os
import warnings
from collections.abc import Iterable, Iterator
from dataclasses import replace
from operator import itemgetter
from pathlib import Path
from typing import IO, Any, cast

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.language.cells import ALL_READINGS, Row, line_of
from pubsub_cluster.protocol.batch.from_arrow import column_keys
from pubsub_cluster.protocol.envelopes import unopened_warning
from pubsub_cluster.readers.blocks import BadLine, Block, Note, OnBad, OnNote, parse_line
from pubsub_cluster.readers.containers import (
    Input,
    Place,
    Unpacker,
    UnsupportedFormatError,
    expand,
    reporting,
)
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.envelopes.dumps import is_log_table, opened_log_table
from pubsub_cluster.readers.envelopes.files import detect_envelope, opened_blocks
from pubsub_cluster.readers.fields import SAMPLE_EVENTS, FieldReader
from pubsub_cluster.readers.formats.registry import CSV, XLSX, choose_format, event_text_format, format_named
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.source import Format, Source

type Inputs = Input | Iterable[Input]


class _CallbackError(Exception):
    """Carries what `on_bad` raised past the handlers for unreadable files."""


class Reader:
    """Reads events in order, in memory that does not grow with the input.

    Parameters
    ----------
    inputs : path, binary file, or several of them
        Files, folders and archives; ``-`` is standard input.
    options : ReadOptions, optional
    on_bad : callable, optional
        Takes a `BadLine` for each unreadable record or file, after which reading continues. By default the
        error is raised.
    on_note : callable, optional
        Takes a `Note` for each guess and skipped file. By default it becomes a Python warning.

    Attributes
    ----------
    file_count, skipped_count, bad_count : int
        Files read, files of folders and archives skipped for their format, and calls of `on_bad`.
    columns : set of str
        The names of the columns of the tables read so far, even if all their cells are empty.
    """

    _holds_events = True

    def __init__(
        self,
        inputs: Inputs,
        options: ReadOptions | None = None,
        *,
        on_bad: OnBad | None = None,
        on_note: OnNote | None = None,
    ) -> None:
        is_one = isinstance(inputs, str | bytes | os.PathLike) or hasattr(inputs, "read")
        self._inputs = list(cast(Iterable[Input], [inputs] if is_one else inputs))
        self.options = options or ReadOptions()
        if self.options.format is not None:
            format_named(self.options.format)
        self.on_bad = on_bad or _raise
        self._on_note = on_note or _warn
        self._dates, self._first_path = DateReader(self.options.date_formats), ""
        self.columns: set[str] = set()
        self.file_count = self.skipped_count = self.bad_count = 0

    def size_bytes(self) -> int | None:
        """Return the stored size of the inputs; None if one of them is a pipe or an open file."""
        total = 0
        for _, given in expand(self._inputs, lambda *_: None):
            if not isinstance(given, Path) or not given.is_file():
                return None
            total += given.stat().st_size
        return total

    def blocks(self, tables: bool = False) -> Iterator[Block]:
        """Yield blocks of JSON lines. With `tables`, columnar data may come as `Block.table` instead."""
        has_blocks = False
        try:
            for place, given in expand(self._inputs, self._on_failure, self._children):
                self._first_path = self._first_path or place.path
                with reporting(place, self._on_failure), contextlib.ExitStack() as stack:
                    file = stack.enter_context(given.open("rb")) if isinstance(given, Path) else given
                    for block in self._file_blocks(place, file, tables):
                        has_blocks = True
                        yield block
        except _CallbackError as stopped:
            raise stopped.args[0] from None
        self._note_unused_dates()
        if self.skipped_count and not has_blocks and not self.bad_count:
            error = EventError("none of the files could be read", remedy="See the notes on skipped files.")
            self.bad(BadLine(str(self._inputs[0]), 0, error))

    def events(self) -> Iterator[dict[str, Any]]:
        """Yield each event as a dictionary."""
        for block in self.blocks(tables=True):
            yield from self._events_of(block)

    def _events_of(self, block: Block) -> Iterator[dict[str, Any]]:
        if block.format == CSV.name and block.table is not None:
            return _rows_of(block.table)
        return map(itemgetter(1), self.decoded(with_lines(block)))

    def decoded(self, block: Block) -> Iterator[tuple[int, dict[str, Any]]]:
        """Yield the number and event of each line of a block, reporting those that are no JSON object."""
        for number, line in block.numbered():
            try:
                yield number, parse_line(line) or {}
            except EventError as error:
                self.bad(BadLine(block.file, number, error, block.path))

    def bad(self, bad: BadLine) -> None:
        """Count and report an unreadable record or file."""
        self.bad_count += 1
        self.on_bad(bad)

    def _text_format(self, source: Source) -> Format:
        return event_text_format(source)

    def _file_blocks(self, stored: Place, file: IO[bytes], tables: bool) -> Iterator[Block]:
        unpacker = Unpacker(file, self.options.expansion_max, self._on_failure)
        done_bytes = 0
        for place, stream in unpacker.files(stored):
            if not self._is_wanted(place):
                continue
            with reporting(place, self._on_failure):
                source = Source(place, stream, self.options, unpacker.is_live, self._report, self._on_note)
                chosen = self._format(source)
                self.file_count += 1
                is_empty = True
                has_fields = self._holds_events and chosen not in (CSV, XLSX)  # cells are converted already
                fields = FieldReader(self.options, source.dates, source.note)
                for block in chosen.read(source):
                    block.format, block.stored_bytes = chosen.name, unpacker.stored_bytes() - done_bytes
                    block.folder = place.folder
                    self.columns.update(source.columns or (block.table.column_names if block.table else ()))
                    done_bytes += block.stored_bytes
                    for each in _opened(block, source, self.options.envelope):
                        if has_fields:
                            _apply(fields, each, is_first=is_empty)
                        is_empty = False
                        yield each if tables else with_lines(each)
                    is_empty = False
                self._dates.has_fit |= source.dates.has_fit
                if is_empty:
                    source.note("no records were found.")

    def _format(self, source: Source) -> Format:
        return choose_format(source, self._text_format)

    def _note_unused_dates(self) -> None:
        if self.file_count and (text := self._dates.unused_note()):
            self._on_note(Note(self._first_path, text))

    def _children(self, folder: Path, children: list[Path]) -> list[Path]:
        return children

    def _is_wanted(self, place: Place) -> bool:
        member = self.options.member
        return member in (None, place.name) or f"/{place.path}".endswith(f"/{member}")

    def _on_failure(self, place: Place, failure: PubSubError | UnsupportedFormatError) -> None:
        if isinstance(failure, UnsupportedFormatError):
            if not place.is_named:
                self.skipped_count += 1
                self._on_note(Note(place.path, f"skipped: this is {failure}."))
                return
            failure = failure.error
        self._report(BadLine(Path(place.path).name, 0, failure, place.path))

    def _report(self, bad: BadLine) -> None:
        try:
            self.bad(bad)
        except Exception as error:
            raise _CallbackError(error) from None


def _opened(block: Block, source: Source, envelope: str | None) -> Iterable[Block]:
    if block.format == CSV.name and is_log_table(source.head) and b'"{' in source.head:
        if envelope in ("auto", "cloudwatch-logs"):
            return [opened_log_table(with_lines(block))]
        if envelope is None:
            source.note(unopened_warning("cloudwatch-logs", "--envelope "))
    envelope = envelope or detect_envelope(block, source)
    if envelope is None or envelope == "none":
        return [block]
    return opened_blocks(with_lines(block), source, envelope)


def _apply(fields: FieldReader, block: Block, is_first: bool) -> None:
    if fields.is_active:
        block.lines = list(map(fields.converted, with_lines(block).lines))
    if is_first:
        start = (
            block if block.table is None else with_lines(replace(block, table=block.table[:SAMPLE_EVENTS]))
        )
        fields.inspect(start.lines)


def _rows_of(table: Any) -> Iterator[Row]:
    return Row.many(column_keys(table.schema), zip(*(one.to_pylist() for one in table.columns), strict=True))


def with_lines(block: Block) -> Block:
    """Replace a block's table, if it has one, by JSON lines."""
    if block.table is not None and block.format == CSV.name:
        block.lines, block.table = list(map(line_of, _rows_of(block.table))), None
    elif block.table is not None:
        from pubsub_cluster.readers.formats.tables import table_lines

        block.lines, block.table = table_lines(block.table), None
    return block


def read_events(inputs: Inputs, *, on_bad: OnBad | None = None, **options: Any) -> Iterator[dict[str, Any]]:
    """Yield the events of files, folders or archives as dictionaries.

    `options` are the fields of `ReadOptions`. An unreadable record raises `EventError`, unless `on_bad`
    takes it.
    """
    return Reader(inputs, ReadOptions(**options, readings=ALL_READINGS), on_bad=on_bad).events()


def read_batches(inputs: Inputs, *, on_bad: OnBad | None = None, **options: Any) -> Iterator[Any]:
    """Yield the same events as `read_events` in batches for `publish`: Arrow tables or lists."""
    reader = Reader(inputs, ReadOptions(**options, readings=ALL_READINGS), on_bad=on_bad)
    for block in reader.blocks(tables=True):
        if block.table is not None:
            yield block.table
        elif events := list(reader._events_of(block)):
            yield events


def _raise(bad: BadLine) -> None:
    bad.error.condition = f"{bad.place}: {bad.error.condition}"
    bad.error.fields |= {"path": bad.path, "line": bad.line}
    raise bad.error


def _warn(note: Note) -> None:
    warnings.warn(str(note), stacklevel=2)
