"""Reads subscriptions from lines of text or JSON, JSON and YAML documents, and tables with a column ``expr``.

`SubscriptionReader` builds on the reader of events, so rules can come in the same folders, archives and
encodings. It yields items as `Client.subscribe_many` takes them. It also records what it skipped, because
`apply` must not remove a rule merely because its file could not be read.
"""

import io
import itertools
import re
from collections import deque
from collections.abc import Callable, Generator, Iterator
from dataclasses import replace
from functools import cache, partial
from pathlib import Path, PurePosixPath
from typing import IO, Any, TypeAlias

from pubsub_cluster.base.errors import CallerError, ExpressionError, PubSubError, WindowError, error_from_dict
from pubsub_cluster.calls.file_items import FileItems, Omissions
from pubsub_cluster.language.dialects import EXPRESSION_KEYS, check_dialect
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.language.record import ITEM_KEYS, WINDOW_KEYS, about_clear_when
from pubsub_cluster.protocol.subscription_lines import COMMENT_STARTS, content_id, read_item
from pubsub_cluster.readers.blocks import BadLine, Block, Note, OnBad, OnNote, parse_line
from pubsub_cluster.readers.columns import column_key
from pubsub_cluster.readers.containers import Place, UnsupportedFormatError
from pubsub_cluster.readers.encodings import invalid_line, is_unmarked_utf16
from pubsub_cluster.readers.formats.columnar import read_arrow
from pubsub_cluster.readers.formats.registry import XLSX
from pubsub_cluster.readers.gaps import comment_gap
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.reader import Inputs, Reader
from pubsub_cluster.readers.rules import cdk
from pubsub_cluster.readers.rules.collections import declares_other_things, items_of
from pubsub_cluster.readers.rules.enabled_column import EMPTY_CELLS, is_enabled
from pubsub_cluster.readers.rules.file_kinds import (
    DOCUMENT_SUFFIXES,
    LINES,
    Holds,
    rule_format,
    rule_workbook,
    what_it_holds,
)
from pubsub_cluster.readers.rules.other_files import (
    FORMATS_REMEDY,
    DoubtfulFileError,
    NoRulesError,
    SettingsError,
    Tried,
    refuse_other_file,
)
from pubsub_cluster.readers.rules.parameters import Parameters
from pubsub_cluster.readers.rules.queue_column import queue_of_cell
from pubsub_cluster.readers.rules.standby import without_disabled_copies
from pubsub_cluster.readers.rules.validity import advise_format, bound_of_cell, with_iso_bounds
from pubsub_cluster.readers.source import LINE_SIZE_BYTES_MAX, Format, Source, encode_record

Entry: TypeAlias = tuple[Block, int, dict[str, Any]]
type OnQueue = Callable[[Block, int, str, dict[str, Any]], None]

_TABLES = ("csv", "xlsx", "parquet", "arrow")


_SEARCH_OPTIONS = ("fields", "stemmed", "syntax", "exact_quotes", "match_case")
_SEARCH_OBJECT = re.compile(r'\{\s*"')
_SEARCH_OPTIONS_NOTE = (
    "with the dialect search, all of expr is words to find, and other columns are only metadata. To give "
    'options, omit the dialect and write expr as {"dialect": "search", "filter": {"text": "bike", "stemmed": '
    '"english"}}'
)


class LineReader(Reader):
    """Reads any text as plain lines, such as a list of ids."""

    _holds_events = False

    def _text_format(self, source: Source) -> Format:
        return LINES

    def _format(self, source: Source) -> Format:
        if (chosen := super()._format(source)) is XLSX:
            raise UnsupportedFormatError("an Excel workbook", "Save the column as text.")
        return chosen


