"""Presents one unpacked file to the `read` function of a format.

`Source` does the work that formats have in common: it converts text to UTF-8, splits lines, groups records
into blocks and reports bad records. A format therefore only has to parse, and need not know whether its bytes
come from a file, an archive or a pipe.
"""

import codecs
import re
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

import msgspec

from pubsub_cluster.base.errors import EventError, PubSubError
from pubsub_cluster.language.dialects.exports import Incomplete
from pubsub_cluster.readers.blocks import BadLine, Block, Note, OnBad, OnNote
from pubsub_cluster.readers.containers import Place
from pubsub_cluster.readers.csv_dialect import SAMPLE_SIZE_BYTES
from pubsub_cluster.readers.dates import DateReader
from pubsub_cluster.readers.encodings import encoding_of, invalid_line, is_unmarked_utf16, to_utf8
from pubsub_cluster.readers.options import ReadOptions
from pubsub_cluster.readers.streams import CHUNK_SIZE_BYTES, Stream

LINE_SIZE_BYTES_MAX = 16 << 20
NOTES_PER_FILE_MAX = 20

Parse = Callable[[bytes], Mapping[str, Any] | bytes | None]
"""Returns the event of a text, or None if it is to be skipped. Raises `EventError`."""

encode_record = msgspec.json.Encoder(decimal_format="number", enc_hook=str).encode
_WHOLE_LINE = re.compile(rb"\s*+[^\n]++\n")


