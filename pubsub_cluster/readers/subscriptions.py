"""Reads subscriptions: lines of text or JSON, JSON documents, and tables with an ``expr`` column."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from itertools import chain, groupby, islice
from pathlib import PurePosixPath
from typing import Any, TypeAlias

from pubsub_cluster.base.errors import CallerError, EventError, ExpressionError
from pubsub_cluster.language.dialects import check_dialect
from pubsub_cluster.language.dialects.exports import RULE_LIST
from pubsub_cluster.language.syntax.text_form import parse_text
from pubsub_cluster.protocol.subscription_lines import ITEM_KEYS, content_id, read_item
from pubsub_cluster.readers.blocks import BadLine, Block, Note, OnBad, OnNote, parse_line
from pubsub_cluster.readers.containers import UnsupportedFormatError
from pubsub_cluster.readers.formats.csv_rows import dialect_of
from pubsub_cluster.readers.formats.registry import CSV, JSON, NDJSON, Format, refuse_markup
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.reader import Inputs, Reader
from pubsub_cluster.readers.source import Source, encode_record

Entry: TypeAlias = tuple[Block, int, dict[str, Any]]
OnQueue: TypeAlias = Callable[[Block, int, str, dict[str, Any]], None]

_DOCUMENT_SUFFIXES = (".json", ".yaml", ".yml")
_BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_TABLES = ("csv", "parquet", "arrow")
_LINES = NDJSON._replace(read=Source.line_blocks)
_WRAPPER = re.compile(rb'\s*\{\s*"(?!and"|or")[^"]*"\s*:\s*\[')


class LineReader(Reader):
    """Reads any text as plain lines, such as a list of ids."""

    def _text_format(self, source: Source) -> Format:
        return _LINES


class SubscriptionReader(Reader):
    """Reads subscriptions as `Client.subscribe_many` takes them.

    `dialect` applies to those that name none. `on_queue` takes the block, number, name and settings of each
    record that declares a queue; without it, such a record is skipped with a note. The other parameters are
    those of `Reader`.
    """

    def __init__(
        self,
        inputs: Inputs,
        options: ReadOptions | None = None,
        *,
        on_bad: OnBad | None = None,
        on_note: OnNote | None = None,
        dialect: str | None = None,
        on_queue: OnQueue | None = None,
    ) -> None:
        if dialect is not None:
            check_dialect(dialect)
        self._dialect, self._on_queue = dialect, on_queue
        self._faulty_paths: set[str] = set()
        self.last_numbers: dict[str, int] = {}  # of the last record read, by path
        options = replace(options or ReadOptions(), text_columns=("*",))
        super().__init__(inputs, options, on_bad=on_bad, on_note=on_note)

    def items(
        self, owner: str | None = None, as_it_is: bool = False, id_prefix: str | None = None
    ) -> Iterator[Entry]:
        """Yield each subscription after its block and number; see `read_item` for `owner` and `as_it_is`.

        With an `id_prefix`, an item without an id gets a stable one. The prefix is followed by `content_id`
        or, for the only rule of a JSON or YAML file, by the file's path within its input, without the suffix.
        """
        entries = self._entries(owner, as_it_is)
        return entries if id_prefix is None else self._with_ids(entries, id_prefix)

    def bad(self, bad: BadLine) -> None:
        """Count and report an unreadable record or file."""
        self._faulty_paths.add(bad.path)
        super().bad(bad)

    def _with_ids(self, entries: Iterator[Entry], prefix: str) -> Iterator[Entry]:
        for path, of_file in groupby(entries, lambda entry: entry[0].path):
            first = list(islice(of_file, 2))
            block, _, item = first[0]
            name = PurePosixPath(block.file)
            is_single = len(first) == 1 and path not in self._faulty_paths
            if is_single and item.get("id") is None and name.suffix.lower() in _DOCUMENT_SUFFIXES:
                item["id"] = prefix + block.folder + name.stem
            for entry in chain(first, of_file):
                if entry[2].get("id") is None:
                    entry[2]["id"] = prefix + content_id(entry[2])
                yield entry

    def _entries(self, owner: str | None, as_it_is: bool) -> Iterator[Entry]:
        def declare(name: str, settings: dict[str, Any]) -> None:
            if self._on_queue is not None:
                self._on_queue(block, number, name, settings)

        on_queue = None if self._on_queue is None else declare
        for block in self.blocks():
            self.last_numbers[block.path] = block.numbers[-1]
            is_table, on_skip = block.format in _TABLES, partial(self._note, block.path)
            for number, line in zip(block.numbers, block.lines, strict=True):
                try:
                    record = _row_item(line, self._dialect) if is_table else line
                    item = read_item(record, owner, as_it_is, self._dialect, on_skip, on_queue)
                except CallerError as error:
                    self.bad(BadLine(block.file, number, error, block.path))
                    continue
                if item is not None:
                    yield block, number, item

    def _note(self, path: str, text: str) -> None:
        self._on_note(Note(path, text))

    def _text_format(self, source: Source) -> Format:
        if source.head.strip() == b"{":
            source.wait_for_lines(4)  # a pipe may deliver an exported list line by line
        head = source.head.lstrip()
        if source.options.records is None and RULE_LIST.match(head):
            source.options = replace(source.options, records="Rules")
        if source.options.records is None and (self._dialect or not _WRAPPER.match(head)):
            # The lists in an expression are no reason for a hint about wrappers.
            source.options = replace(source.options, records=".")
        if JSON.detect(head) or (re.match(rb'\[\s*"', head) and b"\n" not in head.rstrip()):
            return JSON
        if not head or head.startswith(b"{"):
            return NDJSON
        if re.search(rb"(?m)^detection:\s*$", head):
            raise UnsupportedFormatError(
                "a Sigma rule", "Name the file *.yml, and load it with --format sigma."
            )
        if not head.startswith(b"--"):  # a comment, not YAML
            refuse_markup(head)
        if _is_expression(head.partition(b"\n")[0].decode(errors="replace")):
            return _LINES
        try:
            dialect = dialect_of(source)
        except EventError:
            return _LINES
        if "expr" in map(str.lower, dialect.columns) and not re.match(r"#.|--|//", dialect.columns[0]):
            return CSV
        if dialect.is_regular and all(re.fullmatch(r"(\w[\w.-]*( \w+)?)?", name) for name in dialect.columns):
            kind = "TSV" if dialect.separator.isspace() else "CSV"
            raise EventError(
                f"this looks like {kind}, but no column is named expr",
                seen=list(dialect.columns),
                remedy="Rename the column that holds the expressions.",
            )
        return _LINES


def _is_expression(line: str) -> bool:
    """Return whether a line is an expression; mere words may be a table's title or header."""
    try:
        parse_text(line)
    except CallerError:
        return False
    return not re.fullmatch(r"[\w .:-]*", line.strip())