class SubscriptionReader(Reader):
    """Reads subscriptions as `Client.subscribe_many` takes them.

    `dialect` applies to those that name none. `on_queue` takes the block, number, name and settings of each
    record that declares a queue; without it, such a record is skipped with a note. `event_options` are those
    of a command's events, in place of `options`: their date formats and sheet apply if they fit, and
    their encoding to a file that is not UTF-8. With `keeps_sets`, an item has the member ``set`` that `list`
    printed for it. `shared_parameters` is for a caller that has one reader for each file, and reports the
    unused names itself. The other parameters are those of `Reader`.

    Whatever part of the input is not understood, or seems to be missing, reaches `on_bad`.

    Attributes
    ----------
    omissions : Omissions
        Complete once `items` has ended.
    """

    _holds_events = False

    def __init__(
        self,
        inputs: Inputs,
        options: ReadOptions | None = None,
        *,
        on_bad: OnBad | None = None,
        on_note: OnNote | None = None,
        dialect: str | None = None,
        on_queue: OnQueue | None = None,
        event_options: ReadOptions | None = None,
        keeps_sets: bool = False,
        shared_parameters: Parameters | None = None,
    ) -> None:
        if dialect is not None:
            check_dialect(dialect)
        self._dialect, self._on_queue, self._keeps_sets = dialect, on_queue, keeps_sets
        self._owner: str | None = None
        self._faulty_paths: set[str] = set()
        self._inventory = cdk.Inventory()
        self._rule_files: dict[str, Place] = {}  # by path, those that may be meant to hold rules
        self._used_paths: set[str] = set()  # they declare a rule, or a queue, a bucket or the like
        self._doubts: dict[str, str] = {}  # by path, what each skipped file is that may be a faulty rule file
        self._gaps: deque[Note] = deque()
        self.omissions = Omissions()
        self.last_numbers: dict[str, int] = {}  # of the last record read, by path
        self._is_for_events = event_options is not None
        self._own_parameters = Parameters((event_options or options or ReadOptions()).parameters)
        self._parameters = shared_parameters or self._own_parameters
        if event_options is not None:
            options = ReadOptions(
                date_format=event_options.date_format,
                sheet=event_options.sheet,
                encoding=event_options.encoding,
            )
        options = replace(options or ReadOptions(), text_columns=("*",), envelope="none")
        super().__init__(inputs, options, on_bad=on_bad, on_note=on_note)
        self._tell, self._on_note = self._on_note, self._sort_note

    def items(
        self, owner: str | None = None, as_it_is: bool = False, id_prefix: str | None = None
    ) -> Iterator[Entry]:
        """Yield each subscription after its block and number; see `read_item` for `owner` and `as_it_is`.

        With an `id_prefix`, an item without an id gets a stable one. The prefix is followed by `content_id`
        or, for the only rule of a JSON or YAML file, by the file's path within its input, without the suffix.
        """
        self._owner = owner
        entries = without_disabled_copies(self._entries(owner, as_it_is), self._on_note)
        return entries if id_prefix is None else self._with_ids(entries, id_prefix)

    def bad(self, bad: BadLine) -> None:
        """Count and report an unreadable record or file."""
        self._report_gaps()
        self._faulty_paths.add(bad.path)
        self._count(bad)

    def _count(self, bad: BadLine) -> None:
        if self.omissions.error is None:
            condition = f"{bad.place}: {bad.error.condition}"
            self.omissions.error = error_from_dict(bad.error.to_dict() | {"condition": condition})
        super().bad(bad)

    def _sort_note(self, note: Note) -> None:
        """Hold back a gap: if `on_bad` raised here, the format's reader would take it for its own error."""
        if isinstance(note.text, Incomplete):
            self._gaps.append(note)
        else:
            self._tell(note)

    def _report_gaps(self) -> None:
        while self._gaps:
            path, text = self._gaps.popleft()
            self._count(BadLine(Path(path).name, 0, Incomplete(text).error(), path))

    def _with_ids(self, entries: Iterator[Entry], prefix: str) -> Iterator[Entry]:
        for path, of_file in itertools.groupby(entries, lambda entry: entry[0].path):
            first = list(itertools.islice(of_file, 2))
            block, _, item = first[0]
            name = PurePosixPath(block.file)
            is_single = len(first) == 1 and path not in self._faulty_paths
            if is_single and item.get("id") is None and name.suffix.lower() in DOCUMENT_SUFFIXES:
                item["id"] = prefix + block.folder + name.stem
            for entry in itertools.chain(first, of_file):
                if entry[2].get("id") is None:
                    entry[2]["id"] = prefix + content_id(entry[2])
                yield entry

    def _entries(self, owner: str | None, as_it_is: bool) -> Iterator[Entry]:
        def declare(name: str, settings: dict[str, Any]) -> None:
            if self._on_queue is not None:
                self._on_queue(block, number, name, settings)

        note_once = cache(self._note)
        on_queue = None if self._on_queue is None else declare
        documents: list[dict[str, Any]] = []
        on_collection = documents.append
        shifts: dict[str, int] = {}
        for block in self.blocks():
            self._report_gaps()
            is_table, on_skip = block.format in _TABLES, partial(self._note, block.path)
            on_options = partial(note_once, block.path, _SEARCH_OPTIONS_NOTE)
            shift, is_workbook = shifts.get(block.path, 0), block.format == XLSX.name
            for number, line in zip(block.numbers, block.lines, strict=True):
                number += shift
                try:
                    record = _row_item(line, self._dialect, is_workbook, on_options) if is_table else line
                    item = read_item(
                        with_iso_bounds(record, self._dates),
                        owner,
                        as_it_is,
                        self._dialect,
                        on_skip,
                        on_queue,
                        on_collection,
                        self._keeps_sets,
                    )
                except CallerError as error:
                    if isinstance(error, WindowError):
                        advise_format(error, is_workbook)
                    self.bad(BadLine(block.file, number, error, block.path))
                    continue
                if item is not None:
                    self._used_paths.add(block.path)
                    yield block, number, item
                elif documents:
                    # The rules of a JSON document are numbered by position.
                    step = int(block.format != "yaml")
                    numbers = itertools.count(number, step)
                    count = yield from self._collection(block, numbers, documents.pop(), owner)
                    shift = shifts[block.path] = shift + step * (count - 1)
                elif line and (gap := comment_gap(line, number)):
                    on_skip(gap)
                elif (text := line.strip()) and not text.startswith(COMMENT_STARTS):
                    self._used_paths.add(block.path)
            self.last_numbers[block.path] = block.numbers[-1] + shift
        gaps = self._inventory.gaps() if self.options.member is None else ()
        for note in (*gaps, *self._own_parameters.unused_notes()):
            self._on_note(note)
        self._report_gaps()
        unused = (path for path in self._rule_files if path not in self._used_paths)
        self.omissions.without_rules = {path: self._doubts.get(path, "") for path in unused}

    def _collection(
        self, block: Block, numbers: Iterator[int], document: dict[str, Any], owner: str | None
    ) -> Generator[Entry, None, int]:
        """Yield the rules of a document, and return the number of its records."""
        on_note, count, has_rules = partial(self._note, block.path), 0, False
        stage = cdk.stage_prefix(block.folder, block.file)
        if place := self._rule_files.get(block.path):
            self._inventory.expect_nested(place, document)
        for item, number in zip(items_of(document, owner, on_note, self._parameters), numbers, strict=False):
            count, has_rules = count + 1, has_rules or item is not None
            if stage and isinstance(item, dict) and item.get("id") is not None:
                item["id"] = f"{stage}{item['id']}"
            if isinstance(item, CallerError):
                self.bad(BadLine(block.file, number, item, block.path))
            elif item is not None:
                self._used_paths.add(block.path)
                yield block, number, item
        if not has_rules and declares_other_things(document):
            self._used_paths.add(block.path)
        return count

    def _note(self, path: str, text: str) -> None:
        self._on_note(Note(path, text))

    def _format(self, source: Source) -> Format:
        source.holds_rules = True
        if self._is_for_events and self.options.encoding:
            start = source.stream.head(lambda data: len(data) >= LINE_SIZE_BYTES_MAX)
            whole = start if len(start) < LINE_SIZE_BYTES_MAX else start.rpartition(b"\n")[0]
            if invalid_line(whole) is None and not is_unmarked_utf16(start):
                source.options = replace(source.options, encoding=None)
        chosen = super()._format(source)
        if chosen.read is read_arrow:
            return chosen._replace(read=partial(read_arrow, validates=True))
        return rule_workbook(source, self._is_for_events) if chosen is XLSX else chosen

    def _note_unused_dates(self) -> None:
        if not self._is_for_events:
            super()._note_unused_dates()

    def _text_format(self, source: Source) -> Format:
        if cdk.is_own_file(source):
            self._inventory.expect_listed(source)
            raise NoRulesError("a file of the AWS CDK", f"{FORMATS_REMEDY} Give the folder, or a template.")
        refuse_other_file(source, self._dialect, partial(_trial, self.options))
        return rule_format(source, self._dialect)

    def _children(self, folder: Path, children: list[Path]) -> list[Path]:
        return cdk.current_children(folder, children, self._on_note, self._inventory)

    def _is_wanted(self, place: Place) -> bool:
        if not super()._is_wanted(place) or (not place.is_named and cdk.is_asset(place.folder + place.name)):
            return False
        self._rule_files[place.path] = place
        self._inventory.add(place)
        return True

    def _file_blocks(self, stored: Place, file: IO[bytes], tables: bool) -> Iterator[Block]:
        before = self.file_count, self.skipped_count
        yield from super()._file_blocks(stored, file, tables)
        if before == (self.file_count, self.skipped_count):  # an archive without members
            self._is_wanted(stored)

    def _on_failure(self, place: Place, failure: PubSubError | UnsupportedFormatError) -> None:
        if not place.is_named and cdk.is_asset(place.folder + place.name):
            return
        if isinstance(failure, SettingsError):
            self.omissions.settings[place.path] = [{"owner": self._owner} | rule for rule in failure.rules]
        if isinstance(failure, UnsupportedFormatError):
            holds = what_it_holds(place.name, failure)
            if holds is Holds.RULES:
                failure = failure.error
            elif holds is Holds.NOTHING:
                self._rule_files.pop(place.path, None)
            elif isinstance(failure, DoubtfulFileError):
                self._doubts[place.path] = str(failure)
            elif holds is Holds.LOST and not place.is_named:
                self.skipped_count += 1
                text = f"skipped: this is {failure}, and not what its name says. Replace or remove it."
                self._note(place.path, Incomplete(text))
                return
        super()._on_failure(place, failure)


