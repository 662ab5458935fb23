"""Defines what the reader produces: blocks of records, reports of bad lines, and notes for the user.

A `Block` holds JSON lines or an Arrow table whatever the file's format was, because the matcher reads both
without a Python object for each event. It also keeps each record's file and line, so that an error found
later can still name its place.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import compress
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import EventError, PubSubError, error_from_dict
from pubsub_cluster.language.cells import RowLine
from pubsub_cluster.language.documents import decode_json, non_finite_remedy

_LINE_REMEDY = "Write one JSON object per line."


@dataclass(slots=True)
class Block:
    """Consecutive records of one file, as JSON lines or as an Arrow table.

    Attributes
    ----------
    file : str
        Base name of the file or archive member, without a compression suffix.
    numbers : sequence of int
        The line on which each record starts or, unless `has_line_numbers`, its position. Both start at 1.
    lines : list of bytes
        One JSON document per record, not yet validated; a line may be blank. Empty if there is a `table`.
        That of a row with cells is a `RowLine`.
    stored_bytes : int
        Bytes of the stored input consumed since the previous block, for a progress bar.
    path : str
        The path as given, followed by the path within each archive.
    format : str
    table : pyarrow.Table, optional
        Only from ``Reader.blocks(tables=True)``.
    folder : str
        What precedes `file` within the folder or archive that was given: empty, or ending with a slash.
    entries : sequence of int or None
        For each record, its position from 0 in an envelope of several events, which share a number. Empty
        if no envelope was opened.
    unopened : str, optional
        The name of an envelope that was recognised among the records, and left as it is.
    """

    file: str
    numbers: Sequence[int]
    lines: list[bytes]
    stored_bytes: int = 0
    path: str = ""
    format: str = "ndjson"
    has_line_numbers: bool = True
    table: Any = None
    folder: str = ""
    entries: Sequence[int | None] = ()
    unopened: str | None = None

    def numbered(self) -> Iterator[tuple[int, bytes]]:
        """Yield the number and text of each line that is not blank."""
        return compress(zip(self.numbers, self.lines, strict=True), map(bytes.strip, self.lines))

    def entry(self, record_idx: int) -> int | None:
        """Return a record's position in its envelope, if that has several events."""
        return self.entries[record_idx] if self.entries else None

    def bad_line(self, record_idx: int, error: PubSubError) -> BadLine:
        """Return the report of a record that was refused."""
        return BadLine(
            self.file, self.numbers[record_idx], in_entry(error, self.entry(record_idx)), self.path
        )


class BadLine(NamedTuple):
    """A record, or with `line` 0 the rest of a file, that could not be read."""

    file: str
    line: int
    error: PubSubError
    path: str = ""

    @property
    def place(self) -> str:
        """The file and line, for messages."""
        return f"{self.path or self.file}:{self.line}" if self.line else self.path or self.file


class Note(NamedTuple):
    """Something the user should know about how a file was read."""

    path: str
    text: str

    def __str__(self) -> str:
        return f"{self.path}: {self.text}"


OnBad = Callable[[BadLine], None]
OnNote = Callable[[Note], None]


def in_entry(error: PubSubError, entry: int | None) -> PubSubError:
    """Return an error with the position of its event in an envelope, if there is one."""
    if entry is None:
        return error
    condition = f"entry {entry} (from 0): {error.condition}"
    return error_from_dict(error.to_dict() | {"condition": condition, "entry": entry})


def parse_line(line: bytes) -> dict[str, Any] | None:
    """Return the JSON object of a line; None for a blank line.

    Raises
    ------
    EventError
        The line is not JSON, or not an object.
    """
    if type(line) is RowLine:
        return line.row.copy()
    try:
        found = decode_json(line)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        if not line.strip():
            return None
        raise EventError(
            f"the line is not JSON: {error}",
            seen=line[:80].decode(errors="replace"),
            remedy=non_finite_remedy(line, error) or _LINE_REMEDY,
        ) from None
    if type(found) is not dict:
        raise EventError("the line is not a JSON object", seen=type(found).__name__, remedy=_LINE_REMEDY)
    return found


def object_in(text: bytes, otherwise: Any = None) -> Any:
    """Return the JSON object that `text` is, or else `otherwise`."""
    try:
        return otherwise if (found := parse_line(text)) is None else found
    except EventError:
        return otherwise