def _row_item(line: bytes, dialect: str | None) -> bytes:
    """Convert a table's row to an item. Cells may hold JSON, and further columns become metadata."""
    item: dict[str, Any] = {}
    extra = {}
    for name, cell in (parse_line(line) or {}).items():
        key, value = re.sub("[ -]", "_", name.lower()), cell.strip() if isinstance(cell, str) else cell
        if key not in ITEM_KEYS:
            extra[name] = value
        elif key == "metadata" and isinstance(value, str) and value.startswith("{"):
            item[key] = parse_line(value.encode())
        elif key == "enabled" and value not in ("", None):
            item[key] = _BOOLEANS.get(str(value).lower(), value)
        elif value != "":
            item[key] = value
    if "expr" not in item:
        raise ExpressionError(
            "the row has no expression", seen=[*item, *extra], remedy="Put it in a column named expr."
        )
    expression = item["expr"]
    if isinstance(expression, str) and expression.startswith("{") and not item.get("dialect", dialect):
        item["expr"] = parse_line(expression.encode())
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

    `owner` and `dialect` apply to those that name none. The other arguments are those of `read_events`.
    """
    reader = SubscriptionReader(inputs, ReadOptions(**options), on_bad=on_bad, dialect=dialect)
    return (item for _, _, item in reader.items(owner))