def _trial(options: ReadOptions, text: bytes, dialect: str | None) -> Iterator[Tried]:
    """Yield what `text` gives as a rule file without a name; see `other_files.Trial`."""
    others: list[Tried] = []
    reader = SubscriptionReader(
        io.BytesIO(text),
        replace(options, encoding="utf-8"),
        on_bad=lambda bad: others.append((bad.line, None)),
        on_note=lambda _: None,
        dialect=dialect,
        on_queue=lambda block, number, name, settings: others.append((number, {"queue": name})),
    )
    for _, number, item in reader.items():
        yield from (*others, (number, item))
        others.clear()
    yield from others


def _row_item(line: bytes, dialect: str | None, is_workbook: bool, on_options: Callable[[], None]) -> bytes:
    """Convert a table's row to an item. Cells may hold JSON, and further columns become metadata."""
    item: dict[str, Any] = {}
    extra = {}
    for name, cell in (parse_line(line) or {}).items():
        key, value = column_key(name), cell.strip() if isinstance(cell, str) else cell
        if key not in ITEM_KEYS:
            extra[name] = value
        elif key == "metadata" and isinstance(value, str) and value.startswith("{"):
            item[key] = parse_line(value.encode())
        elif key == "enabled":
            if (meant := is_enabled(value)) is not None:
                item[key] = meant
        elif key == "queue":
            if names := queue_of_cell(value):
                item[key] = names
        elif key in WINDOW_KEYS and isinstance(value, str) and value:
            item[key] = bound_of_cell(key, value, is_workbook)
        elif value != "":
            item[key] = value
    if "expr" not in item:
        raise ExpressionError(
            "the row has no expression", seen=[*item, *extra], remedy="Put it in a column named expr."
        )
    is_search = item.get("dialect", dialect) == "search"
    if is_search and (
        _SEARCH_OBJECT.match(str(item["expr"]))
        or any(cell and column_key(name) in _SEARCH_OPTIONS for name, cell in extra.items())
    ):
        on_options()
    # In a search, a word such as "none" may be meant.
    if isinstance(cell := item.get("clear_when"), str) and (
        cell in ("NULL", "\\N", "-") if is_search else cell.lower() in EMPTY_CELLS
    ):
        del item["clear_when"]
    for key in EXPRESSION_KEYS:
        expression = item.get(key)
        if isinstance(expression, str) and expression.startswith("{") and not item.get("dialect", dialect):
            try:
                item[key] = parse_line(expression.encode())
            except CallerError as error:
                raise error if key == "expr" else about_clear_when(error) from None
    if extra and isinstance(metadata := item.get("metadata", {}), dict):
        item["metadata"] = extra | metadata
    return encode_record(item)


def read_subscriptions(
    inputs: Inputs,
    *,
    owner: str | None = None,
    dialect: str | None = None,
    on_bad: OnBad | None = None,
    **options: Any,
) -> Iterator[dict[str, Any]]:
    """Yield the subscriptions of files, folders or archives, for `subscribe_many`.

    `owner` and `dialect` apply to those that name none. A rule that an AWS export or template marks as
    disabled is yielded with ``"enabled": False``. A file that is not whole, such as one page of an export, is
    an error like an unreadable record. The other arguments are those of `read_events`.
    """
    reader = SubscriptionReader(inputs, ReadOptions(**options), on_bad=on_bad, dialect=dialect)

    def items() -> Iterator[dict[str, Any]]:
        reader.omissions.is_started = True
        for _, _, item in reader.items(owner):
            yield item

    return FileItems(items(), reader.omissions)