class Source:
    """A file's content, and the means to report on it.

    Attributes
    ----------
    name, path, suffix : str
    is_named : bool
        False if it was found in a folder or an archive.
    options : ReadOptions
    dates : DateReader
        For the date formats of the options.
    is_live : bool
        It comes through a pipe.
    columns : sequence of str
        The names in a table's header. Events leave out their empty cells.
    holds_rules : bool
        A part that may be missing is then an error, because `apply` would remove or reset it.
    lacks_line_end : bool
        `whole_lines` has reached a last line without a line end.
    head : bytes
        The first 256 KiB; from a pipe, at least one line.
    stream : Stream
        The content, with `chunks()` and `random_access()`. For a text format, it and `head` are UTF-8
        without a byte order mark, but may have invalid bytes, which `line_blocks` and `text_chunks` refuse.
    """

    def __init__(
        self,
        place: Place,
        stream: Stream,
        options: ReadOptions,
        is_live: bool,
        on_bad: OnBad,
        on_note: OnNote,
    ) -> None:
        self.name, self.path, self.is_named = place.name, place.path, place.is_named
        self.suffix = PurePosixPath(place.name).suffix.lower()
        self.options = options
        self.dates = DateReader(options.date_formats)
        self.is_live = is_live
        self._encoding = "utf-8"
        self.columns: Sequence[str] = ()
        self.holds_rules = self.lacks_line_end = False
        self.stream = stream
        self._on_bad, self._on_note = on_bad, on_note
        self._noted: set[str] = set()
        self.head = stream.head(self._is_enough)[:SAMPLE_SIZE_BYTES]

    def decode(self) -> None:
        """Convert `stream` and `head` to UTF-8. The reader calls this once no binary format applies."""
        if self.options.encoding is None and is_unmarked_utf16(self.head):
            raise EventError(
                "line 1 seems to be UTF-16 without a byte order mark",
                remedy=f"Save the file as UTF-8, or use --encoding utf-16-{'le' if self.head[0] else 'be'}.",
            )
        self._encoding = encoding_of(self.head, self.options.encoding)
        chunks = self.stream.chunks()
        text = Stream(chunks if self._encoding == "utf-8" else to_utf8(chunks, self._encoding))
        head = text.head(self._is_enough)
        if head.startswith(codecs.BOM_UTF8):
            text.read(len(codecs.BOM_UTF8))
        # A crash, or truncating an open log, leaves zeros that may outgrow the head and the longest line.
        chunks = (chunk if any(chunk[:16]) else b"\0" + chunk.lstrip(b"\0") for chunk in text.chunks())
        if head.count(b"\r") > head.count(b"\n") and re.match(rb"[^\r\n]*+\r++(?!\n)", head):
            chunks = (chunk.replace(b"\r\n", b"\n").replace(b"\r", b"\n") for chunk in chunks)
        self.stream = Stream(chunks)
        self.head = self.stream.head(self._is_enough)[:SAMPLE_SIZE_BYTES]

    def not_text(self, what: str) -> EventError:
        """Return the error for invalid bytes."""
        return EventError(
            f"{what} is not valid {self._encoding.upper()}",
            remedy="Save the file as UTF-8, or name its encoding, such as --encoding cp1252 for Excel's CSV "
            "in Western Europe and the Americas.",
        )

    def text_chunks(self) -> Iterator[bytes]:
        """Yield a document in chunks of whole characters. Raises `EventError` at the first invalid byte."""
        line = 1
        for text in codecs.iterdecode(self.stream.chunks(), "utf-8", "surrogateescape"):
            try:
                yield text.encode()
            except UnicodeEncodeError as error:
                if error.start:
                    yield text[: error.start].encode()
                line += text.count("\n", 0, error.start)
                raise self.not_text(f"line {line}") from None
            line += text.count("\n")

    def wait_for_lines(self, count: int) -> None:
        """Extend the `head` of a pipe to `count` lines."""
        head = self.stream.head(lambda data: len(data) >= SAMPLE_SIZE_BYTES or data.count(b"\n") >= count)
        self.head = head[:SAMPLE_SIZE_BYTES]

    def whole_lines(self) -> Iterator[bytes | None]:
        """Yield runs of lines without the last line feed, and None in place of a line that is too long."""
        rest: list[bytes] = []
        rest_bytes = 0
        for chunk in self.stream.chunks():
            if self.stream.has_ended and not chunk.endswith(b"\n"):  # a small file stays in one run
                chunk, self.lacks_line_end = chunk + b"\n", True
            first, last = chunk.find(b"\n"), chunk.rfind(b"\n")
            was_too_long = rest_bytes > LINE_SIZE_BYTES_MAX
            rest_bytes += first if first >= 0 else len(chunk)
            if rest_bytes > LINE_SIZE_BYTES_MAX:
                rest = []
                if not was_too_long:
                    yield None
                if first < last:
                    yield chunk[first + 1 : last]
            elif first < 0:
                rest.append(chunk)
            else:
                yield b"".join([*rest, memoryview(chunk)[:last]])
            if last >= 0:
                rest, rest_bytes = [chunk[last + 1 :]], len(chunk) - last - 1
        if any(rest):
            self.lacks_line_end = True
            yield b"".join(rest)

    def line_blocks(self, checks_bytes: bool = True) -> Iterator[Block]:
        """Yield the lines as they arrive, with their carriage returns; report too long and invalid ones."""
        number = 1
        for text in self.whole_lines():
            if text is None:
                self.bad(number, too_long("line"))
                number += 1
                continue
            lines, start = text.split(b"\n"), 0
            for i, line in enumerate(lines if checks_bytes and invalid_line(text) is not None else ()):
                if invalid_line(line) is not None:
                    if start < i:
                        yield self.block(range(number + start, number + i), lines[start:i])
                    self.bad(number + i, self.not_text("the line"))
                    start = i + 1
            if start < len(lines):
                yield self.block(
                    range(number + start, number + len(lines)), lines[start:] if start else lines
                )
            number += len(lines)

    def blocks(
        self, records: Iterable[tuple[int, Mapping[str, Any] | bytes | None]], has_line_numbers: bool = True
    ) -> Iterator[Block]:
        """Group numbered records, dictionaries or JSON, into blocks.

        To follow a pipe without delay, give None as a record before each read: it ends the block.
        """
        numbers, lines, size_bytes = list[int](), list[bytes](), 0
        try:
            for number, record in records:
                if record is not None:
                    numbers.append(number)
                    lines.append(record if isinstance(record, bytes) else encode_record(record))
                    size_bytes += len(lines[-1])
                if size_bytes >= CHUNK_SIZE_BYTES or (lines and record is None):
                    yield self.block(numbers, lines, has_line_numbers)
                    numbers, lines, size_bytes = [], [], 0
        except EventError:
            if lines:
                yield self.block(numbers, lines, has_line_numbers)
            raise
        if lines:
            yield self.block(numbers, lines, has_line_numbers)

    def parsed_lines(self, parse: Parse, checks_bytes: bool = True) -> Iterator[Block]:
        """Read a format with one event per line. Without `checks_bytes`, `parse` gets invalid ones too."""
        for block in self.line_blocks(checks_bytes):
            yield from self.blocks(self.parsed(block.numbered(), parse))

    def parsed(self, texts: Iterable[tuple[int, bytes]], parse: Parse) -> Iterator[tuple[int, Any]]:
        """Yield the event of each numbered text, and report those that `parse` refuses."""
        for number, text in texts:
            try:
                if (event := parse(text)) is not None:
                    yield number, event
            except EventError as error:
                self.bad(number, error)

    def block(
        self, numbers: Sequence[int], lines: list[bytes], has_line_numbers: bool = True, table: Any = None
    ) -> Block:
        """Return one block of this file."""
        return Block(
            self.name, numbers, lines, path=self.path, has_line_numbers=has_line_numbers, table=table
        )

    def bad(self, line: int, error: PubSubError) -> None:
        """Report a record that cannot be read. To give up on the file, raise `EventError` instead."""
        self._on_bad(BadLine(self.name, line, error, self.path))

    def note(self, text: str, topic: str | None = None) -> None:
        """Tell the user how the file was read, once per `topic` or text."""
        is_gap = isinstance(text, Incomplete)  # it becomes an error, so the limit does not hold
        if (topic or text) not in self._noted and (is_gap or len(self._noted) <= NOTES_PER_FILE_MAX):
            self._noted.add(topic or text)
            is_shown = is_gap or len(self._noted) <= NOTES_PER_FILE_MAX
            self._on_note(Note(self.path, text if is_shown else "further notes are not shown."))

    def _is_enough(self, data: bytes) -> bool:
        return len(data) >= SAMPLE_SIZE_BYTES or (self.is_live and _WHOLE_LINE.match(data) is not None)


class Format(NamedTuple):
    """A file format.

    Attributes
    ----------
    name : str
        For ``--input-format`` and `Block.format`.
    detect : callable
        Takes `Source.head` and returns whether the file has this format.
    read : callable
        Takes a `Source` and yields blocks, usually from `Source.blocks`.
    is_binary : bool
        The content is not converted to UTF-8 first.
    """

    name: str
    detect: Callable[[bytes], bool]
    read: Callable[[Source], Iterable[Block]]
    is_binary: bool = False


def too_long(what: str, remedy: str = "Make the event smaller.") -> EventError:
    """Return the error for a record beyond `LINE_SIZE_BYTES_MAX`."""
    return EventError(f"the {what} is too long, in bytes", limit=LINE_SIZE_BYTES_MAX, remedy=remedy)
